"""Images of PostgreSQL, Caddy and Miniflux for both x86-64 and arm64, unpacked from Debian 13's packages."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256
from pathlib import Path

from tests.lab.cache import CACHE, built_once, cache_key
from tests.lab.debian import downloaded_packages
from tests.lab.enclosure import Enclosure, run_on_host
from tests.lab.image import parse_changes, store_blob
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP
from tests.lab.registry import REGISTRY_ADDRESS, push_image

_OCI = "application/vnd.oci.image"
_ENTRYPOINT = Path(__file__).parent / "programs/docker-entrypoint.sh"
_SHELL = ("base-files", "libc-bin", "dash", "coreutils", "diffutils")
_UNPACK = """\
set -eu
cd "$1"
for each in "$2"/*.deb; do
    # These are large, and only serve installation or PostgreSQL's JIT compiler.
    case ${each##*/} in libllvm* | libz3* | *perl* | locales* | dpkg_* | passwd_*) continue ;; esac
    dpkg-deb --extract "$each" root
done
rm -rf root/usr/share/doc root/usr/share/man root/usr/share/locale root/usr/lib/postgresql/*/lib/llvmjit*
cp -r files/. root
install -d -m 1777 root/run/postgresql
rmdir root/var/run && ln -s ../run root/var/run
install -d -o 999 -g 999 root/var/lib/postgresql/data
tar --numeric-owner -C root -cf layer .
rm -r root files
"""
_ACCOUNTS = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n",
    "etc/group": "root:x:0:\npostgres:x:999:\n",
}


@dataclass(frozen=True)
class DebianImage:
    """An image of packages and extra executable `files`. `changes` are Dockerfile instructions."""

    packages: Sequence[str]
    changes: Sequence[str]
    files: Mapping[str, str] = field(default_factory=dict)
    architecture: str = "amd64"

    def write(self, folder: Path) -> str:
        """Write the image in skopeo's `dir:` format, and return its digest."""
        key = cache_key(replace(self, changes=()), _SHELL, _UNPACK, _ACCOUNTS)
        cached = built_once(CACHE / "images" / key, self._build_layer)
        layer = json.loads((cached / "descriptor").read_text())
        name = layer["digest"].removeprefix("sha256:")
        folder.mkdir()
        (folder / name).symlink_to(cached / name)
        config = {"os": "linux", "architecture": self.architecture, "config": parse_changes(self.changes)}
        config["rootfs"] = {"type": "layers", "diff_ids": [layer["digest"]]}
        (folder / "config").write_text(json.dumps(config))
        parts = {"config": store_blob(folder / "config", "config.v1+json"), "layers": [layer]}
        manifest = json.dumps({"schemaVersion": 2, "mediaType": f"{_OCI}.manifest.v1+json", **parts})
        (folder / "manifest.json").write_text(manifest)
        return f"sha256:{sha256(manifest.encode()).hexdigest()}"

    def _build_layer(self, folder: Path) -> None:
        for name, text in {**_ACCOUNTS, **self.files}.items():
            file = folder / "files" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            file.chmod(0o755)
        packages = downloaded_packages(self.architecture, (*_SHELL, *self.packages))
        run_on_host(["sh", "-c", _UNPACK, "sh", str(folder), str(packages)], within=900)
        (folder / "descriptor").write_text(json.dumps(store_blob(folder / "layer", "layer.v1.tar")))


def _images(authority: str) -> dict[str, DebianImage]:
    """Return the images by repository and tag. Caddy trusts `authority`."""
    return {
        "library/postgres:17": DebianImage(
            ("postgresql-17", "bash", "findutils", "grep", "sed", "tar"),
            (
                *("ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin", "ENV LANG=C.UTF-8", "ENV PG_MAJOR=17"),
                *("ENV PGDATA=/var/lib/postgresql/data", "USER postgres", "STOPSIGNAL SIGINT"),
                *('ENTRYPOINT ["/docker-entrypoint.sh"]', 'CMD ["postgres"]'),
            ),
            {"docker-entrypoint.sh": _ENTRYPOINT.read_text()},
        ),
        "library/caddy:2.11": DebianImage(
            ("caddy/trixie-backports",),
            ("ENV PATH=/usr/bin", "ENV XDG_CONFIG_HOME=/config", "ENV XDG_DATA_HOME=/data"),
            {"etc/ssl/certs/ca-certificates.crt": authority},
        ),
        # The module's version range decides the tag, although Debian 13 has an earlier release.
        "miniflux/miniflux:2.3": DebianImage(("miniflux",), ("ENV PATH=/usr/bin", 'CMD ["miniflux"]')),
    }


def offer_images_for_both(booted: Lab) -> None:
    """Make the laptop's template modules use these images."""
    laptop = booted[LAPTOP]
    for name, image in _images((laptop.home / "pebble.crt").read_text()).items():
        reference = _push_index(laptop.enclosure, laptop.folder, name, image)
        module = laptop.home / "modules" / re.split("[/:]", name)[1] / "module.yaml"
        module.write_text(re.sub(r"image: \S+", f"image: {reference}", module.read_text()))


def _push_index(around: Enclosure, scratch: Path, name: str, image: DebianImage) -> str:
    """Push the image for each architecture and an index of them, and return the index's pinned reference."""
    repository, _, tag = name.partition(":")
    url, kind = f"http://{REGISTRY_ADDRESS}/v2/{repository}/manifests", f"{_OCI}.manifest.v1+json"
    manifests = []
    for architecture in ("amd64", "arm64"):
        pushed = push_image(around, scratch, name, replace(image, architecture=architecture))
        digest, platform = pushed.partition("@")[2], {"os": "linux", "architecture": architecture}
        size = len(around.run("curl", "-fsS", "-H", f"Accept: {kind}", f"{url}/{digest}").said)
        manifests.append({"mediaType": kind, "digest": digest, "size": size, "platform": platform})
    kind = f"{_OCI}.index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": manifests})
    around.run("curl", "-fsS", "-X", "PUT", "-H", f"Content-Type: {kind}", "-d", index, f"{url}/{tag}")
    return f"{REGISTRY_ADDRESS}/{name}@sha256:{sha256(index.encode()).hexdigest()}"
