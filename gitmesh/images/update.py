"""The images that a mesh's own modules name, and what each is to become (docs/how-to/update-images.md)."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.mesh import Json, Mesh, Node
from gitmesh.images import registry, tags, unmounted_paths
from gitmesh.images.registry import RegistryError, RemoteImage, full_image_name
from gitmesh.repo.load.override import merge_patch
from gitmesh.repo.yaml.edit import put

_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_START = {"user": "User", "entrypoint": "Entrypoint", "command": "Cmd"}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv6l": "arm", "i686": "386"}
"""As a node's file says them, which is as `uname -m` does, and as registries do. The others are alike."""


class ImageLine(Struct, frozen=True, kw_only=True):
    """The `image` of a container or job as it is written at `keys` in `file`, and its `upgrade`."""

    file: str
    keys: tuple[str, str]
    image: str
    upgrade: Mapping[str, Json]
    start: Mapping[str, Json] = {}
    """Its `user`, `entrypoint` and `command`, where it says them."""
    mounted: tuple[str, ...] = ()

    @property
    def module(self) -> str:
        """Whose definition or override the file is."""
        return self.file.split("/")[1]

    @property
    def repository(self) -> str:
        """With its registry: `docker.io/library/nginx`."""
        return full_image_name(self.image.partition("@")[0]).rpartition(":")[0]

    @property
    def tag(self) -> str:
        """`latest` where none is written."""
        return full_image_name(self.image.partition("@")[0]).rpartition(":")[2]

    @property
    def digest(self) -> str | None:
        """None where none is written, or a placeholder."""
        written = self.image.partition("@")[2]
        return written if _DIGEST.fullmatch(written) else None


class ImageUpdate(Struct, frozen=True):
    """The tag and digest that a line is to have, and the tag of a later `major` version that is not taken."""

    line: ImageLine
    tag: str
    digest: str
    major: str | None = None
    stale: tuple[str, ...] = ()
    """What the module took for granted of the old image, and the new one says otherwise."""
    warning: str = ""
    """That the image may not run on a node."""

    @property
    def changes(self) -> bool:
        """Whether the line says something else."""
        return not self.line.image.endswith(f":{self.tag}@{self.digest}")

    def applied(self, blob: bytes) -> bytes:
        """The module's file with it. Raises `UneditableError`."""
        line = self.line
        name = line.image.partition("@")[0].removesuffix(f":{line.tag}")
        blob = put(blob, [*line.keys, "image"], f"{name}:{self.tag}@{self.digest}")
        version = _upgrade_version(str(line.upgrade.get("version", "")), line.tag, self.tag)
        return blob if version is None else put(blob, [*line.keys, "upgrade", "version"], version)


def _upgrade_version(current: str, old: str, new: str) -> str | None:
    """What `upgrade.version` has to say with the tag `new`, where it told that of the `old` one."""
    count = current.count(".") + 1
    before, after = (
        None if version is None else ".".join(map(str, version.numbers[:count]))
        for version in map(tags.parse, (old, new))
    )
    return after if current == before != after else None


def image_lines(file: str, document: Json, below: Json = None) -> Iterator[ImageLine]:
    """Those in what a module's file says: one that lacks a digest does not load as a module.

    `below` is the definition that the file overrides.
    """
    whole = merge_patch(below, document)
    for kind in ("containers", "jobs"):
        for name, each in _map(_map(document).get(kind)).items():
            if isinstance(image := _map(each).get("image"), str):
                part = whole[kind][name]
                start = {key: part[key] for key in _START if key in part}
                mounted = (*_map(part.get("mounts")), *_map(part.get("tmpfs")))
                yield ImageLine(
                    file=file,
                    keys=(kind, name),
                    image=image,
                    upgrade=_map(part.get("upgrade")),
                    start=start,
                    mounted=mounted,
                )


def _map(value: Json) -> Mapping[str, Json]:
    return value if isinstance(value, dict) else {}


def complete_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """The line with a tag and a digest; one that it has stays. Raises `RegistryError`."""
    return ImageUpdate(line, line.tag, line.digest) if line.digest else pin_image(line, mesh)


def pin_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """The line with the digest that its tag has now. Raises `RegistryError`."""
    return _update(line, line.tag, mesh)


def update_image(line: ImageLine, mesh: Mesh, *, major: bool) -> ImageUpdate:
    """The line with its latest version, of the same major one unless `major`. Raises `RegistryError`."""
    known = registry.tags(line.repository, mesh.registries) if tags.parse(line.tag) else []
    # What a person has to bring the data over for, or to confirm, is a major version, whatever its number.
    fixed = 2 if line.upgrade.get("minor") in ("manual", "confirmed") else tags.major_numbers(line.tag)
    latest = tags.newest(line.tag, known, 0)
    tag = latest if major else tags.newest(line.tag, known, fixed)
    return _update(line, tag, mesh, None if latest == tag else latest)


def _stale(line: ImageLine, new: RemoteImage, mesh: Mesh) -> tuple[str, ...]:
    """A sentence for all that the module took from the line's image, and the `new` one says otherwise."""
    if line.digest in (None, new.digest):
        return ()
    try:
        old = registry.inspect(f"{line.repository}:{line.tag}@{line.digest}", mesh.registries)
    except RegistryError:
        old = None  # registries drop what no tag names
    return (*_repeated(line, old and old.config, new.config), *_assumed(line, old, new))


def _assumed(line: ImageLine, old: RemoteImage | None, new: RemoteImage) -> Iterator[str]:
    """Where it keeps data, as whom, and where it answers."""
    if line.keys[0] != "containers":
        return
    had = () if old is None else old.config.get("Volumes") or ()
    for path in unmounted_paths(sorted({*(new.config.get("Volumes") or ())} - {*had}), line.mounted):
        yield f"the new image has a volume at {path} with no mount, so its data is lost at each start"
    if old is not None and "user" not in line.start and line.mounted and new.user != old.user:
        yield (
            f"the new image runs as `{new.user or 'root'}`, who may be unable to write to the existing data "
            "unless you set `user`"
        )
    if old is not None and new.ports and (gone := sorted({*old.ports} - {*new.ports})):
        yield (
            f"the new image exposes the ports {sorted(new.ports)}, but `listens` may still be set to "
            f"{gone[0]}"
        )


def _repeated(line: ImageLine, old: Json, new: Json) -> list[str]:
    """The keys that repeat the `old` configuration, which is None where it can't be read."""
    start = dict(line.start)
    match start.get("entrypoint"):
        case ["sh", "-ec", str(script), "sh", *wrapped] if script.endswith('exec "$@"'):
            start = {"command": [], **start, "entrypoint": wrapped}
    found = []
    for key, value in start.items():
        nothing: Json = "" if key == "user" else []
        has = str(value) if key == "user" else value
        wanted = new.get(_START[key]) or nothing
        if has != wanted and (old is None or has == (old.get(_START[key]) or nothing)):
            how = (
                "may be copied from the old image, which cannot be read"
                if old is None
                else "is copied from the old image"
            )
            found.append(f"`{key}` {how}, but the new image uses {json.dumps(wanted)}")
    return found


def why_unfit(image: str, seen: RemoteImage, node: Node) -> str:
    """Why an image can't run on a node; empty where it can, or where one of them tells no architecture."""
    arch = node.machine.get("arch")
    if arch is None or not seen.architectures or _ARCHITECTURES.get(arch, arch) in seen.architectures:
        return ""
    return f"{image} is built only for {', '.join(seen.architectures)}, but {node.name} is {arch}"


def _update(line: ImageLine, tag: str, mesh: Mesh, major: str | None = None) -> ImageUpdate:
    """To the image for all architectures, among which is that of each node that runs the module."""
    image = f"{line.repository}:{tag}"
    seen = registry.inspect(image, mesh.registries)
    runs = {each.node for each in mesh.assignments.values() if each.module == line.module}
    unstated = []
    for name in sorted(runs & mesh.nodes.keys()):
        if why := why_unfit(image, seen, mesh.nodes[name]):
            raise RegistryError(why)
        if "arch" not in mesh.nodes[name].machine:
            unstated.append(f"nodes/{name}.yaml")
    warning = ""
    if unstated and len(seen.architectures) == 1:
        files = f"{', '.join(unstated)} {'does' if len(unstated) == 1 else 'do'} not specify an architecture"
        alone = f"{image} is built only for {seen.architectures[0]}"
        warning = f"{alone}, and {files}; set `machine: {{arch: …}}` to the node's `uname -m` output"
    stale = _stale(line, seen, mesh)
    return ImageUpdate(line=line, tag=tag, digest=seen.digest, major=major, stale=stale, warning=warning)
