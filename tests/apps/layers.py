"""Image layers that shell scripts build on Debian 13, cached under .venv."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import subprocess
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any

from tests.lab.debian import CACHE, bare_debian
from tests.lab.image import store_blob

LAYERS = CACHE / "layers"
_ENVIRONMENT = {**os.environ, "LC_ALL": "C.UTF-8", "DEBIAN_FRONTEND": "noninteractive"}
"""Read at import, because tests replace HOME, which holds the settings of pip and npm."""
_MOUNT = """\
mkdir -m 755 files work root
mount -t overlay overlay -o "lowerdir=$LOWER,upperdir=files,workdir=work,redirect_dir=off,metacopy=off" root
mount --rbind /dev root/dev
mount -t proc proc root/proc
mount -t tmpfs tmpfs root/tmp
umask 022
"""


def base_layer() -> Path:
    """Return the layer of a minimal Debian 13."""
    root = bare_debian("trixie")
    with _locked(LAYERS / "trixie") as layer:
        if not (layer / "descriptor").exists():
            (layer / "files").symlink_to(os.path.relpath(root, layer))
            _pack(layer)
    return layer


def build_layer(parents: Sequence[Path], script: str, *arguments: str) -> Path:
    """Return the layer of the changes that a host script makes to `root`, where `parents` are mounted."""
    key = sha256(json.dumps([parents[-1].name, script, arguments]).encode()).hexdigest()[:16]
    with _locked(LAYERS / key) as layer:
        if not (layer / "descriptor").exists():
            assert run_on_layers(layer, parents, script, *arguments) == 0, f"could not build {layer}"
            _pack(layer)
    return layer


def run_on_layers(folder: Path, layers: Sequence[Path], script: str, *arguments: str) -> int:
    """Run a host script in `folder`, with `layers` mounted at `root`, and return its exit status."""
    lower = ":".join(str(each / "files") for each in reversed(layers))
    unshare = ("unshare", "--mount", "--pid", "--kill-child", "--mount-proc")
    command = (*unshare, "sh", "-euc", _MOUNT + script, "sh", *arguments)
    return subprocess.run(command, cwd=folder, env={**_ENVIRONMENT, "LOWER": lower}).returncode


def link_layer(layer: Path, image: Path) -> dict[str, Any]:
    """Link the layer's archive into an image directory, and return its manifest descriptor."""
    descriptor = json.loads((layer / "descriptor").read_text())
    name = descriptor["digest"].removeprefix("sha256:")
    (image / name).symlink_to(layer / name)
    return descriptor


@contextmanager
def _locked(layer: Path) -> Iterator[Path]:
    """Lock a layer's directory, and empty it unless an earlier build finished."""
    layer.parent.mkdir(parents=True, exist_ok=True)
    with layer.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (layer / "descriptor").exists():
            shutil.rmtree(layer, ignore_errors=True)
            layer.mkdir()
        yield layer


def _pack(layer: Path) -> None:
    """Archive the layer, translating the deletion markers of overlayfs into those of OCI images."""
    files, markers = (layer / "files").resolve(), []

    def translate(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        path = Path(entry.name)
        if entry.ischr() and not entry.devmajor:
            markers.append(tarfile.TarInfo(str(path.with_name(f".wh.{path.name}"))))
            return None
        if entry.isdir() and "trusted.overlay.opaque" in os.listxattr(files / path):
            markers.append(tarfile.TarInfo(f"{path}/.wh..wh..opq"))
        return entry

    with tarfile.open(layer / "archive", "w", format=tarfile.GNU_FORMAT) as archive:
        archive.add(files, ".", filter=translate)
        for each in markers:
            archive.addfile(each)
    (layer / "descriptor").write_text(json.dumps(store_blob(layer / "archive", "layer.v1.tar")))
