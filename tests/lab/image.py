"""Container images of real software, made in seconds from the Debian packages that this machine has."""

from __future__ import annotations

import io
import json
import os
import subprocess
import tarfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import file_digest, sha256
from pathlib import Path
from typing import Any

_ALWAYS = ("/usr/bin/dash", "/usr/bin/busybox", "/usr/bin/env", "/usr/bin/id", "/usr/bin/locale")
_LEFT_OUT = ("/usr/share/doc/", "/usr/share/man/", "/usr/share/locale/", "/usr/include/", "/bitcode/")
_APPLETS = (
    "base64",
    "cat",
    "chmod",
    "chown",
    "cmp",
    "cp",
    "date",
    "grep",
    "ls",
    "mkdir",
    "mv",
    "rm",
    "sed",
    "sleep",
)
_LINKS = {
    "bin": "usr/bin", "sbin": "usr/sbin", "lib": "usr/lib", "lib64": "usr/lib64", "var/run": "../run",
    "usr/bin/sh": "dash", **{f"usr/bin/{each}": "busybox" for each in _APPLETS},
}  # fmt: skip
_OCI = "application/vnd.oci.image"
_SETTINGS = {
    "CMD": "Cmd", "ENTRYPOINT": "Entrypoint", "STOPSIGNAL": "StopSignal", "USER": "User",
    "WORKDIR": "WorkingDir",
}  # fmt: skip
_FOLDERS = {"tmp": 0o1777, "run": 0o755, "run/postgresql": 0o1777, "etc": 0o755, "root": 0o700}
_USERS = "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n"
_ACCOUNTS = {
    "etc/passwd": _USERS,
    "etc/group": "root:x:0:\npostgres:x:999:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
}


@dataclass(frozen=True)
class Image:
    """What an image holds: whole packages, or single programs, with the libraries they need; and files of its
    own by path, all of which may be run. `changes` are lines as of a Dockerfile. BusyBox stands in for the
    usual programs that none of them brings: name `sed` where the real image has GNU's."""

    packages: Sequence[str] = ()
    programs: Sequence[str] = ()
    files: Mapping[str, str] = field(default_factory=dict)
    changes: Sequence[str] = ()
    folders: Mapping[str, int] = field(default_factory=dict)
    """empty ones, each with its owner"""
    copied: Mapping[str, str] = field(default_factory=dict)
    """programs that are not Debian's, by their path in it"""

    def write(self, folder: Path) -> str:
        """Write it as skopeo's `dir:` has images, and answer its digest. Its one layer is not compressed:
        that and the way back would take longer than all else that is done with it."""
        folder.mkdir()
        self.write_root(folder / "layer")
        layer = _blob(folder / "layer", "layer.v1.tar")
        machine = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
        rootfs = {"type": "layers", "diff_ids": [layer["digest"]]}
        config = {"os": "linux", "architecture": machine, "config": self._config(), "rootfs": rootfs}
        (folder / "config").write_text(json.dumps(config))
        parts = {"config": _blob(folder / "config", "config.v1+json"), "layers": [layer]}
        manifest = json.dumps({"schemaVersion": 2, "mediaType": f"{_OCI}.manifest.v1+json", **parts})
        (folder / "manifest.json").write_text(manifest)
        return f"sha256:{sha256(manifest.encode()).hexdigest()}"

    def _config(self) -> dict[str, Any]:
        config: dict[str, Any] = {"Env": []}
        for word, _, value in (each.partition(" ") for each in self.changes):
            if word == "ENV":
                config["Env"].append(value)
            else:
                config[_SETTINGS[word]] = json.loads(value) if value.startswith("[") else value
        return config

    def write_root(self, tar: Path) -> None:
        """Write the files of its root folder, as `podman import` takes them."""
        with tarfile.open(tar, "w") as archive:
            paths = self._paths()
            for name, target in _LINKS.items():
                if f"/{name}" in paths:
                    continue
                link = tarfile.TarInfo(name)
                link.type, link.linkname = tarfile.SYMTYPE, target
                archive.addfile(link)
            # Docker makes a folder that an image leaves unsaid for root alone.
            held = (*paths, *self.files, *self.folders, *self.copied)
            above = {str(each) for path in held for each in Path(path.lstrip("/")).parents[:-1]}
            for name, mode in {**dict.fromkeys(sorted(above - _LINKS.keys()), 0o755), **_FOLDERS}.items():
                folder = tarfile.TarInfo(name)
                folder.type, folder.mode = tarfile.DIRTYPE, mode
                archive.addfile(folder)
            for name, owner in self.folders.items():
                folder = tarfile.TarInfo(name)
                folder.type, folder.mode, folder.uid, folder.gid = tarfile.DIRTYPE, 0o700, owner, owner
                archive.addfile(folder)
            for name, program in self.copied.items():
                archive.add(os.path.realpath(program), name)
            for name, text in {**_ACCOUNTS, **self.files}.items():
                file = tarfile.TarInfo(name.lstrip("/"))
                blob = text.encode()
                file.size, file.mode = len(blob), 0o644 if name in _ACCOUNTS else 0o755
                archive.addfile(file, io.BytesIO(blob))
            for path in paths:
                archive.add(path, path.lstrip("/"), recursive=False)

    def _paths(self) -> list[str]:
        """The files of this machine that it holds, each where it really is."""
        its = {_merged(path) for path in (*self.programs, *_packaged(self.packages))}
        found = {*_ALWAYS, *its}
        found |= {str(path) for path in Path("/usr/lib/locale/C.utf8").rglob("*")}
        found |= _libraries({*found, *self.copied.values()})
        found = {_merged(path) for path in found}
        found |= {_merged(os.path.realpath(path)) for path in found}
        return sorted(
            path
            for path in found
            if path.startswith("/usr/")
            and (path in its or path.removeprefix("/") not in _LINKS)
            and not any(each in path for each in _LEFT_OUT)
            and (Path(path).is_file() or Path(path).is_symlink())
        )


def _blob(file: Path, kind: str) -> dict[str, Any]:
    """Name a file by its digest; answers how a manifest names it."""
    with file.open("rb") as opened:
        digest = file_digest(opened, "sha256").hexdigest()
    size = file.rename(file.with_name(digest)).stat().st_size
    return {"mediaType": f"{_OCI}.{kind}", "digest": f"sha256:{digest}", "size": size}


def _packaged(packages: Sequence[str]) -> set[str]:
    if not packages:
        return set()
    # PostgreSQL's compiler alone is half of its image, and nothing here is worth compiling.
    return {path for path in _said("dpkg", "-L", *packages).splitlines() if "/llvmjit" not in path}


def _libraries(paths: Iterable[str]) -> set[str]:
    """The shared libraries that programs and libraries among the paths are linked with."""
    linked = [path for path in paths if Path(path).is_file() and (os.access(path, os.X_OK) or ".so" in path)]
    words = _said("ldd", *linked, check=False).split()
    return {word for word in words if word.startswith("/") and not word.endswith(":")}


def _merged(path: str) -> str:
    """A path as it is where /bin, /sbin and /lib are links."""
    return f"/usr{path}" if path.startswith(("/bin/", "/sbin/", "/lib/", "/lib64/")) else path


def _said(*command: str, check: bool = True) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=check).stdout
