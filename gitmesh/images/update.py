"""Find and update the images of a mesh's modules (docs/how-to/update-images.md)."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from enum import StrEnum

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from gitmesh.core.model.database_images import database_from_image
from gitmesh.core.model.image_check import ImageVerdict
from gitmesh.core.model.image_overrides import overriding_keys, pin_of
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Node, Registry, image_architecture
from gitmesh.images import facts_of, registry, tags, unmounted_paths
from gitmesh.images.registry import RegistryError, RemoteImage, full_image_name
from gitmesh.repo.load.override import merge_patch

_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_START = {"user": "User", "entrypoint": "Entrypoint", "command": "Cmd"}
_SERIES = re.compile(r"[0-9]{1,9}(\.[0-9]{1,9})*")
_REBUILD_PERIOD = timedelta(days=7)
"""Publishers rebuild their maintained series in any order within this time."""


class Risk(StrEnum):
    """A reason to review a new version before it is deployed."""

    UNSUPPORTED = "unsupported"
    SKIPS_MAJOR = "skips-major"
    OLDER_BUILD = "older-build"


class ImageLine(Struct, frozen=True, kw_only=True):
    """The `image` and `upgrade` settings of the container or job at `keys` in `file`."""

    file: str
    keys: tuple[str, str]
    image: str
    upgrade: Mapping[str, Json]
    start: Mapping[str, Json] = {}
    """The explicit `user`, `entrypoint` and `command` settings."""
    mounted: tuple[str, ...] = ()
    http_port: str = ""
    """The port in the `http` shorthand, if the container uses that."""
    versions: tags.VersionRange | None = None
    maintained: Mapping[str, str] = {}
    """The last day on which the makers maintain each series, in ISO format."""
    is_sidecar: bool = False
    """Whether its `versions` differ from those of the module's first container, the application."""
    sets_sidecar: bool = False
    deployed: tuple[str, ...] = ()
    """The recorded versions of its assignments' data, which lag behind an undeployed update."""
    assignment: Assignment | None = None
    """The assignment whose `images` an update edits, instead of `file`."""
    is_inherited: bool = False
    """Whether `assignment` follows its module, as it continues to unless the image changes."""

    def assignments(self, mesh: Mesh) -> list[Assignment]:
        """Return the assignments that an update of this line changes."""
        if self.assignment:
            return [self.assignment]
        module = mesh.modules.get(self.module)
        return [
            each
            for each in mesh.assignments.values()
            if each.source_module == self.module
            if not (module and each.images and self.keys[1] in overriding_keys(module, each.images))
        ]

    @property
    def owner(self) -> str:
        """Return the assignment's ID or the module's name."""
        return self.assignment.id if self.assignment else self.module

    @property
    def release(self) -> tuple[str, tuple[int, ...] | str]:
        """Return a key for the images that must be updated together, such as 1.2-web and 1.2-worker."""
        version = tags.parse(self.tag)
        return self.owner, version.numbers if version else self.tag

    @property
    def major_numbers(self) -> int:
        """Return how many numbers only `--major` changes. An upgrade that is not automatic is major."""
        return 2 if self.upgrade.get("minor") in ("manual", "confirmed") else tags.major_numbers(self.tag)

    def maintained_series(self, tag: str) -> str | None:
        """Return the series of `tag` if its makers maintain it today."""
        today = datetime.now(UTC).date().isoformat()
        lasting = (series for series, last_day in self.maintained.items() if today <= last_day)
        return next((series for series in lasting if tags.in_series(tag, series)), None)

    @property
    def needs_each_major(self) -> bool:
        facts = facts_of(self.repository)
        return facts is not None and facts.needs_each_major

    def skips_major(self, tag: str) -> bool:
        """Return whether a major version lies between `tag` and the pinned or a deployed version."""
        return any(tags.skips_major(each, tag) for each in (self.tag, *self.deployed))

    @property
    def module(self) -> str:
        """Return the module that the file defines or overrides, or the assignment's."""
        return self.assignment.module if self.assignment else self.file.split("/")[-2]

    @property
    def catalogue(self) -> str | None:
        """Return the vendored catalogue that selects this image, which can be compared but not edited."""
        folder, _, rest = self.file.partition("/")
        return rest.partition("/")[0] if folder == "catalogue" and not self.assignment else None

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


class TagStanding(Struct, frozen=True):
    """The verdict on a tag that has no routine update. `newest` is set if it is held back."""

    verdict: ImageVerdict
    reason: str = ""
    newest: str | None = None

    @property
    def is_in_doubt(self) -> bool:
        return self.verdict is not ImageVerdict.CURRENT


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
    risks: Mapping[Risk, str] = {}
    standing: TagStanding | None = None
    """How `tag` compares with the registry's other tags, if they were listed."""

    @property
    def verdict(self) -> ImageVerdict | None:
        """Return the verdict on the image before this update, if its tags were compared."""
        if self.standing is None:
            return None
        return ImageVerdict.OUTDATED if self.changes else self.standing.verdict

    @property
    def changes(self) -> bool:
        """Return whether the update changes the tag or digest."""
        return not self.line.image.endswith(f":{self.tag}@{self.digest}")

    def applied(self, blob: bytes) -> bytes:
        """Return the module file `blob` with this update applied. Raises `UneditableError`."""
        line = self.line
        name = line.image.partition("@")[0].removesuffix(f":{line.tag}")
        return with_image(blob, line, f"{name}:{self.tag}@{self.digest}")


class TagLister:
    """Lists the tags of some image lines with few queries, because a listing can take minutes. Thread-safe.

    A module's images from one publisher with the same tag and `versions` are released together, so the first
    one's tags stand for all of them.
    """

    def __init__(self, lines: Iterable[ImageLine] = (), timeout: int = registry.LISTING_SECONDS) -> None:
        self._timeout = timeout
        self._listings: dict[str, Future[list[str]]] = {}
        self._listed_repositories: dict[tuple[str, str, str, str], str] = {}
        for line in lines:
            if line.versions:
                self._listed_repositories.setdefault(self._family_of(line), line.repository)

    @staticmethod
    def _family_of(line: ImageLine) -> tuple[str, str, str, str]:
        return line.owner, line.repository.rpartition("/")[0], line.tag, str(line.versions)

    def tags_for(self, line: ImageLine, registries: Mapping[str, Registry]) -> list[str]:
        """Return the tags to compare with the line's tag, if that is a version. Raises `RegistryError`."""
        if tags.parse(line.tag) is None:
            return []
        repository, own = (
            self._listed_repositories.get(self._family_of(line), line.repository),
            Future[list[str]](),
        )
        if (listing := self._listings.setdefault(repository, own)) is own:
            try:
                own.set_result(registry.tags(repository, registries, timeout=self._timeout))
            except BaseException as error:  # `result` raises it in every thread
                own.set_exception(error)
        return listing.result()


def with_image(blob: bytes, line: ImageLine, image: str) -> bytes:
    """Return the module file with another image and its `upgrade.version`. Raises `UneditableError`."""
    from gitmesh.repo.yaml.edit import put  # imported late because it would slow down `status`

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
    containers = _as_mapping(_as_mapping(whole).get("containers"))
    application = _as_mapping(next(iter(containers.values()), None))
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
                    http_port=str(part.get("http", "")).partition("/")[0],
                    versions=_parse_range(part.get("versions")),
                    maintained=_parse_maintained(part.get("maintained")),
                    is_sidecar=part.get("versions") != application.get("versions"),
                    sets_sidecar=bool(part.get("sidecar")),
                )


def _parse_range(value: Json) -> tags.VersionRange | None:
    try:
        return convert(value, tags.VersionRange)
    except ValidationError:
        return None  # the range is optional, and the loader reports an invalid one


def _parse_maintained(value: Json) -> dict[str, str]:
    entries = _as_mapping(value).items()  # the loader reports invalid ones
    return {series: day for series, day in entries if _SERIES.fullmatch(series) and isinstance(day, str)}


def _as_mapping(value: Json) -> Mapping[str, Json]:
    return value if isinstance(value, dict) else {}


def complete_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """Return an update that fills in a missing tag or digest. Raises `RegistryError`."""
    return ImageUpdate(line, line.tag, line.digest) if line.digest else pin_image(line, mesh)


def pin_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """Return an update to the tag's current digest. Raises `RegistryError`."""
    return _update_to_tag(line, line.tag, mesh)


def verify_image(line: ImageLine, mesh: Mesh) -> ImageUpdate:
    """Return an update that keeps the pinned digest. Raises `RegistryError` if the registry lacks it."""
    try:
        registry.inspect(line.image, mesh.registries)
    except RegistryError as error:
        error.command = error.command or f"gitmesh image set {line.owner} TAG --container {line.keys[1]}"
        raise
    return complete_image(line, mesh)


def set_image(line: ImageLine, mesh: Mesh, *, tag: str, digest: str | None) -> ImageUpdate:
    """Return an update to `tag`, which must have `digest` if one is given. Raises `RegistryError`."""
    with ThreadPoolExecutor(1) as pool:  # another tag nearly always needs the comparison with the old image
        pinned = pool.submit(_pinned_image, line, mesh) if line.digest and tag != line.tag else None
        update = _update_to_tag(line, tag, mesh, pinned=pinned)
    if digest not in (None, update.digest):
        raise RegistryError(f"{line.repository}:{tag} has the digest {update.digest}, not {digest}")
    return update


def copy_image(line: ImageLine, mesh: Mesh, image: str) -> ImageUpdate:
    """Return an update to the digest of `image`, even if its tag has moved. Raises `RegistryError`."""
    tag, _, digest = pin_of(image).partition("@")
    update = ImageUpdate(line, tag, digest)
    return _update_to_tag(line, tag, mesh, digest=digest) if update.changes else update


def update_image(
    line: ImageLine, mesh: Mesh, *, major: bool = False, lister: TagLister | None = None
) -> ImageUpdate:
    """Return an update to the newest tag, across major versions if `major`. Raises `RegistryError`.

    Every command that selects a version uses this. Lookups with the same `lister` share its lists of tags.
    """
    known = (lister or TagLister()).tags_for(line, mesh.registries)
    routine, latest = newer_tags(line, known)
    tag = latest if major else routine
    update = _update_to_tag(line, tag, mesh, None if latest == tag else latest)
    return replace(update, standing=judge_tag(line, tag, known))


def newer_tags(line: ImageLine, known: Sequence[str]) -> tuple[str, str]:
    """Return the tags that `image update` selects without and with `--major`."""
    if line.needs_each_major:
        known = [each for each in known if not line.skips_major(each)]
    fixed = line.major_numbers
    # An image that has already left the range must still get its patches.
    if line.versions is None or line.versions.ends_before(line.tag):
        return tags.newest(line.tag, known, fixed), tags.newest(line.tag, known, 0)
    supported = [each for each in known if not line.versions.ends_before(each)]
    routine, major = tags.newest(line.tag, supported, fixed), tags.newest(line.tag, supported, 0)
    # Upgrading an application must not replace its database with one that cannot read the data.
    if line.is_sidecar and database_from_image(line.image):
        return routine, routine
    if major != routine or line.is_sidecar:
        return routine, major
    return routine, _newest_release(line, known)


def judge_tag(line: ImageLine, tag: str, known: Sequence[str]) -> TagStanding:
    """Return whether `tag`, which an update selects for the line, is known to be the newest release."""
    if not tags.is_ordered(tag):
        return TagStanding(ImageVerdict.UNKNOWN, "tags of this form have no known order")
    if series := line.maintained_series(tag):
        known = [each for each in known if tags.in_series(each, series)]
    newest = _newest_release(replace(line, image=f"{line.repository}:{tag}"), known)
    if newest != tag:
        reason = f"{newest} is a major upgrade"
        if line.versions and newest not in line.versions:
            reason = f"{newest} is outside the versions that the module supports ({line.versions})"
        return TagStanding(ImageVerdict.HELD_BACK, reason, newest)
    if other := tags.newer_in_another_form(tag, known):
        return TagStanding(ImageVerdict.UNKNOWN, f"{other} has another form, and may be newer")
    reason = f"{series} is maintained until {line.maintained[series]}" if series else ""
    return TagStanding(ImageVerdict.CURRENT, reason)


def _newest_release(line: ImageLine, known: Sequence[str]) -> str:
    """Return the newest tag of any major version, following a known change of the tag scheme."""
    facts, current = facts_of(line.repository), tags.parse(line.tag)
    if facts and facts.new_tag_scheme:
        first, newest = tags.parse(facts.new_tag_scheme), tags.newest(facts.new_tag_scheme, known, 0)
        if current and first and current.numbers[0] < first.numbers[0] and newest in known:
            return newest
    return tags.newest(line.tag, known, 0)


def _version_risks(line: ImageLine, tag: str, old: RemoteImage | None, new: RemoteImage) -> dict[Risk, str]:
    risks = {}
    if line.versions and tag != line.tag and tag not in line.versions:
        risks[Risk.UNSUPPORTED] = (
            f"{tag} is outside the versions that the module supports ({line.versions}); "
            "its scripts and settings may not work"
        )
    if line.needs_each_major and line.skips_major(tag):
        risks[Risk.SKIPS_MAJOR] = f"{tag} cannot upgrade the existing data; deploy each major version in turn"
    if old and old.built and new.built and old.built - new.built > _REBUILD_PERIOD:
        risks[Risk.OLDER_BUILD] = (
            f"{tag} was built on {new.built}, before the pinned image ({old.built}), so it may be a downgrade"
        )
    return risks


def _pinned_image(line: ImageLine, mesh: Mesh) -> RemoteImage | None:
    try:
        return registry.inspect(f"{line.repository}:{line.tag}@{line.digest}", mesh.registries)
    except RegistryError:
        return None  # registries delete untagged images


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
    gone = sorted({*old.ports} - {*new.ports}) if old is not None and new.ports else []
    exposed = f"the new image exposes the ports {sorted(new.ports)}"
    if line.http_port in map(str, gone):
        yield f"{exposed}, but `http` is set to {line.http_port}"
    elif gone and not line.http_port:
        yield f"{exposed}, but `listens` may still be set to {gone[0]}"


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
    if arch is None or not seen.architectures or image_architecture(arch) in seen.architectures:
        return ""
    return f"{image} is built only for {', '.join(seen.architectures)}, but {node.name} is {arch}"


def _update_to_tag(
    line: ImageLine,
    tag: str,
    mesh: Mesh,
    major: str | None = None,
    *,
    digest: str = "",
    pinned: Future[RemoteImage | None] | None = None,
) -> ImageUpdate:
    """Return an update to `tag`. Raise `RegistryError` if an assigned node's architecture is missing."""
    image = f"{line.repository}:{tag}"
    seen = registry.inspect(f"{image}@{digest}" if digest else image, mesh.registries)
    runs = {node for each in line.assignments(mesh) for node in (each.node, *each.replicas)}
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
    old = None
    stale: list[str] = []
    if line.digest not in (None, seen.digest):
        old = pinned.result() if pinned else _pinned_image(line, mesh)
        stale += _copied_setting_warnings(line, old and old.config, seen.config)
        stale += _image_change_warnings(line, old, seen)
    return ImageUpdate(
        line=line,
        tag=tag,
        digest=seen.digest,
        major=major,
        stale=tuple(stale),
        warning=warning,
        remote=seen,
        risks=_version_risks(line, tag, old, seen),
    )
