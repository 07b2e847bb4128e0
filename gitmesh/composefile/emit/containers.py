"""Emit the container or job for one service."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.composefile.analyse.jobs import is_awaited
from gitmesh.composefile.analyse.public_services import PublicService, port_numbers
from gitmesh.composefile.analyse.unset_variables import drop_unset_settings
from gitmesh.composefile.common.ledger import DraftedAs, UnsupportedValueError
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.composefile.common.services import IMAGE_NAME, image_of
from gitmesh.composefile.common.value import ComposeValue, unset_variables
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.health import known_page, put_health
from gitmesh.composefile.emit.mounts import put_mounts, reader_of
from gitmesh.composefile.emit.ports import note_dropped_names, put_ports
from gitmesh.composefile.emit.service_keys import TAKES, is_usual, put_known_name
from gitmesh.composefile.emit.unknown_options import OF_PARTS, unknown_options
from gitmesh.composefile.emit.variables import (
    COPIED,
    command_becomes,
    own_paths,
    put_image_paths,
    put_variables,
)
from gitmesh.core.adopt.data_checks import names_data_outside
from gitmesh.core.model.mesh import Json

_OF_JOBS = (
    "image", "user", "reads-as", "entrypoint", "command", "env", "env-file", "image-paths", "when", "files",
    "mounts",
)  # fmt: skip
"""The container keys that jobs also support."""
_ORDER = (
    *_OF_JOBS, "hostname", "tmpfs", "publish", "health", "limits", "tty", "shm", "stop", "network", "pid",
    "capabilities", "privileged",
)  # fmt: skip
"""The order of a container's keys in module.yaml."""
ALREADY_DEFAULT = "already the default in a mesh"
_NO_JOBS = "a job can only inherit this setting from a container, using `like`"


def put_container(
    builder: ModuleBuilder, part: str, value: ComposeValue, public: PublicService | None, *, once: bool
) -> None:
    """Add a service's container to the module. `is_job` omits the settings that jobs do not support."""
    analysis = builder.analysis
    if not image_of(value):
        why = (
            "gitmesh does not build images; push the image to a registry and set `image`"
            if value.get("build")
            else "the service has no image"
        )
        builder.ledger.leave(value.at, part, why)
        return
    if not IMAGE_NAME.fullmatch(image_of(value)):
        why = "the image name is invalid; check it for curly quotes or spaces"
        builder.ledger.leave(value.map["image"].at, part, why)
        return
    into: dict[str, Json] = {"image": _image(builder, part, value)}
    for key, setting in value.map.items():
        if key in TAKES and setting.content is not None and key not in ("command", "entrypoint"):
            _take_setting(builder, part, key, setting, into, once=once)
    _put_user(builder, part, value, into)
    put_variables(builder, part, into)
    for key in ("entrypoint", "command"):
        if key in value.map and value.map[key].content is not None:
            _take(builder, part, key, value.map[key], into)
    put_mounts(builder, part, value, into, of_image=not (once or analysis.project.runs))
    note_dropped_names(builder, part, public)
    if not once:
        put_known_name(analysis, part, into)
        put_ports(builder, part, value, into, public)
        _put_health(builder, part, value, into, public)
    put_image_paths(into)
    if not analysis.project.runs:
        _ask_of_unmounted_data(builder, part, value, into)
    _put_reader(builder, part, into)
    drop_unset_settings(part, value, into, builder.ledger)
    builder.containers[analysis.names[part]] = {key: into[key] for key in sorted(into, key=_ORDER.index)}


def _ask_of_unmounted_data(
    builder: ModuleBuilder, part: str, value: ComposeValue, into: dict[str, Json]
) -> None:
    """Warn about unmounted data paths. Unlike Compose, a node recreates containers on restart."""
    for name, setting in value.under("environment").items():
        if name in into.get("env", ()) and names_data_outside(name, setting.text, own_paths(into)):
            how = "to keep the data, mount its directory in the Compose file and import again with --yes"
            why = f"data written to this path is lost at each start; {how}"
            builder.ledger.ask(setting.at, f"{part}.environment.{name}", why)


def _take(builder: ModuleBuilder, part: str, key: str, value: ComposeValue, into: dict[str, Json]) -> None:
    """Write `entrypoint` or `command` to the container, and record the outcome."""
    try:
        how = TAKES[key](builder, part, value, into)
        builder.ledger.take(value.at, f"{part}.{key}", how + command_becomes(value, into.get(key)))
    except UnsupportedValueError as why:
        builder.ledger.leave(value.at, f"{part}.{key}", str(why))


def _take_setting(
    builder: ModuleBuilder, part: str, key: str, value: ComposeValue, into: dict[str, Json], *, once: bool
) -> None:
    """Apply the handler for `key`. Record it as imported if it wrote something or matches the default."""
    about = f"{part}.{key}"
    written: dict[str, Json] = {}
    try:
        how = "" if is_usual(key, value) else TAKES[key](builder, part, value, written)
        unsupported = ""
    except UnsupportedValueError as why:
        how, unsupported = "", str(why)
    if written and (problem := schema_problem(written)):
        builder.ledger.leave(value.at, about, problem)
        return
    if unsupported:
        builder.ledger.leave(value.at, about, unsupported)
    else:
        if once and "tty" in written:
            builder.ledger.take(value.at, about, "not needed: jobs are not interactive")
            return
        if once and written.keys() - _OF_JOBS:
            builder.ledger.leave(value.at, about, _NO_JOBS)
            return
        if written:
            builder.ledger.take(value.at, about, how, DraftedAs(keys=tuple(_key_paths(written))))
        elif not any(unknown_options(OF_PARTS, key, value)):
            builder.ledger.take(value.at, about, ALREADY_DEFAULT)
    for name, each in written.items():
        into[name] = {**into.get(name, {}), **each} if isinstance(each, dict) else each


def _key_paths(settings: dict[str, Json]) -> Iterable[tuple[str, ...]]:
    for key, value in settings.items():
        yield from ((key, inner) for inner in value) if isinstance(value, dict) else [(key,)]


def _image(builder: ModuleBuilder, part: str, value: ComposeValue) -> str:
    """Return the service's image with its digest if that is known, and record the outcome."""
    image, name = value.map["image"], image_of(value)
    for variable, _ in unset_variables(image):
        question = f"`{variable}` is not set, so the image is {name}"
        builder.ledger.ask(image.at, f"{part}.image", question)
    if "@" in name:
        builder.ledger.take(image.at, f"{part}.image", "`image`")
        return name
    seen = builder.analysis.images.get(name)
    if seen is not None:
        builder.ledger.take(image.at, f"{part}.image", f"{name}, pinned to its current digest")
        return f"{name}@{seen.digest}"
    why = builder.analysis.image_errors.get(name, "the registry was not queried")
    how = (
        "once the registry is available, import again with --yes to also read the image's user and ports, "
        "or pin only the digest"
    )
    builder.ledger.ask(
        image.at, f"{part}.image", f"the image digest is unknown: {why}; {how}", "gitmesh image pin"
    )
    return name


def _put_user(builder: ModuleBuilder, part: str, value: ComposeValue, into: dict[str, Json]) -> None:
    """Default the container's `user` to that of its image."""
    facts, seen = builder.analysis.facts(value), builder.analysis.seen(value)
    if "user" in into:
        return
    if facts is not None and facts.user is not None:
        into["user"] = facts.user
    elif seen is not None and seen.user not in ("", "0", "root", "0:0"):
        into["user"] = seen.user
        builder.ledger.take(value.at, f"{part}.user", COPIED)


def _put_reader(builder: ModuleBuilder, part: str, into: dict[str, Json]) -> None:
    """Set `reads-as` if a named user must read secret files, which are owned by a numeric ID."""
    sections = (into, *into.get("when", {}).values())
    secret = any(isinstance(each, dict) for settings in sections for each in settings.get("env", {}).values())
    in_file = any(isinstance(each, str) or "text" in each for each in into.get("files", {}).values())
    name = str(into.get("user", "root")).partition(":")[0]
    # A database's entrypoint reads its secret files as root; WordPress reads them after switching user.
    is_server = builder.analysis.contract(builder.analysis.project.parts[part]) is not None
    is_needed = in_file or (secret and (name != "root" or not is_server))
    if is_needed and not name.isdecimal() and (owner := reader_of(builder, part)) is not None:
        into["reads-as"] = owner


def _put_health(
    builder: ModuleBuilder,
    part: str,
    value: ComposeValue,
    into: dict[str, Json],
    public: PublicService | None,
) -> None:
    """Import the Compose health check, or else give a public service a check on its routed port."""
    check = value.get("healthcheck")
    if check is not None and check.map:
        try:
            how = put_health(builder, part, check, into)
            builder.ledger.take(check.at, f"{part}.healthcheck", how, DraftedAs(keys=(("health",),)))
            return
        except UnsupportedValueError as why:
            builder.ledger.leave(check.at, f"{part}.healthcheck", str(why))
    if public is not None:
        port, path = into["publish"][0], known_page(builder.analysis, value, public.port)
        into["health"] = {"http": {"port": port, "path": path}} if path else {"tcp": port}
        into["health"]["within"] = "5m"


def convert_to_job(builder: ModuleBuilder, part: str) -> None:
    """Turn a service's container into a job that runs before the containers start."""
    analysis = builder.analysis
    value, container = analysis.project.parts[part], builder.containers.pop(analysis.names[part], None)
    if container is None:
        return
    builder.jobs[analysis.names[part]] = {"at": "init"} | {
        key: container[key] for key in _OF_JOBS if key in container
    }
    builder.ledger.take(value.at, part, "a job that runs before every start of the containers")
    if not is_awaited(analysis, part):
        why = "this job runs at each start, including after a reboot, and no container starts while it fails"
        how = (
            "if it must run only once (to seed data or create a first user), remove it from `jobs` after "
            "it has run"
        )
        builder.ledger.ask(
            value.at, f"{part}.restart", f"{why}; {how}, or now if it has already run on your data"
        )
    if "tmpfs" in container:
        builder.ledger.leave(value.at, f"{part}.tmpfs", _NO_JOBS)
    for key in sorted(value.map.keys() & {"ports", "healthcheck"}):
        where = f" on {port_numbers(value)}" if key == "ports" and port_numbers(value) else ""
        builder.ledger.take(
            value.map[key].at, f"{part}.{key}", f"not needed: a job exits and accepts no connections{where}"
        )
