"""Emit a service's volumes, bind mounts, configs and secret files."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path, PurePosixPath

from cryptography import x509
from msgspec.structs import replace

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.ledger import DraftedAs, ImportAnswer, UnsupportedValueError
from gitmesh.composefile.common.previous_import import was_directory
from gitmesh.composefile.common.quoting import quotable
from gitmesh.composefile.common.services import image_of, is_store
from gitmesh.composefile.common.texts import answers_in, format_text, requirements_read
from gitmesh.composefile.common.value import UNSET, ComposeLine, ComposeValue, blank_unset, unset_mark
from gitmesh.composefile.common.words import LISTS, is_cache, is_secret, to_module_name
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.file_secrets import without_secrets
from gitmesh.composefile.emit.rewrite import rename_hosts, rewrite_text
from gitmesh.composefile.emit.service_keys import size, user_in
from gitmesh.composefile.emit.variables import USER_IDS, own_paths, user_id
from gitmesh.composefile.read.load import given_value
from gitmesh.composefile.read.long_forms import is_near
from gitmesh.composefile.read.mount_index import ServiceMount, is_project_folder
from gitmesh.composefile.read.mount_kinds import LARGEST, MountSource, text_of
from gitmesh.composefile.read.yaml import OPEN_MERGE
from gitmesh.composefile.secrets.file_variables import FILED
from gitmesh.core.model.database_images import server_in
from gitmesh.core.model.format_versions import V0_2
from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.mesh import ANYBODY, Json
from gitmesh.core.model.paths import innermost, is_at_or_below
from gitmesh.core.model.reference import references
from gitmesh.images import unmounted_paths
from gitmesh.repo.yaml.git_artifacts import conflict_line

_PRIVATE = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY")
_LOGIN = re.compile(r"[A-Za-z_][\w.@-]*:(?![0-9]+$)[^\s:/]{3,}")
_ROOT = "/run/secrets/"
_OF_SETTINGS = ("", ".txt", ".yaml", ".yml", ".json", ".toml", ".ini", ".env")


def put_mounts(
    builder: ModuleBuilder, part: str, value: ComposeValue, into: dict[str, Json], *, of_image: bool
) -> None:
    """Add a service's mounts to its container, and its image's data paths if `with_image_paths`."""
    for mount in builder.analysis.mounted(part):
        _put(builder, part, mount, into)
        _ask_of_nested(builder, mount)
    for section in ("configs", "secrets"):
        for target, grant in value.under(section).items():
            _put_granted(builder, part, section, target, grant, into)
    if of_image:
        for mount in _of_image(builder, part, value, into):
            _put(builder, part, mount, into)
    files, mounts = into.get("files", {}), into.get("mounts", {})
    for target in [each for each in files if any(is_at_or_below(each, side) for side in mounts)]:
        del files[target]
        message = f"{target} is inside a persistent directory; copy the file into that directory"
        builder.ledger.leave(value.at, f"{part}.volumes", message)
    if not into.get("files", True):
        del into["files"]


def _ask_of_nested(builder: ModuleBuilder, mount: ServiceMount) -> None:
    """Warn that nested host folders stop sharing files once they are separate requirements."""
    analysis = builder.analysis
    if analysis.project.runs or mount.source.kind not in ("directory", "access"):
        return
    for outer in (
        each for each in analysis.mounts.around(mount) if not is_project_folder(analysis.project, each)
    ):
        is_apart = "directory" in (outer.source.kind, mount.source.kind) and not outer.shows(mount)
        if is_apart and (outer.is_written or mount.is_written):
            message = f"{mount.target} is inside the directory that `{outer.part}` mounts at {outer.target}"
            why = "the two mounts only share files if both keep their current host paths"
            builder.ledger.ask(mount.value.at, mount.about, f"{message}: {why}")


def _of_image(
    builder: ModuleBuilder, part: str, value: ComposeValue, into: dict[str, Json]
) -> Iterator[ServiceMount]:
    """Yield mounts for the image's data paths that the Compose file does not mount.

    Compose keeps that data in the container or in anonymous volumes, but a node recreates containers.
    """
    content = () if "entrypoint" in value.map and not is_store(value) else _content(builder.analysis, value)
    volumes = _image_volumes(builder.analysis, value)
    for target in dict.fromkeys((*content, *volumes)):
        mounted = own_paths(into)
        if target in volumes:
            # An engine creates the anonymous volume even inside another mount.
            mounted = [path for path in mounted if is_at_or_below(path, target)]
        if target.startswith("/") and unmounted_paths([target], mounted):
            source = MountSource("directory" if target in content else "volume")
            yield ServiceMount(
                part=part,
                key="image",
                value=value.map["image"],
                target=target,
                spelling="",
                source=source,
                same=f"{part}:{target}",
            )
        elif target in volumes and target not in mounted and not is_cache(*target.split("/")):
            # Mounting only a subfolder may be deliberate, or the user may not know that Compose kept the
            # rest.
            kept = f"Compose kept all of {target}, but a node keeps only {', '.join(sorted(mounted))}"
            how = f"if the rest has data that you need, mount a named volume at {target} and import again"
            builder.ledger.ask(value.map["image"].at, f"{part}.image", f"{kept}: {how}")


def _image_volumes(analysis: Analysis, value: ComposeValue) -> list[str]:
    """Return the volume paths that a service's image declares. For databases, no registry is needed."""
    facts, image = analysis.facts(value), image_of(value)
    known = facts.content_of(image) if facts is not None and server_in(image) else ()
    declared = analysis.config(value).get("Volumes") or ()
    return sorted({*known, *(each.rstrip("/") for each in declared)})


def _content(analysis: Analysis, value: ComposeValue) -> tuple[str, ...]:
    """Return the paths whose data a service must not lose. `PGDATA` overrides them in any image."""
    facts, brought = analysis.facts(value), analysis.image_env(value)
    known = () if facts is None else facts.content_of(image_of(value))
    pgdata = value.get("environment", "PGDATA") if "PGDATA" in brought or is_store(value) else None
    folder = (brought.get("PGDATA", "") if pgdata is None else pgdata.text).rstrip("/")
    if not folder or UNSET in folder:
        return known
    return (innermost(folder, (*known, *_image_volumes(analysis, value))) or folder,)


def _put(builder: ModuleBuilder, part: str, mount: ServiceMount, into: dict[str, Json]) -> None:
    """Add one mount to the container as a requirement, copied files or a tmpfs."""
    analysis = builder.analysis
    content = _content(analysis, analysis.project.parts[part]) if mount.key != "image" else ()
    is_written = mount.source.kind == "volume" or (mount.source.kind == "folder" and not mount.read_only)
    is_content = is_written and mount.target in content
    was_kept = was_directory(analysis.before, analysis.names[part], mount.target)
    if is_content or (was_kept and mount.source.kind in ("folder", "volume", "access")):
        # It looks like configuration, a cache or a personal folder, but holds application data.
        mount = replace(mount, source=MountSource("directory", mount.source.path))
    account, at, path = builder.ledger, mount.value.at, Path(mount.source.path)
    if mount.source.kind in ("file", "folder") and _is_inside_mount(analysis, part, mount.target):
        message = f"{mount.target} is inside another mount, so it is not copied or rewritten"
        account.ask(at, mount.about, f"{message}; check that {path.resolve()} exists on the node")
        mount = replace(mount, source=MountSource("access", str(path.resolve())))
    is_copied = mount.source.kind == "folder" or (mount.source.kind == "file" and text_of(path) is not None)
    if is_copied and not mount.read_only:
        message = (
            f"{mount.target} becomes read-only; if the application writes there, mount a directory instead"
        )
        account.ask(at, mount.about, message)
    match mount.source.kind:
        case "clock":
            account.take(at, mount.about, "`TZ` is set to the mesh's time zone")
            into.setdefault("env", {}).setdefault("TZ", "${mesh:timezone}")
            builder.requires.setdefault("mesh", {"mesh": "facts"})
        case "file":
            put_file(builder, part, mount.target, path, at, into)
        case "folder":
            for each in sorted(each for each in path.rglob("*") if each.is_file()):
                inside = PurePosixPath(mount.target) / each.relative_to(path).as_posix()
                put_file(builder, part, str(inside), each, at, into)
        case "missing":
            account.leave(
                at, mount.about, f"{path} does not exist; create the file or directory and import again"
            )
        case "log":
            account.leave(at, mount.about, f"{path.name} is a log file; to keep it, mount a directory for it")
        case "tmpfs":
            _put_tmpfs(builder, mount, into)
        case "directory" | "volume" | "access" | "device":
            name = _requirement(builder, part, mount)
            into.setdefault("mounts", {})[mount.target] = (
                {"from": name, "read-only": True} if mount.read_only else name
            )
            account.take(
                at,
                mount.about,
                f"`{name}`, {_KINDS[mount.source.kind]}",
                DraftedAs(reads=(name,), target=mount.target),
            )
            if mount.source.kind == "volume" and not is_cache(mount.spelling, *mount.target.split("/")):
                how = f"to keep the data, change `{name}` to `{{host: directory}}`"
                account.ask(
                    at, mount.about, f"{mount.target} is a disposable volume, so its data may be lost; {how}"
                )
        case _:
            account.leave(at, mount.about, f"modules do not support mounts of type {mount.source.kind}")


def _is_inside_mount(analysis: Analysis, part: str, target: str) -> bool:
    """Return whether `target` is inside another mount, where a module cannot place a file."""
    mounts = (each for each in analysis.mounted(part) if each.source.kind in _KINDS)
    return any(each.target != target and is_at_or_below(target, each.target) for each in mounts)


def _put_tmpfs(builder: ModuleBuilder, mount: ServiceMount, into: dict[str, Json]) -> None:
    sizes = into.setdefault("tmpfs", {})
    sizes[mount.target] = "256m"
    try:
        sizes[mount.target] = size(mount.value.text_at("tmpfs", "size", default=sizes[mount.target]))
    except UnsupportedValueError as why:
        builder.ledger.leave(mount.value.at, mount.about, f"`tmpfs.size`: {why}")
    builder.ledger.take(mount.value.at, mount.about, f"`tmpfs` of size {sizes[mount.target]}")


_NUMBERS = {"node": "1000", "nobody": "65534", "nonroot": "65532"}
"""Users that have the same ID in all images."""
_KINDS = {
    "directory": "a persistent directory",
    "volume": "a disposable volume",
    "access": "a host path that gitmesh does not manage",
    "device": "a device",
}


def _requirement(builder: ModuleBuilder, part: str, mount: ServiceMount) -> str:
    """Return the requirement name for a mount's source, creating the requirement on first use."""
    analysis = builder.analysis
    key = mount.same
    if key in builder.sources:
        if "allow" in builder.requires[builder.sources[key]] and not mount.read_only:
            builder.requires[builder.sources[key]]["allow"] = "write"
        return builder.sources[key]
    source, at, inside = mount.source, mount.value.at, PurePosixPath(mount.target).name
    asks: dict[str, Json] = {"host": source.kind}
    if source.kind == "directory":
        writers = (each.part for each in analysis.mounts.by_source.get(key, ()) if each.is_written)
        asks |= _ownership(builder, next(writers, part))
    elif source.kind == "access":
        asks["allow"] = "read" if mount.read_only else "write"
    # Every engine-created volume is in a folder named `_data`.
    outside = "" if analysis.project.runs else PurePosixPath(blank_unset(mount.spelling)).name
    fuller = f"{part}-{'data' if inside in ('', part) else inside}" if source.kind == "directory" else ""
    name = builder.sources[key] = builder.require(outside or inside, asks, fuller)
    if source.kind == "directory" and mount.spelling:
        # The project's folder may have moved by the next import.
        beside = analysis.project.folder.resolve()
        text = os.path.relpath(key, beside) if key.startswith("/") else f"volume {key}"
        builder.folders[name] = sha256(text.encode(errors="replace")).hexdigest()[:16]
    becomes = ", with owner {owner} and mode {mode}".format_map(asks) if "mode" in asks else ""
    if source.kind in ("access", "device"):
        if source.path:
            builder.place[name] = source.path
        else:
            builder.ledger.ask_for(
                at, mount.about, f"the host path of `{name}` is unknown", ImportAnswer("place", name)
            )
        if source.kind == "device" or _reaches_beyond(source.path):
            text = "this mount gives access beyond the container, so it needs an explicit grant"
            builder.ledger.ask_for(at, mount.about, text, ImportAnswer("grant", f"{source.kind}:{name}"))
    elif source.path:
        where = Path(source.path).resolve()
        text = f"the data in {where} is not moved automatically; copy it to the new directory"
        if other := _overlapping(analysis, mount):
            how = f"change `{name}` to `{{host: access, allow: write}}` and place it at the old path"
            builder.ledger.ask(
                at, mount.about, f"{text}, or {how}, because a managed directory cannot overlap {other}"
            )
        else:
            text += f", or place `{name}` at the old path{becomes}"
            builder.ledger.ask_for(at, mount.about, text, ImportAnswer("place", name, str(where)))
    elif source.kind == "directory" and (mount.spelling.startswith("~") or UNSET in mount.spelling):
        # Only the shell that ran Compose knew this path.
        text = (
            "the data in this directory is not moved automatically; copy it to the new directory, or place "
            f"`{name}` at the old path{becomes}"
        )
        builder.ledger.ask_for(at, mount.about, text, ImportAnswer("place", name))
    if source.kind in ("directory", "volume") and _is_outside(analysis, mount):
        access = f"`{{host: access, allow: {'read' if mount.read_only else 'write'}}}`"
        how = (
            f"keep the directory in one module, change `{name}` to {access} in the others, and place them "
            "at that directory's path"
        )
        why = f"{mount.target} now belongs to this module only; if other projects share it, {how}"
        builder.ledger.ask(at, f"{mount.about}.{name}", why)
    return name


def _is_outside(analysis: Analysis, mount: ServiceMount) -> bool:
    """Return whether other projects can mount the source: an explicitly named volume or a sibling folder."""
    if analysis.project.runs:
        return False
    if volume := analysis.project.sections.get("volumes", {}).get(mount.spelling):
        return "name" in volume.map or volume.text_at("external", default="false") != "false"
    folder = analysis.project.folder.resolve()
    return (
        is_near(mount.value)
        and not is_project_folder(analysis.project, mount)
        and not Path(mount.same).is_relative_to(folder)
    )


def _overlapping(analysis: Analysis, mount: ServiceMount) -> str:
    """Return the path of an overlapping directory that has priority to stay in place, or "".

    The outer directory has priority because it contains the inner one, unless it is the project's folder.
    """
    others = [each for each in analysis.mounts.around(mount) if not is_project_folder(analysis.project, each)]
    if is_project_folder(analysis.project, mount):
        others += analysis.mounts.inside(mount)
    return next((each.same for each in others if each.source.kind == "directory" and each.source.path), "")


def _reaches_beyond(path: str) -> bool:
    """Return whether mounting the host `path` exposes a socket or the whole filesystem."""
    path = path.rstrip("/")
    return path in ("", "/run", "/var/run") or path.endswith((".sock", ".socket"))


def _ownership(builder: ModuleBuilder, part: str) -> dict[str, Json]:
    """Return a directory's `owner` and `mode`, or {} if the image or existing data determines them."""
    analysis = builder.analysis
    if analysis.project.runs or not (
        analysis.needs_owners or _owner_in_env(analysis, analysis.project.parts[part])
    ):
        return {}
    if _is_unnumbered(analysis, part):
        _ask_for_release(builder, part)
        return {}
    owner = _owner_of(analysis, part)
    return {"owner": owner or "0:0", "mode": "0750" if owner else "0755"}


def _owner_in_env(analysis: Analysis, value: ComposeValue) -> str | None:
    """Return the `uid:gid` set by variables such as PUID and PGID, or None."""
    variables = {name: user_id(analysis, name, each) for name, each in value.under("environment").items()}
    for uid, gid in USER_IDS:
        if variables.get(uid, "").isdecimal():
            group = variables.get(gid, "")
            return f"{variables[uid]}:{group if group.isdecimal() else variables[uid]}"
    return None


def _user_of(analysis: Analysis, part: str) -> str:
    """Return the user that writes a service's data, as a name or ID with an optional group."""
    value = analysis.project.parts[part]
    facts, seen = analysis.facts(value), analysis.seen(value)
    known = [
        _owner_in_env(analysis, value),
        user_in(value.text_at("user")),
        "" if facts is None else facts.owner or facts.user or "",
        "" if seen is None else seen.user,
    ]
    uid, colon, gid = next(filter(None, known), "root").partition(":")
    return f"{_NUMBERS.get(uid, uid)}{colon}{gid}"


def _owner_of(analysis: Analysis, part: str) -> str | None:
    """Return the `uid:gid` that owns a service's data, or None if it starts as root and sets that itself."""
    uid, _, gid = _user_of(analysis, part).partition(":")
    return None if uid in ("root", "0") else f"{uid}:{gid if gid.isdecimal() else uid}"


def _is_unnumbered(analysis: Analysis, part: str) -> bool:
    """Return whether the service's user is a name that only its image can resolve."""
    uid = _user_of(analysis, part).partition(":")[0]
    return uid != "root" and not uid.isdecimal()


def _ask_for_release(builder: ModuleBuilder, part: str) -> None:
    why = (
        f"nodes need gitmesh {V0_2} or later to look up this user's ID in the image; upgrade the nodes and "
        "set that release in mesh.yaml"
    )
    builder.ledger.ask(builder.analysis.project.parts[part].at, f"{part}.user", why, "gitmesh check")


def reader_of(builder: ModuleBuilder, part: str) -> str | None:
    """Return a service's `reads-as` value, or None if root or its `user` reads the secret files."""
    analysis = builder.analysis
    value = analysis.project.parts[part]
    if not _is_unnumbered(analysis, part) and (
        analysis.needs_owners or not _is_of_other_build(analysis, part)
    ):
        owner = _owner_of(analysis, part)
        # An unknown image may start as root and switch user before it reads the files.
        was_open = bool(value.under("secrets")) and not _had_closed(analysis, part)
        if owner or not was_open or analysis.facts(value) is not None or analysis.needs_owners:
            return owner
    elif analysis.needs_owners:
        _ask_for_release(builder, part)
    builder.ledger.take(value.at, f"{part}.user", "every user in the container can read its secret files")
    return ANYBODY


def _is_of_other_build(analysis: Analysis, part: str) -> bool:
    """Return whether the known user ID may not apply to this tag: Alpine's `www-data` is not 33."""
    value = analysis.project.parts[part]
    facts = analysis.facts(value)
    if _owner_in_env(analysis, value) or value.get("user") or facts is None or facts.owner is None:
        return False
    return re.search("alpine|cli", tag_of(image_of(value))) is not None


def _had_closed(analysis: Analysis, part: str) -> bool:
    """Return whether a mounted file is not world-readable. SSH and others reject keys that are."""
    secrets = analysis.project.sections.get("secrets", {})
    granted = (each.map["source"].text for each in analysis.project.parts[part].under("secrets").values())
    paths = [file.text for each in granted if each in secrets and (file := secrets[each].get("file"))]
    paths += [each.source.path for each in analysis.mounted(part)]
    return any(each.is_file() and not each.stat().st_mode & stat.S_IROTH for each in map(Path, paths))


# --- files -----------------------------------------------------------------------------------------------


def put_file(
    builder: ModuleBuilder, part: str, target: str, path: Path, at: ComposeLine, into: dict[str, Json]
) -> None:
    """Add the file at `path` to the container as a copy, a template with secrets, or a supplied secret."""
    about, text, files = f"{part}.volumes", text_of(path), into.setdefault("files", {})
    if text is None:
        why = (
            "is too large;" if path.stat().st_size > LARGEST else "is not UTF-8 text; convert it to UTF-8, or"
        )
        how = "move it into a folder, mount that folder instead, and import again"
        builder.ledger.leave(at, about, f"{path} {why} {how}")
        return
    if line := conflict_line(path.name, text.encode()):
        builder.ledger.leave(ComposeLine(str(path), line), about, OPEN_MERGE)
        return
    _ask_of_certificate(builder, at, about, target, text)
    if _PRIVATE.search(text) or _is_secret_file(builder.analysis.project.parts[part], target, text):
        key = f"secret file {path.resolve()}"
        if (name := builder.sources.get(key)) is not None:
            builder.ledger.take(
                at, about, f"{target} also uses the secret `{name}`", DraftedAs(reads=(name,), target=target)
            )
        else:
            asks = {"module": "secret", "source": "operator", "lines": "many"}
            name = builder.sources[key] = builder.require(path.name, asks)
            builder.secrets.names.add(name)
            builder.verbatim_texts.append(text)
            answer = ImportAnswer("hand", name)
            builder.ledger.ask_for(
                at, about, f"{path} contains a key or credentials; supply it as a secret", answer
            )
        files[target] = _as_readable(f"${{{name}:value}}", path)
        return
    whole = ComposeValue(text, at)
    hidden = builder.secrets.without_doubts(without_secrets(builder, whole, about, target, path.name), whole)
    hidden, original = rename_hosts(builder.analysis, hidden), hidden
    if hidden != original:
        builder.ledger.take(
            at,
            about,
            f"container aliases in {target} are replaced with the new container names",
            DraftedAs(target=target),
        )
    if references(hidden):
        files[target] = _as_readable(format_text(hidden), path)
        builder.ledger.take(
            at,
            about,
            f"{target}, a file whose secrets the node fills in{answers_in(format_text(hidden))}",
            DraftedAs(reads=requirements_read(format_text(hidden)), target=target),
        )
        return
    name = _file_name(builder, path, "".join(map(str, hidden)).encode())
    files[target] = {"from": name, **({"mode": "0555"} if path.stat().st_mode & 0o111 else {})}
    builder.ledger.take(
        at, about, f"copied into the module's directory as {name}", DraftedAs(target=target, copy=name)
    )


def _ask_of_certificate(builder: ModuleBuilder, at: ComposeLine, about: str, target: str, text: str) -> None:
    """Warn if `text` is a server certificate, because renewals will not update the copy."""
    try:
        first = x509.load_pem_x509_certificate(text.encode())
        is_authority = any(
            isinstance(e.value, x509.BasicConstraints) and e.value.ca for e in first.extensions
        )
    except (ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return
    # `openssl req -x509` marks a server certificate as a CA too; a mounted key shows that it is not one.
    keys = (each for each in builder.analysis.mounts if re.search(r"(?:\.key|key\.pem)$", each.target))
    if not is_authority or any(keys):
        why = f"{target} is a certificate copy that is never renewed and expires on"
        how = "require `{host: access, allow: read}` for the certificate and its key, and mount those instead"
        builder.ledger.ask(
            at, about, f"{why} {first.not_valid_after_utc:%Y-%m-%d}; to pick up renewals, {how}"
        )


def _as_readable(text: str, path: Path) -> Json:
    """Return a `files` entry for `text` with the read and execute permissions of `path`."""
    mode = path.stat().st_mode & 0o555
    return text if mode == 0o400 else {"text": text, "mode": f"{mode:04o}"}


def _is_secret_file(part: ComposeValue, target: str, text: str) -> bool:
    """Return whether a whole file is secret, judging by its path, its lines or the variable that names it."""
    file = PurePosixPath(target)
    text = text.removeprefix("\ufeff")
    lines = [each.strip() for each in text.splitlines() if each.strip() and not each.startswith("#")]
    if lines and all(map(_LOGIN.fullmatch, lines)):
        return True
    if file.stem.lstrip(".").lower() in LISTS["logins"] and file.suffix in _OF_SETTINGS and text[:2] != "#!":
        return True
    names = [name for name, each in part.under("environment").items() if each.text == target]
    bare = (re.sub(r"(?i)file|path", "", each) for each in (*names, file.name))
    return target.startswith(_ROOT) or (len(text.split()) == 1 and any(is_secret(each, "x") for each in bare))


def _file_name(builder: ModuleBuilder, path: Path, blob: bytes) -> str:
    """Add a file to the module's directory and return its unique name. Identical copies are shared."""
    stem = re.sub(r"[^A-Za-z0-9._-]+", "-", path.name).lstrip(".") or "file"
    name, number = stem, 2
    while builder.files.get(name, blob) != blob or name == "module.yaml":
        name, number = f"{number}-{stem}", number + 1
    builder.files[name] = blob
    return name


def _put_granted(
    builder: ModuleBuilder, part: str, section: str, target: str, grant: ComposeValue, into: dict[str, Json]
) -> None:
    """Add one entry of a service's `configs` or `secrets` to its container."""
    analysis = builder.analysis
    source = grant.text_at("source", default=target)
    entry = analysis.project.sections.get(section, {}).get(source)
    about = f"{part}.{section}"
    where = target if target.startswith("/") else f"{_ROOT if section == 'secrets' else '/'}{target}"
    if entry is None:
        builder.ledger.leave(grant.at, about, f"`{section}` does not define `{quotable(source)}`")
        return
    content, file = entry.get("content"), entry.get("file")
    if section == "secrets":
        mark = unset_mark(source)
        known = builder.secrets.by_value.get(mark)
        value = analysis.project.parts[part]
        named = (value.under("environment")[each].text for each in value.under(FILED))
        if known is None or mark not in named:
            secret = known or builder.secrets.add(source, mark, entry.at)
            into.setdefault("files", {})[where] = format_text(builder.secrets.read(secret))
        is_given = Path(file.text).exists() if file is not None else given_value(analysis.project, entry)
        builder.secrets.by_value[mark].in_file = bool(is_given)
        if file is not None and Path(file.text).is_file():
            _ask_of_certificate(builder, grant.at, about, where, text_of(Path(file.text)) or "")
        name = builder.secrets.by_value[mark].name
        builder.ledger.take(grant.at, about, f"the secret `{name}`", DraftedAs(reads=(name,), target=where))
        return
    if content is not None:
        hidden = without_secrets(builder, content, about, where, source)
        into.setdefault("files", {})[where] = format_text(rewrite_text(builder, hidden, content))
        builder.ledger.take(
            grant.at,
            about,
            f"a file defined in the module{answers_in(into['files'][where])}",
            DraftedAs(reads=requirements_read(into["files"][where]), target=where),
        )
    elif file is not None and Path(file.text).is_file():
        config = ServiceMount(
            part=part,
            key=section,
            value=grant,
            target=where,
            spelling=file.text,
            source=MountSource("file", file.text),
            read_only=True,
            same=os.path.realpath(file.text),
        )
        _put(builder, part, config, into)
        for each in analysis.mounts:
            is_inside = Path(file.text).resolve().is_relative_to(each.same)
            if is_inside and each.is_written and not is_project_folder(analysis.project, each):
                why = (
                    f"the module uses a copy of {where}; check whether `{each.part}` changes the original "
                    f"in {each.target}"
                )
                builder.ledger.ask(grant.at, about, why)
    else:
        builder.ledger.leave(grant.at, about, f"the content of `{to_module_name(source)}` is not available")
