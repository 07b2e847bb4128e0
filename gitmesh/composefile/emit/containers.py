"""Emit the container or job for one service."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.composefile.analyse.jobs import is_awaited
from gitmesh.composefile.analyse.public_services import PublicService, format_ports
from gitmesh.composefile.analyse.unset_variables import drop_unset_settings
from gitmesh.composefile.common.image_defaults import default_user
from gitmesh.composefile.common.ledger import DraftedAs, UnsupportedValueError
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.composefile.common.services import IMAGE_NAME, image_of
from gitmesh.composefile.common.value import ComposeValue, unset_variables
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.health import known_health_path, put_health
from gitmesh.composefile.emit.mounts import put_mounts, secret_reader
from gitmesh.composefile.emit.ports import note_dropped_names, put_ports
from gitmesh.composefile.emit.service_keys import KEY_HANDLERS, is_default, put_previous_hostname
from gitmesh.composefile.emit.unknown_options import SERVICE_OPTIONS, unknown_options
from gitmesh.composefile.emit.update_order import asks_to_start_first
from gitmesh.composefile.emit.variables import (
    COPIED_FROM_IMAGE,
    mounted_paths,
    put_image_paths,
    put_variables,
    rewritten_command_suffix,
)
from gitmesh.core.adopt.data_checks import names_data_outside
from gitmesh.core.model.mesh import Json

_JOB_KEYS = (
    "image", "user", "reads-as", "entrypoint", "command", "env", "env-file", "image-paths", "when", "files",
    "mounts", "workdir",
)  # fmt: skip
"""The container keys that jobs also support."""
_KEY_ORDER = (
    *_JOB_KEYS, "hostname", "tmpfs", "publish", "health", "limits", "tty", "shm", "stop", "network", "pid",
    "groups", "capabilities", "privileged",
)  # fmt: skip
"""The order of a container's keys in module.yaml."""
ALREADY_DEFAULT = "already the default in a mesh"
_UNSUPPORTED_IN_JOBS = "a job can only inherit this setting from a container, using `like`"


def put_container(
    builder: ModuleBuilder, service: str, value: ComposeValue, public: PublicService | None, *, is_job: bool
) -> None:
    """Add a service's container, or report its unusable image. `is_job` omits settings that jobs lack."""
    analysis = builder.analysis
    if not image_of(value):
        why = (
            "the import builds no images; push the image to a registry and set `image`"
            if value.get("build")
            else "the service has no image"
        )
        builder.ledger.left_out(value.at, service, why)
        return
    if not IMAGE_NAME.fullmatch(image_of(value)):
        why = "the image name is invalid; check it for curly quotes or spaces"
        builder.ledger.left_out(value.map["image"].at, service, why)
        return
    container: dict[str, Json] = {"image": _pinned_image(builder, service, value)}
    for key, setting in value.map.items():
        if key in KEY_HANDLERS and setting.content is not None and key not in ("command", "entrypoint"):
            _import_setting(builder, service, key, setting, container, is_job=is_job)
    _put_user(builder, service, value, container)
    put_variables(builder, service, container)
    for key in ("entrypoint", "command"):
        if key in value.map and value.map[key].content is not None:
            _import_command(builder, service, key, value.map[key], container)
    put_mounts(
        builder, service, value, container, with_image_paths=not (is_job or analysis.project.is_running)
    )
    note_dropped_names(builder, service, public)
    if not is_job:
        put_previous_hostname(analysis, service, container)
        put_ports(builder, service, value, container, public)
        _put_health_or_default(builder, service, value, container, public)
    put_image_paths(container)
    if not analysis.project.is_running:
        _note_unmounted_data(builder, service, value, container)
    _put_reads_as(builder, service, container)
    drop_unset_settings(service, value, container, builder.ledger)
    builder.containers[analysis.names[service]] = {
        key: container[key] for key in sorted(container, key=_KEY_ORDER.index)
    }


def _note_unmounted_data(
    builder: ModuleBuilder, service: str, value: ComposeValue, container: dict[str, Json]
) -> None:
    """Warn about unmounted data paths. Unlike Compose, a node recreates containers on restart."""
    for name, setting in value.under("environment").items():
        if name in container.get("env", ()) and names_data_outside(
            name, setting.text, mounted_paths(container)
        ):
            how = "to keep the data, mount its directory in the Compose file and import again with --yes"
            why = f"data written to this path is lost at each start; {how}"
            builder.ledger.ask(setting.at, f"{service}.environment.{name}", why)


def _import_command(
    builder: ModuleBuilder, service: str, key: str, value: ComposeValue, container: dict[str, Json]
) -> None:
    """Write `entrypoint` or `command` to the container, and record the outcome."""
    try:
        how = KEY_HANDLERS[key](builder, service, value, container)
        builder.ledger.imported(
            value.at, f"{service}.{key}", how + rewritten_command_suffix(value, container.get(key))
        )
    except UnsupportedValueError as why:
        builder.ledger.left_out(value.at, f"{service}.{key}", str(why))


def _import_setting(
    builder: ModuleBuilder,
    service: str,
    key: str,
    value: ComposeValue,
    container: dict[str, Json],
    *,
    is_job: bool,
) -> None:
    """Convert one Compose service key into `container` settings, and record it as imported or left out."""
    about = f"{service}.{key}"
    written: dict[str, Json] = {}
    try:
        how = "" if is_default(key, value) else KEY_HANDLERS[key](builder, service, value, written)
        unsupported = ""
    except UnsupportedValueError as why:
        how, unsupported = "", str(why)
    if written and (problem := schema_problem(written)):
        builder.ledger.left_out(value.at, about, problem)
        return
    if unsupported:
        builder.ledger.left_out(value.at, about, unsupported)
    else:
        if is_job and "tty" in written:
            builder.ledger.imported(value.at, about, "not needed: jobs are not interactive")
            return
        if is_job and written.keys() - _JOB_KEYS:
            builder.ledger.left_out(value.at, about, _UNSUPPORTED_IN_JOBS)
            return
        if written:
            builder.ledger.imported(value.at, about, how, DraftedAs(keys=tuple(_key_paths(written))))
        elif not any(unknown_options(SERVICE_OPTIONS, key, value)) and not asks_to_start_first(value):
            builder.ledger.imported(value.at, about, ALREADY_DEFAULT)
    for name, each in written.items():
        container[name] = {**container.get(name, {}), **each} if isinstance(each, dict) else each


def _key_paths(settings: dict[str, Json]) -> Iterable[tuple[str, ...]]:
    for key, value in settings.items():
        yield from ((key, inner) for inner in value) if isinstance(value, dict) else [(key,)]


def _pinned_image(builder: ModuleBuilder, service: str, value: ComposeValue) -> str:
    """Return the service's image with its digest if that is known, and record the outcome."""
    image, name = value.map["image"], image_of(value)
    for variable, _ in unset_variables(image):
        question = f"`{variable}` is not set, so the image is {name}"
        builder.ledger.ask(image.at, f"{service}.image", question)
    if "@" in name:
        builder.ledger.imported(image.at, f"{service}.image", "`image`")
        return name
    seen = builder.analysis.images.get(name)
    if seen is not None:
        builder.ledger.imported(image.at, f"{service}.image", f"{name}, pinned to its current digest")
        return f"{name}@{seen.digest}"
    why = builder.analysis.image_errors.get(name, "the registry was not queried")
    how = (
        "once the registry is available, import again with --yes to also read the image's user and ports, "
        "or pin only the digest"
    )
    builder.ledger.ask(
        image.at, f"{service}.image", f"the image digest is unknown: {why}; {how}", "gitmesh image pin"
    )
    return name


def _put_user(builder: ModuleBuilder, service: str, value: ComposeValue, container: dict[str, Json]) -> None:
    """Default the container's `user` to that of its image."""
    facts, seen = builder.analysis.facts(value), builder.analysis.remote_image(value)
    if "user" in container or (user := default_user(facts, seen)) is None:
        return
    container["user"] = user
    if facts is None or facts.user is None:
        builder.ledger.imported(value.at, f"{service}.user", COPIED_FROM_IMAGE)


def _put_reads_as(builder: ModuleBuilder, service: str, container: dict[str, Json]) -> None:
    """Set `reads-as` if a named user must read secret files, which are owned by a numeric ID."""
    sections = (container, *container.get("when", {}).values())
    secret = any(isinstance(each, dict) for settings in sections for each in settings.get("env", {}).values())
    in_file = any(isinstance(each, str) or "text" in each for each in container.get("files", {}).values())
    name = str(container.get("user", "root")).partition(":")[0]
    # A database's entrypoint reads its secret files as root; WordPress reads them after switching user.
    is_server = builder.analysis.contract(builder.analysis.project.services[service]) is not None
    is_needed = in_file or (secret and (name != "root" or not is_server))
    if is_needed and not name.isdecimal() and (owner := secret_reader(builder, service)) is not None:
        container["reads-as"] = owner


def _put_health_or_default(
    builder: ModuleBuilder,
    service: str,
    value: ComposeValue,
    container: dict[str, Json],
    public: PublicService | None,
) -> None:
    """Import the Compose health check, or else give a public service a check on its routed port."""
    check = value.get("healthcheck")
    if check is not None and check.map:
        try:
            how = put_health(builder, service, check, container)
            builder.ledger.imported(check.at, f"{service}.healthcheck", how, DraftedAs(keys=(("health",),)))
            return
        except UnsupportedValueError as why:
            builder.ledger.left_out(check.at, f"{service}.healthcheck", str(why))
    if public is not None:
        port, path = container["publish"][0], known_health_path(builder.analysis, value, public.port)
        container["health"] = {"http": {"port": port, "path": path}} if path else {"tcp": port}
        container["health"]["within"] = "5m"


def convert_to_job(builder: ModuleBuilder, service: str) -> None:
    """Turn a service's container into a job that runs before the containers start."""
    analysis = builder.analysis
    value, container = (
        analysis.project.services[service],
        builder.containers.pop(analysis.names[service], None),
    )
    if container is None:
        return
    builder.jobs[analysis.names[service]] = {"at": "init"} | {
        key: container[key] for key in _JOB_KEYS if key in container
    }
    builder.ledger.imported(value.at, service, "a job that runs before the containers start")
    if not is_awaited(analysis, service):
        why = "this job runs at each start, including after a reboot, and no container starts while it fails"
        how = (
            "if it must run only once (to seed data or create a first user), remove it from `jobs` after "
            "it has run"
        )
        builder.ledger.ask(
            value.at, f"{service}.restart", f"{why}; {how}, or now if it has already run on your data"
        )
    if "tmpfs" in container:
        builder.ledger.left_out(value.at, f"{service}.tmpfs", _UNSUPPORTED_IN_JOBS)
    for key in sorted(value.map.keys() & {"ports", "healthcheck"}):
        where = f" on {format_ports(value)}" if key == "ports" and format_ports(value) else ""
        builder.ledger.imported(
            value.map[key].at,
            f"{service}.{key}",
            f"not needed: a job exits and accepts no connections{where}",
        )
