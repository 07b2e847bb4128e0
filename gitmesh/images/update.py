"""Find and update the images of a mesh's own modules (docs/how-to/update-images.md)."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.mesh import Json, Mesh, Node
from gitmesh.images import registry, tags, unmounted_paths
from gitmesh.images.registry import RegistryError, RemoteImage, full_image_name
from gitmesh.repo.load.override import merge_patch
from gitmesh.repo.yaml.edit import put

_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_START = {"user": "User", "entrypoint": "Entrypoint", "command": "Cmd"}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv6l": "arm", "i686": "386"}
"""Registry architecture names by `uname -m` name, for those that differ."""


class ImageLine(Struct, frozen=True, kw_only=True):
    """The `image` and `upgrade` settings of the container or job at `keys` in `file`."""

    file: str
    keys: tuple[str, str]
    image: str
    upgrade: Mapping[str, Json]
    start: Mapping[str, Json] = {}
    """The explicit `user`, `entrypoint` and `command` settings."""
    mounted: tuple[str, ...] = ()

    @property
    def module(self) -> str:
        """Return the module that the file defines or overrides."""
        return self.file.split("/")[1]

    @property
    def repository(self) -> str:
        """Return the repository with its registry, such as `docker.io/library/nginx`."""
        return full_image_name(self.image.partition("@")[0]).rpartition(":")[0]

    @property
    def tag(self) -> str:
        """Return the image tag (default: `latest`)."""
        return full_image_name(self.image.partition("@")[0]).rpartition(":")[2]

    @property
    def digest(self) -> str | None:
        """Return the pinned digest, or None if it is missing or a placeholder."""
        written = self.image.partition("@")[2]
        return written if _DIGEST.fullmatch(written) else None


class ImageUpdate(Struct, frozen=True):
    """The new tag and digest for an image line. `major` is the tag of a skipped major upgrade."""

    line: ImageLine
    tag: str
    digest: str
    major: str | None = None
    stale: tuple[str, ...] = ()
    """Warnings about module settings that fit the old image but not the new one."""
    warning: str = ""
    """A warning that the image may not support a node's architecture."""
    remote: RemoteImage | None = None
    patch: str | None = None
    """The tag of a newer patch release that was not selected."""

    @property
    def changes(self) -> bool:
        """Return whether the update changes the tag or digest."""
        return not self.line.image.endswith(f":{self.tag}@{self.digest}")

    def applied(self, blob: bytes) -> bytes:
        """Return the module file `blob` with this update applied. Raises `UneditableError`."""
        line = self.line
        name = line.image.partition("@")[0].removesuffix(f":{line.tag}")
        return with_image(blob, line, f"{name}:{self.tag}@{self.digest}")


def with_image(blob: bytes, line: ImageLine, image: str) -> bytes:
    """Return the module file with another image and its `upgrade.version`. Raises `UneditableError`."""
    blob = put(blob, [*line.keys, "image"], image)
    version = _upgrade_version(str(line.upgrade.get("version", "")), line.tag, replace(line, image=image).tag)
    return blob if version is None else put(blob, [*line.keys, "upgrade", "version"], version)


def _upgrade_version(current: str, old: str, new: str) -> str | None:
    """Return `upgrade.version` for the tag `new`, or None if unchanged or unrelated to the tag `old`."""
    count = current.count(".") + 1
    before, after = (
        None if version is None else ".".join(map(str, version.numbers[:count]))
        for version in map(tags.parse, (old, new))
    )
    return after if current == before != after else None


def image_lines(file: str, document: Json, base: Json = None) -> Iterator[ImageLine]:
    """Yield the image lines of a module document, which may override the definition `base`.

    This reads the raw document because a module without digests does not load.
    """
    whole = merge_patch(base, document)
    for kind in ("containers", "jobs"):
        for name, each in _as_mapping(_as_mapping(document).get(kind)).items():
            if isinstance(image := _as_mapping(each).get("image"), str):
                part = whole[kind][name]
                start = {key: part[key] for key in _START if key in part}
                mounted = (*_as_mapping(part.get("mounts")), *_as_mapping(part.get("tmpfs")))
                yield ImageLine(
                    file=file,
                    keys=(kind, name),
                    image=image,
                    upgrade=_as_mapping(part.get("upgrade")),
                    start=start,
                    mounted=mounted,
                )


def _as_mapping(value: Json) -> Mapping[str, Json]:
    return value if isinstance(value, dict) else {}


def complete_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """Return an update that fills in a missing tag or digest. Raises `RegistryError`."""
    return ImageUpdate(line, line.tag, line.digest) if line.digest else pin_image(line, mesh)


def pin_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """Return an update to the tag's current digest. Raises `RegistryError`."""
    return _update_to_tag(line, line.tag, mesh)


def pin_and_find_patch(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """Like `pin_image`, but also name a newer patch release if the registry lists its tags promptly."""
    update = pin_image(line, mesh)
    try:
        known = registry.tags(line.repository, mesh.registries, within_seconds=5)
    except RegistryError:
        return update  # some mirrors list no tags, and some repositories have hundreds of pages
    patch = tags.newest_patch(line.tag, known)
    return update if patch == line.tag else replace(update, patch=patch)


def set_image(line: ImageLine, mesh: Mesh, *, tag: str, digest: str | None) -> ImageUpdate:
    """Return an update to `tag`, which must have `digest` if one is given. Raises `RegistryError`."""
    update = _update_to_tag(line, tag, mesh)
    if digest not in (None, update.digest):
        raise RegistryError(f"{line.repository}:{tag} has the digest {update.digest}, not {digest}")
    return update


def update_image(line: ImageLine, mesh: Mesh, *, major: bool) -> ImageUpdate:
    """Return an update to the newest tag, across major versions if `major`. Raises `RegistryError`."""
    known = registry.tags(line.repository, mesh.registries) if tags.parse(line.tag) else []
    # An upgrade that needs manual migration or confirmation counts as major.
    fixed = 2 if line.upgrade.get("minor") in ("manual", "confirmed") else tags.major_numbers(line.tag)
    latest = tags.newest(line.tag, known, 0)
    tag = latest if major else tags.newest(line.tag, known, fixed)
    return _update_to_tag(line, tag, mesh, None if latest == tag else latest)


def _stale_setting_warnings(line: ImageLine, new: RemoteImage, mesh: Mesh) -> tuple[str, ...]:
    """Return warnings about module settings that fit the pinned image but not `new`."""
    if line.digest in (None, new.digest):
        return ()
    try:
        old = registry.inspect(f"{line.repository}:{line.tag}@{line.digest}", mesh.registries)
    except RegistryError:
        old = None  # registries delete untagged images
    return (
        *_copied_setting_warnings(line, old and old.config, new.config),
        *_image_change_warnings(line, old, new),
    )


def _image_change_warnings(line: ImageLine, old: RemoteImage | None, new: RemoteImage) -> Iterator[str]:
    """Yield warnings about unmounted new volumes, a changed user and removed ports."""
    if line.keys[0] != "containers":
        return
    previous = () if old is None else old.config.get("Volumes") or ()
    for path in unmounted_paths(sorted({*(new.config.get("Volumes") or ())} - {*previous}), line.mounted):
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


def _copied_setting_warnings(line: ImageLine, old: Json, new: Json) -> list[str]:
    """Warn if `user`, `entrypoint` or `command` copies the `old` image (None: unknown) but not `new`."""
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


def architecture_mismatch(image: str, seen: RemoteImage, node: Node) -> str:
    """Return why the image cannot run on `node`, or "" if it can or an architecture is unknown."""
    arch = node.machine.get("arch")
    if arch is None or not seen.architectures or _ARCHITECTURES.get(arch, arch) in seen.architectures:
        return ""
    return f"{image} is built only for {', '.join(seen.architectures)}, but {node.name} is {arch}"


def _update_to_tag(line: ImageLine, tag: str, mesh: Mesh, major: str | None = None) -> ImageUpdate:
    """Return an update to `tag`. Raise `RegistryError` if an assigned node's architecture is missing."""
    image = f"{line.repository}:{tag}"
    seen = registry.inspect(image, mesh.registries)
    runs = {each.node for each in mesh.assignments.values() if each.module == line.module}
    unstated = []
    for name in sorted(runs & mesh.nodes.keys()):
        if why := architecture_mismatch(image, seen, mesh.nodes[name]):
            raise RegistryError(why)
        if "arch" not in mesh.nodes[name].machine:
            unstated.append(f"nodes/{name}.yaml")
    warning = ""
    if unstated and len(seen.architectures) == 1:
        files = f"{', '.join(unstated)} {'does' if len(unstated) == 1 else 'do'} not specify an architecture"
        alone = f"{image} is built only for {seen.architectures[0]}"
        warning = f"{alone}, and {files}; set `machine: {{arch: …}}` to the node's `uname -m` output"
    stale = _stale_setting_warnings(line, seen, mesh)
    return ImageUpdate(
        line=line, tag=tag, digest=seen.digest, major=major, stale=stale, warning=warning, remote=seen
    )
