"""Test images built from Debian 13, conda-forge, PyPI and npm packages.

`python -m tests.apps.image MODULE [COMMAND...]` builds a module's main test image. It runs COMMAND in a
disposable copy that has only a loopback network.
"""

from __future__ import annotations

import json
import re
import shutil
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module, metadata
from importlib.util import find_spec
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.apps.layers import LAYERS, base_layer, build_layer, link_layer, run_on_layers
from tests.lab.enclosure import PATH
from tests.lab.image import parse_changes, write_manifest
from tests.real import require

_PATH = f"PATH={PATH}:/opt/conda/bin"

# Downloads run on the host, which has the settings for mirrors and proxies.
_DEBIAN = f"""\
mkdir -p root/tmp/lists/partial root/tmp/archives/partial
apt() {{
    apt-get -qq -o "Dir::Etc::sourcelist=$PWD/root/etc/apt/sources.list" -o Dir::Etc::sourceparts=/dev/null \\
        -o "Dir::State::lists=$PWD/root/tmp/lists" -o "Dir::State::status=$PWD/root/var/lib/dpkg/status" \\
        -o "Dir::Cache=$PWD/root/tmp" -o APT::Sandbox::User=root "$@"
}}
apt update
apt install --download-only --no-install-recommends "$@"
printf '#!/bin/sh\\nexit 101\\n' | install /dev/stdin root/usr/sbin/policy-rc.d
printf '%s\\n' force-unsafe-io 'path-exclude=/usr/share/locale/*' > root/etc/dpkg/dpkg.cfg.d/test-image
env -i {_PATH} DEBIAN_FRONTEND=noninteractive unshare --net chroot root apt-get -qq \\
    -o Dir::State::lists=/tmp/lists -o Dir::Cache=/tmp install --no-install-recommends "$@"
"""
# conda-forge's programs contain their prefix, so the host must see them at the same path as the image does.
_PREFIX = """\
mkdir -p root/opt/conda root/tmp/opt/conda
mount -t overlay overlay -o lowerdir=root/tmp/opt:/opt /opt
mount --bind root/opt/conda /opt/conda
PATH=/opt/conda/bin:$PATH
"""
_CONDA = """\
micromamba create --quiet --yes --always-copy --override-channels --channel conda-forge \\
    --prefix "$PWD/root/opt/conda" --relocate-prefix /opt/conda "$@"
"""
_PYPI = _PREFIX + '/opt/conda/bin/python -m pip install --quiet --root-user-action=ignore "$@"'
# With nodedir, native add-ons compile against the installed headers instead of downloading them.
# npm waits forever for a download that stalls halfway. A second attempt reuses the finished downloads.
_NPM = f"""{_PREFIX}export npm_config_nodedir=/opt/conda
attempt() {{ timeout --signal=KILL 900 npm install --global --prefix /opt/conda --no-audit "$@"; }}
attempt "$@" || attempt "$@"
"""
_FINISH = f"""\
script=$1 && shift
while [ $# != 0 ]; do printf %s "$2" | chroot root install -D /dev/stdin "/$1"; shift 2; done
env -i {_PATH} HOME=/root unshare --net chroot root sh -ec "$script"
"""
_TRY = """unshare --net sh -c 'ip link set lo up && exec chroot root env -i "$@"' sh "$@" """


@dataclass(frozen=True)
class AppImage:
    """Debian 13 with packages, executable `files`, the effects of the script `run`, and Dockerfile `changes`.

    The application is the first package of `npm`, `pypi`, `conda` or `debian`, in that order of preference.
    """

    debian: Sequence[str] = ()
    conda: Sequence[str] = ()
    """Packages for /opt/conda. Include python and pip for `pypi`, and nodejs for `npm`."""
    pypi: Sequence[str] = ()
    npm: Sequence[str] = ()
    files: Mapping[str, str] = field(default_factory=dict)
    run: str = ""
    changes: Sequence[str] = ()

    def write(self, folder: Path) -> str:
        """Write the image in skopeo's `dir:` format, and return its digest."""
        folder.mkdir()
        layers = [link_layer(each, folder) for each in self.build()]
        return write_manifest(folder, layers, (f"ENV {_PATH}", *self.changes))

    def build(self) -> list[Path]:
        """Return the image's layers, building those that are not cached."""
        layers = self._install()
        return [*layers, build_layer(layers, _FINISH, self.run, *chain(*self.files.items()))]

    def identify(self) -> dict[str, str]:
        """Return the source and the installed version of the application."""
        root = self._install()[-1] / "files"
        name = re.split(r"(?<=.)[@=<>~\[ ]", (self.npm or self.pypi or self.conda or self.debian)[0])[0]
        if self.npm:
            package = root / f"opt/conda/lib/node_modules/{name}/package.json"
            return {"source": "npm", "version": json.loads(package.read_text())["version"]}
        if self.pypi:
            path = [str(each) for each in root.glob("opt/conda/lib/python*/site-packages")]
            return {"source": "PyPI", "version": next(metadata.distributions(name=name, path=path)).version}
        if self.conda:
            (package,) = root.glob(f"opt/conda/conda-meta/{name}-[0-9]*.json")
            return {"source": "conda-forge", "version": json.loads(package.read_text())["version"]}
        entry = rf"(?ms)^Package: {re.escape(name)}$.*?^Version: (?:\d+:)?([\w.]+)"
        (version,) = re.findall(entry, (root / "var/lib/dpkg/status").read_text())
        return {"source": "Debian 13", "version": version}

    def _install(self) -> list[Path]:
        require(not self.conda or shutil.which("micromamba"), "micromamba is not installed")
        layers = [base_layer()]
        steps = {_DEBIAN: self.debian, _CONDA: self.conda, _PYPI: self.pypi, _NPM: self.npm}
        for script, packages in steps.items():
            if packages:
                layers.append(build_layer(layers, script, *packages))
        return layers


def load_images(module: str) -> dict[str, AppImage]:
    """Return a module's test images, if it has any, by the repository that each replaces."""
    name = f"tests.apps.images.{module.replace('-', '_')}"
    return import_module(name).IMAGES if find_spec(name) else {}


def main(module: str, *command: str) -> int:
    image = next(iter(load_images(module).values()))
    layers = image.build()
    print(image.identify(), file=sys.stderr)
    with TemporaryDirectory(dir=LAYERS) as folder:
        variables = parse_changes(image.changes)["Env"]
        return run_on_layers(Path(folder), layers, _TRY, _PATH, *variables, *(command or ["true"]))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
