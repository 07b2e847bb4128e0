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
from gitmesh.composefile.common.image_defaults import declared_volumes
from gitmesh.composefile.common.ledger import DraftedAs, ImportAnswer, UnsupportedValueError
from gitmesh.composefile.common.previous_import import was_directory
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.services import image_of, is_store
from gitmesh.composefile.common.texts import format_text, references_suffix, requirements_read
from gitmesh.composefile.common.value import UNSET, ComposeLine, ComposeValue, blank_unset, unset_mark
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.file_secrets import replace_file_secrets
from gitmesh.composefile.emit.rewrite import rename_hosts, rewrite_text
from gitmesh.composefile.emit.service_keys import convert_size, user_with_defaults
from gitmesh.composefile.emit.variables import USER_IDS, mounted_paths, with_default_id
from gitmesh.composefile.read.load import secret_env_value
from gitmesh.composefile.read.long_forms import was_relative
from gitmesh.composefile.read.mount_index import ServiceMount, is_project_folder
from gitmesh.composefile.read.mount_kinds import MAX_COPY_BYTES, MountSource, read_small_text
from gitmesh.composefile.read.yaml import OPEN_MERGE
from gitmesh.composefile.secrets.file_variables import FILE_VARIABLES_KEY
from gitmesh.core.model.database_images import database_from_image
from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.mesh import ANYBODY, Json
from gitmesh.core.model.paths import innermost_folder, is_at_or_below
from gitmesh.core.model.reference import references
from gitmesh.core.model.system_folders import unsafe_place_problem
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import is_cache, is_secret, to_module_name
from gitmesh.images import unmounted_paths
from gitmesh.repo.yaml.git_artifacts import conflict_line

_PRIVATE_KEY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY")
_LOGIN = re.compile(r"[A-Za-z_][\w.@-]*:(?![0-9]+$)[^\s:/]{3,}")
_SECRETS_DIR = "/run/secrets/"
_CONFIG_SUFFIXES = ("", ".txt", ".yaml", ".yml", ".json", ".toml", ".ini", ".env")


def put_mounts(
    builder: ModuleBuilder,
    service: str,
    value: ComposeValue,
    container: dict[str, Json],
    *,
    with_image_paths: bool,
) -> None:
    """Add a service's mounts to its container, and its image's data paths if `with_image_paths`."""
    for mount in builder.analysis.mounted(service):
        _put_mount(builder, service, mount, container)
        _note_nested_mount(builder, mount)
    for section in ("configs", "secrets"):
        for target, grant in value.under(section).items():
            _put_config_or_secret(builder, service, section, target=target, grant=grant, container=container)
    if with_image_paths:
        for mount in _image_mounts(builder, service, value, container):
            _put_mount(builder, service, mount, container)
    files, mounts = container.get("files", {}), container.get("mounts", {})
    for target in [each for each in files if any(is_at_or_below(each, side) for side in mounts)]:
        del files[target]
        message = f"{target} is inside a persistent directory; copy the file into that directory"
        builder.ledger.left_out(value.at, f"{service}.volumes", message)
    if not container.get("files", True):
        del container["files"]


def _note_nested_mount(builder: ModuleBuilder, mount: ServiceMount) -> None:
    """Warn that nested host folders stop sharing files once they are separate requirements."""
    analysis = builder.analysis
    if analysis.project.is_running or mount.source.kind not in ("directory", "access"):
        return
    for outer in (
        each for each in analysis.mounts.around(mount) if not is_project_folder(analysis.project, each)
    ):
        is_apart = "directory" in (outer.source.kind, mount.source.kind) and not outer.covers(mount)
        if is_apart and (outer.is_written or mount.is_written):
            message = (
                f"{mount.target} is inside the directory that `{outer.service}` mounts at {outer.target}"
            )
            why = "the two mounts only share files if both keep their current host paths"
            builder.ledger.ask(mount.value.at, mount.about, f"{message}: {why}")


def _image_mounts(
    builder: ModuleBuilder, service: str, value: ComposeValue, container: dict[str, Json]
) -> Iterator[ServiceMount]:
    """Yield mounts for the image's data paths that the Compose file does not mount.

    Compose keeps that data in the container or in anonymous volumes, but a node recreates containers.
    """
    content = (
        () if "entrypoint" in value.map and not is_store(value) else _data_paths(builder.analysis, value)
    )
    volumes = _image_volumes(builder.analysis, value)
    for target in dict.fromkeys((*content, *volumes)):
        mounted = mounted_paths(container)
        if target in volumes:
            # An engine creates the anonymous volume even inside another mount.
            mounted = [path for path in mounted if is_at_or_below(path, target)]
        if target.startswith("/") and unmounted_paths([target], mounted):
            is_disposable = target not in content and is_cache(PurePosixPath(target).name)
            source = MountSource("volume" if is_disposable else "directory")
            yield ServiceMount(
                service=service,
                key="image",
                value=value.map["image"],
                target=target,
                spelling="",
                source=source,
                source_id=f"{service}:{target}",
            )
        elif target in volumes and target not in mounted and not is_cache(*target.split("/")):
            # Mounting only a subfolder may be deliberate, or the user may not know that Compose kept the
            # rest.
            kept = f"Compose kept all of {target}, but a node keeps only {', '.join(sorted(mounted))}"
            how = f"if the rest has data that you need, mount a named volume at {target} and import again"
            builder.ledger.ask(value.map["image"].at, f"{service}.image", f"{kept}: {how}")


def _image_volumes(analysis: Analysis, value: ComposeValue) -> list[str]:
    """Return the volume paths that a service's image declares. For databases, no registry is needed."""
    facts, image = analysis.facts(value), image_of(value)
    known = facts.content_of(image) if facts is not None and database_from_image(image) else ()
    return sorted({*known, *declared_volumes(analysis.image_config(value))})


def _data_paths(analysis: Analysis, value: ComposeValue) -> tuple[str, ...]:
    """Return the paths whose data a service must not lose. `PGDATA` overrides them in any image."""
    facts, image_env = analysis.facts(value), analysis.image_env(value)
    known = () if facts is None else facts.content_of(image_of(value))
    pgdata = value.get("environment", "PGDATA") if "PGDATA" in image_env or is_store(value) else None
    folder = (image_env.get("PGDATA", "") if pgdata is None else pgdata.text).rstrip("/")
    if not folder or UNSET in folder:
        return known
    return (innermost_folder(folder, (*known, *_image_volumes(analysis, value))) or folder,)


def _put_mount(builder: ModuleBuilder, service: str, mount: ServiceMount, container: dict[str, Json]) -> None:
    """Add one mount to the container as a requirement, copied files or a tmpfs."""
    analysis = builder.analysis
    content = _data_paths(analysis, analysis.project.services[service]) if mount.key != "image" else ()
    is_written = mount.source.kind == "volume" or (mount.source.kind == "folder" and not mount.read_only)
    is_content = is_written and mount.target in content
    was_kept = was_directory(analysis.before, analysis.names[service], mount.target)
    if is_content or (was_kept and mount.source.kind in ("folder", "volume", "access")):
        # It looks like configuration, a cache or a personal folder, but holds application data.
        mount = replace(mount, source=MountSource("directory", mount.source.path))
    ledger, at, path = builder.ledger, mount.value.at, Path(mount.source.path)
    if mount.source.kind in ("file", "folder") and _is_inside_mount(analysis, service, mount.target):
        message = f"{mount.target} is inside another mount, so it is not copied or rewritten"
        ledger.ask(at, mount.about, f"{message}; check that {path.resolve()} exists on the node")
        mount = replace(mount, source=MountSource("access", str(path.resolve())))
    is_copied = mount.source.kind == "folder" or (
        mount.source.kind == "file" and read_small_text(path) is not None
    )
    if is_copied and not mount.read_only:
        message = (
            f"{mount.target} becomes read-only; if the application writes there, mount a directory instead"
        )
        ledger.ask(at, mount.about, message)
    match mount.source.kind:
        case "clock":
            ledger.imported(at, mount.about, "`TZ` is set to the mesh's time zone")
            container.setdefault("env", {}).setdefault("TZ", "${mesh:timezone}")
            builder.requires.setdefault("mesh", {"mesh": "facts"})
        case "file":
            put_file(builder, service, mount.target, path=path, at=at, container=container)
        case "folder":
            for each in sorted(each for each in path.rglob("*") if each.is_file()):
                inside = PurePosixPath(mount.target) / each.relative_to(path).as_posix()
                put_file(builder, service, str(inside), path=each, at=at, container=container)
        case "missing":
            ledger.left_out(
                at, mount.about, f"{path} does not exist; create the file or directory and import again"
            )
        case "log":
            ledger.left_out(
                at, mount.about, f"{path.name} is a log file; to keep it, mount a directory for it"
            )
        case "tmpfs":
            _put_tmpfs(builder, mount, container)
        case "directory" | "volume" | "access" | "device":
            name = _require_source(builder, service, mount)
            container.setdefault("mounts", {})[mount.target] = (
                {"from": name, "read-only": True} if mount.read_only else name
            )
            ledger.imported(
                at,
                mount.about,
                f"`{name}`, {_KINDS[mount.source.kind]}",
                DraftedAs(reads=(name,), target=mount.target),
            )
            is_unmanaged = mount.source.kind == "access" and not mount.read_only
            if is_unmanaged and not is_cache(*mount.target.split("/")):
                how = (
                    f"if it is a directory that only this application uses, change `{name}` to "
                    "`{host: directory}`, which stays at the same path and gets backups"
                )
                ledger.ask(at, mount.about, f"{mount.target} becomes a host path without backups; {how}")
        case _:
            ledger.left_out(at, mount.about, f"modules do not support mounts of type {mount.source.kind}")


def _is_inside_mount(analysis: Analysis, service: str, target: str) -> bool:
    """Return whether `target` is inside another mount, where a module cannot place a file."""
    mounts = (each for each in analysis.mounted(service) if each.source.kind in _KINDS)
    return any(each.target != target and is_at_or_below(target, each.target) for each in mounts)


def _put_tmpfs(builder: ModuleBuilder, mount: ServiceMount, container: dict[str, Json]) -> None:
    sizes = container.setdefault("tmpfs", {})
    sizes[mount.target] = "256m"
    try:
        sizes[mount.target] = convert_size(mount.value.text_at("tmpfs", "size", default=sizes[mount.target]))
    except UnsupportedValueError as why:
        builder.ledger.left_out(mount.value.at, mount.about, f"`tmpfs.size`: {why}")
    builder.ledger.imported(mount.value.at, mount.about, f"`tmpfs` of size {sizes[mount.target]}")


_KNOWN_UIDS = {"node": "1000", "nobody": "65534", "nonroot": "65532"}
"""Users that have the same ID in all images."""
_KINDS = {
    "directory": "a persistent directory",
    "volume": "a disposable volume",
    "access": "a host path that gitmesh does not manage",
    "device": "a device",
}


def _require_source(builder: ModuleBuilder, service: str, mount: ServiceMount) -> str:
    """Return the requirement name for a mount's source, creating the requirement on first use."""
    analysis = builder.analysis
    key = mount.source_id
    if key in builder.sources:
        if "allow" in builder.requires[builder.sources[key]] and not mount.read_only:
            builder.requires[builder.sources[key]]["allow"] = "write"
        return builder.sources[key]
    source, at, inside = mount.source, mount.value.at, PurePosixPath(mount.target).name
    asks: dict[str, Json] = {"host": source.kind}
    if source.kind == "directory":
        writers = (each.service for each in analysis.mounts.by_source.get(key, ()) if each.is_written)
        asks |= _ownership(builder, next(writers, service))
    elif source.kind == "access":
        asks["allow"] = "read" if mount.read_only else "write"
    # Every engine-created volume is in a folder named `_data`.
    outside = "" if analysis.project.is_running else PurePosixPath(blank_unset(mount.spelling)).name
    fallback = (
        f"{service}-{'data' if inside in ('', service) else inside}" if source.kind == "directory" else ""
    )
    name = builder.sources[key] = builder.require(outside or inside, asks, fallback)
    if source.kind == "directory" and mount.spelling:
        # The project's folder may have moved by the next import.
        project_folder = analysis.project.folder.resolve()
        text = os.path.relpath(key, project_folder) if key.startswith("/") else f"volume {key}"
        builder.folders[name] = sha256(text.encode(errors="replace")).hexdigest()[:16]
    becomes = ", with owner {owner} and mode {mode}".format_map(asks) if "mode" in asks else ""
    if source.kind in ("access", "device"):
        if source.path:
            builder.place[name] = source.path
        else:
            builder.ledger.ask_for(
                at, mount.about, f"the host path of `{name}` is unknown", ImportAnswer("place", name)
            )
        if source.kind == "device" or _needs_grant(source.path):
            text = "this mount gives access beyond the container, so it needs an explicit grant"
            builder.ledger.ask_for(at, mount.about, text, ImportAnswer("grant", f"{source.kind}:{name}"))
    elif source.path:
        where = Path(source.path).resolve()
        text = f"the data in {where} is not moved automatically; copy it to the new directory"
        if other := _overlapping_directory(analysis, mount):
            how = f"change `{name}` to `{{host: access, allow: write}}` and place it at the old path"
            builder.ledger.ask(
                at, mount.about, f"{text}, or {how}, because a managed directory cannot overlap {other}"
            )
        elif problem := unsafe_place_problem(str(where)):
            text += f", which cannot be at the old path: {problem}"
            builder.ledger.ask_for(at, mount.about, text, ImportAnswer("place", name))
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
    if source.kind in ("directory", "volume") and _may_be_shared(analysis, mount):
        access = f"`{{host: access, allow: {'read' if mount.read_only else 'write'}}}`"
        how = (
            f"keep the directory in one module, change `{name}` to {access} in the others, and place them "
            "at that directory's path"
        )
        why = f"{mount.target} now belongs to this module only; if other projects share it, {how}"
        builder.ledger.ask(at, f"{mount.about}.{name}", why)
    return name


def _may_be_shared(analysis: Analysis, mount: ServiceMount) -> bool:
    """Return whether other projects can mount the source: an explicitly named volume or a sibling folder."""
    if analysis.project.is_running:
        return False
    if volume := analysis.project.sections.get("volumes", {}).get(mount.spelling):
        return "name" in volume.map or volume.text_at("external", default="false") != "false"
    folder = analysis.project.folder.resolve()
    return (
        was_relative(mount.value)
        and not is_project_folder(analysis.project, mount)
        and not Path(mount.source_id).is_relative_to(folder)
    )


def _overlapping_directory(analysis: Analysis, mount: ServiceMount) -> str:
    """Return the path of an overlapping directory that has priority to stay in place, or "".

    The outer directory has priority because it contains the inner one, unless it is the project's folder.
    """
    others = [each for each in analysis.mounts.around(mount) if not is_project_folder(analysis.project, each)]
    if is_project_folder(analysis.project, mount):
        others += analysis.mounts.inside(mount)
    return next(
        (each.source_id for each in others if each.source.kind == "directory" and each.source.path), ""
    )


def _needs_grant(path: str) -> bool:
    """Return whether mounting the host `path` exposes a socket or the whole filesystem."""
    path = path.rstrip("/")
    return path in ("", "/run", "/var/run") or path.endswith((".sock", ".socket"))


def _ownership(builder: ModuleBuilder, service: str) -> dict[str, Json]:
    """Return a directory's `owner` and `mode`, or {} if the image or existing data determines them."""
    analysis = builder.analysis
    if analysis.project.is_running or not _owner_in_env(analysis, analysis.project.services[service]):
        return {}
    owner = _owner_of(analysis, service)
    return {"owner": owner or "0:0", "mode": "0750" if owner else "0755"}


def _owner_in_env(analysis: Analysis, value: ComposeValue) -> str | None:
    """Return the `uid:gid` set by variables such as PUID and PGID, or None."""
    variables = {
        name: with_default_id(analysis, name, each) for name, each in value.under("environment").items()
    }
    for uid, gid in USER_IDS:
        if variables.get(uid, "").isdecimal():
            group = variables.get(gid, "")
            return f"{variables[uid]}:{group if group.isdecimal() else variables[uid]}"
    return None


def _user_of(analysis: Analysis, service: str) -> str:
    """Return the user that writes a service's data, as a name or ID with an optional group."""
    value = analysis.project.services[service]
    facts, seen = analysis.facts(value), analysis.remote_image(value)
    known = [
        _owner_in_env(analysis, value),
        user_with_defaults(value.text_at("user")),
        "" if facts is None else facts.owner or facts.user or "",
        "" if seen is None else seen.user,
    ]
    uid, colon, gid = next(filter(None, known), "root").partition(":")
    return f"{_KNOWN_UIDS.get(uid, uid)}{colon}{gid}"


def _owner_of(analysis: Analysis, service: str) -> str | None:
    """Return the `uid:gid` that owns a service's data, or None if it starts as root and sets that itself."""
    uid, _, gid = _user_of(analysis, service).partition(":")
    return None if uid in ("root", "0") else f"{uid}:{gid if gid.isdecimal() else uid}"


def _has_unknown_uid(analysis: Analysis, service: str) -> bool:
    """Return whether the service's user is a name that only its image can resolve."""
    uid = _user_of(analysis, service).partition(":")[0]
    return uid != "root" and not uid.isdecimal()


def secret_reader(builder: ModuleBuilder, service: str) -> str | None:
    """Return a service's `reads-as` value, or None if root or its `user` reads the secret files."""
    analysis = builder.analysis
    value = analysis.project.services[service]
    if not _has_unknown_uid(analysis, service) and not _is_image_variant(analysis, service):
        owner = _owner_of(analysis, service)
        # An unknown image may start as root and switch user before it reads the files.
        was_open = bool(value.under("secrets")) and not _has_private_file(analysis, service)
        if owner or not was_open or analysis.facts(value) is not None:
            return owner
    builder.ledger.imported(
        value.at, f"{service}.user", "every user in the container can read its secret files"
    )
    return ANYBODY


def _is_image_variant(analysis: Analysis, service: str) -> bool:
    """Return whether the known user ID may not apply to this tag: Alpine's `www-data` is not 33."""
    value = analysis.project.services[service]
    facts = analysis.facts(value)
    if _owner_in_env(analysis, value) or value.get("user") or facts is None or facts.owner is None:
        return False
    return re.search("alpine|cli", tag_of(image_of(value))) is not None


def _has_private_file(analysis: Analysis, service: str) -> bool:
    """Return whether a mounted file is not world-readable. SSH and others reject keys that are."""
    secrets = analysis.project.sections.get("secrets", {})
    granted = (
        each.map["source"].text for each in analysis.project.services[service].under("secrets").values()
    )
    paths = [file.text for each in granted if each in secrets and (file := secrets[each].get("file"))]
    paths += [each.source.path for each in analysis.mounted(service)]
    return any(each.is_file() and not each.stat().st_mode & stat.S_IROTH for each in map(Path, paths))


# --- files -----------------------------------------------------------------------------------------------


def put_file(
    builder: ModuleBuilder,
    service: str,
    target: str,
    *,
    path: Path,
    at: ComposeLine,
    container: dict[str, Json],
) -> None:
    """Add the file at `path` to the container as a copy, a template with secrets, or a supplied secret."""
    about, text, files = f"{service}.volumes", read_small_text(path), container.setdefault("files", {})
    if text is None:
        why = (
            "is too large;"
            if path.stat().st_size > MAX_COPY_BYTES
            else "is not UTF-8 text; convert it to UTF-8, or"
        )
        how = "move it into a folder, mount that folder instead, and import again"
        builder.ledger.left_out(at, about, f"{path} {why} {how}")
        return
    if line := conflict_line(path.name, text.encode()):
        builder.ledger.left_out(ComposeLine(str(path), line), about, OPEN_MERGE)
        return
    _note_certificate_copy(builder, at, about, target, text)
    if _PRIVATE_KEY.search(text) or _is_secret_file(builder.analysis.project.services[service], target, text):
        key = f"secret file {path.resolve()}"
        if (name := builder.sources.get(key)) is not None:
            builder.ledger.imported(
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
        files[target] = _secret_file_entry(f"${{{name}:value}}", path)
        return
    whole = ComposeValue(text, at)
    hidden = builder.secrets.replace_suspects(
        replace_file_secrets(builder, whole, about, target, path.name), whole
    )
    hidden, original = rename_hosts(builder.analysis, hidden), hidden
    if hidden != original:
        builder.ledger.imported(
            at,
            about,
            f"container aliases in {target} are replaced with the new container names",
            DraftedAs(target=target),
        )
    if references(hidden):
        files[target] = _secret_file_entry(format_text(hidden), path)
        builder.ledger.imported(
            at,
            about,
            f"{target}, a file whose secrets the node fills in{references_suffix(format_text(hidden))}",
            DraftedAs(reads=requirements_read(format_text(hidden)), target=target),
        )
        return
    name = _copy_into_module(builder, path, "".join(map(str, hidden)).encode())
    files[target] = {"from": name, **({"mode": "0555"} if path.stat().st_mode & 0o111 else {})}
    builder.ledger.imported(
        at, about, f"copied into the module's directory as {name}", DraftedAs(target=target, copy=name)
    )


def _note_certificate_copy(
    builder: ModuleBuilder, at: ComposeLine, about: str, target: str, text: str
) -> None:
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


def _secret_file_entry(text: str, path: Path) -> Json:
    """Return a `files` entry for `text` with the read and execute permissions of `path`."""
    mode = path.stat().st_mode & 0o555
    return text if mode == 0o400 else {"text": text, "mode": f"{mode:04o}"}


def _is_secret_file(service: ComposeValue, target: str, text: str) -> bool:
    """Return whether a whole file is secret, judging by its path, its lines or the variable that names it."""
    file = PurePosixPath(target)
    text = text.removeprefix("\ufeff")
    lines = [each.strip() for each in text.splitlines() if each.strip() and not each.startswith("#")]
    if lines and all(map(_LOGIN.fullmatch, lines)):
        return True
    if (
        file.stem.lstrip(".").lower() in WORD_LISTS["logins"]
        and file.suffix in _CONFIG_SUFFIXES
        and text[:2] != "#!"
    ):
        return True
    names = [name for name, each in service.under("environment").items() if each.text == target]
    bare = (re.sub(r"(?i)file|path", "", each) for each in (*names, file.name))
    return target.startswith(_SECRETS_DIR) or (
        len(text.split()) == 1 and any(is_secret(each, "x") for each in bare)
    )


def _copy_into_module(builder: ModuleBuilder, path: Path, blob: bytes) -> str:
    """Add a file to the module's directory and return its unique name. Identical copies are shared."""
    stem = re.sub(r"[^A-Za-z0-9._-]+", "-", path.name).lstrip(".") or "file"
    name, number = stem, 2
    while builder.files.get(name, blob) != blob or name == "module.yaml":
        name, number = f"{number}-{stem}", number + 1
    builder.files[name] = blob
    return name


def _put_config_or_secret(
    builder: ModuleBuilder,
    service: str,
    section: str,
    *,
    target: str,
    grant: ComposeValue,
    container: dict[str, Json],
) -> None:
    analysis = builder.analysis
    source = grant.text_at("source", default=target)
    entry = analysis.project.sections.get(section, {}).get(source)
    about = f"{service}.{section}"
    where = target if target.startswith("/") else f"{_SECRETS_DIR if section == 'secrets' else '/'}{target}"
    if entry is None:
        builder.ledger.left_out(grant.at, about, f"`{section}` does not define `{redact_key(source)}`")
        return
    content, file = entry.get("content"), entry.get("file")
    if section == "secrets":
        mark = unset_mark(source)
        known = builder.secrets.by_value.get(mark)
        value = analysis.project.services[service]
        named = (value.under("environment")[each].text for each in value.under(FILE_VARIABLES_KEY))
        if known is None or mark not in named:
            secret = known or builder.secrets.add(source, mark, entry.at)
            container.setdefault("files", {})[where] = format_text(builder.secrets.reference(secret))
        is_given = Path(file.text).exists() if file is not None else secret_env_value(analysis.project, entry)
        builder.secrets.by_value[mark].in_file = bool(is_given)
        if file is not None and Path(file.text).is_file():
            _note_certificate_copy(builder, grant.at, about, where, read_small_text(Path(file.text)) or "")
        name = builder.secrets.by_value[mark].name
        builder.ledger.imported(
            grant.at, about, f"the secret `{name}`", DraftedAs(reads=(name,), target=where)
        )
        return
    if content is not None:
        hidden = replace_file_secrets(builder, content, about, where, source)
        container.setdefault("files", {})[where] = format_text(rewrite_text(builder, hidden, content))
        builder.ledger.imported(
            grant.at,
            about,
            f"a file defined in the module{references_suffix(container['files'][where])}",
            DraftedAs(reads=requirements_read(container["files"][where]), target=where),
        )
    elif file is not None and Path(file.text).is_file():
        config = ServiceMount(
            service=service,
            key=section,
            value=grant,
            target=where,
            spelling=file.text,
            source=MountSource("file", file.text),
            read_only=True,
            source_id=os.path.realpath(file.text),
        )
        _put_mount(builder, service, config, container)
        for each in analysis.mounts:
            is_inside = Path(file.text).resolve().is_relative_to(each.source_id)
            if is_inside and each.is_written and not is_project_folder(analysis.project, each):
                why = (
                    f"the module uses a copy of {where}; check whether `{each.service}` changes the original "
                    f"in {each.target}"
                )
                builder.ledger.ask(grant.at, about, why)
    else:
        builder.ledger.left_out(
            grant.at, about, f"the content of `{to_module_name(source)}` is not available"
        )
