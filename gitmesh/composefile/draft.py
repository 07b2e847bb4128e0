"""A module drafted of a compose project, with an account of everything in its files."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.composefile.analyse.analysis import (
    IMAGE_NAME,
    ImportContext,
    container_names,
    host_names,
    image_of,
)
from gitmesh.composefile.analyse.jobs import find_once, is_awaited
from gitmesh.composefile.analyse.provided_servers import find_servers
from gitmesh.composefile.analyse.public_services import PublicService
from gitmesh.composefile.analyse.routes import find_routes
from gitmesh.composefile.analyse.unset_variables import as_written, drop_unset_settings, without_invalid_paths
from gitmesh.composefile.common.ledger import Disposition, DraftedAs, Ledger, UnsupportedValueError
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.composefile.common.previous_import import EMPTY_PASSWORDS, FOLDERS, OWN_KEY, entry_of, section
from gitmesh.composefile.common.requirement_names import NameAllocator, choose_names
from gitmesh.composefile.common.value import ComposeValue, unset_variables
from gitmesh.composefile.common.words import (
    ends_as_secret,
    looks_generated,
    may_hold_login,
    to_module_name,
)
from gitmesh.composefile.emit.dependencies import name_jobs, put_order
from gitmesh.composefile.emit.health import known_page, put_health
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.emit.mounts import put_mounts, reader_of
from gitmesh.composefile.emit.ports import note_dropped_names, port_numbers, put_ports
from gitmesh.composefile.emit.review_notes import ask_of_leftovers
from gitmesh.composefile.emit.secret_requirements import put_secrets
from gitmesh.composefile.emit.service_keys import DRAFTED, NEEDLESS, REFUSED, TAKES, is_usual, put_known_name
from gitmesh.composefile.emit.unknown_options import (
    ALWAYS_RESTARTS,
    OF_PARTS,
    OF_SECTIONS,
    KnownOptions,
    unknown_options,
)
from gitmesh.composefile.emit.unshared_logins import outside_logins
from gitmesh.composefile.emit.variables import (
    COPIED,
    FILED,
    command_becomes,
    own_paths,
    put_exports,
    put_image_paths,
    put_variables,
    with_secrets_named,
)
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.collect import collect_secrets, find_suspected_secrets
from gitmesh.composefile.secrets.database_passwords import (
    separate_superuser_passwords,
    with_required_passwords,
)
from gitmesh.core.adopt.data_checks import names_data_outside
from gitmesh.core.model.format_versions import FIRST, V0_2, can_read
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.images import facts_of
from gitmesh.images.registry import Images

_OF_JOBS = (
    "image", "user", "reads-as", "entrypoint", "command", "env", "env-file", "image-paths", "when", "files",
    "mounts",
)  # fmt: skip
"""The keys that a job has as a container does."""
_ORDER = (
    *_OF_JOBS, "hostname", "tmpfs", "publish", "health", "limits", "tty", "shm", "stop", "network", "pid",
    "capabilities", "privileged",
)  # fmt: skip
"""How a container's keys are ordered: what runs, what it is told, what it has, who reaches it."""
_USUAL_RESTART = ("always", "unless-stopped", "no", "")
"""`find_once` asks about services with `no`."""
_ANYWAY = "already the default in a mesh"
_NO_JOBS = "a job can only inherit this setting from a container, using `like`"
_NONE: Mapping[str, str] = {}


class ModuleDraft(Struct, frozen=True):
    """The module's document, the `files` beside it, and what its assignment to a node would say.

    `tells_secret`: the line of one whose value stands in it, so that only `account` may be shown.
    """

    module: dict[str, Json]
    files: Mapping[str, bytes]
    assignment: dict[str, Json]
    account: Ledger
    tells_secret: str = ""
    folders: Mapping[str, str] = {}
    env_files: tuple[str, ...] = ()
    empty_passwords: tuple[str, ...] = ()
    project: str = ""
    """as compose writes it into the labels of containers"""

    @property
    def remembered(self) -> dict[str, Json]:
        """What a later import is given as `before`."""
        return {**self.module, FOLDERS: dict(self.folders), EMPTY_PASSWORDS: list(self.empty_passwords)}


def draft(
    project: Project,
    name: str,
    mesh: Mesh,
    images: Images,
    unseen: Mapping[str, str] = _NONE,
    before: Json = None,
    in_use: Collection[str] = (),
    handed: Collection[str] = (),
) -> ModuleDraft:
    """The module `name` for what the project runs, in a mesh that has `mesh`'s contracts. `images` is what
    registries said, and `unseen` why they said nothing of others. Requirements keep the names that they had
    in the module as it was drafted `before`, and no other gets one of those that are still `in_use`. The
    secrets that are `handed` over by now keep their values."""
    if before is not None:
        project = replace(project, parts={part: project.parts[part] for part in _as_before(project, before)})
    naming = NameAllocator()
    done = _draft(project, name, mesh, images, unseen, naming, before, handed)
    if before is None and not naming.numbered:
        return done
    naming = NameAllocator(choose_names(before or {}, done.remembered, naming, in_use))
    return _draft(project, name, mesh, images, unseen, naming, before, handed)


def _as_before(project: Project, before: Json) -> list[str]:
    """The services, with containers in the order that they had: the first that people reach has the route
    `web`, and with it a public name. Jobs and servers keep their places, by which secrets are called."""
    places = {each: index for index, each in enumerate(section(before, "containers"))}

    def may_move(part: str) -> bool:
        name, facts = to_module_name(part), facts_of(repository(image_of(project.parts[part])))
        return name in places or not (entry_of(before, "jobs", name) or (facts and facts.contract))

    moved = sorted(
        filter(may_move, project.parts), key=lambda part: places.get(to_module_name(part), len(places))
    )
    return [moved.pop(0) if may_move(part) else part for part in project.parts]


def _draft(
    project: Project,
    name: str,
    mesh: Mesh,
    images: Images,
    unseen: Mapping[str, str],
    naming: NameAllocator,
    before: Json,
    handed: Collection[str],
) -> ModuleDraft:
    ledger = Ledger()
    parts = {part: without_invalid_paths(part, each, ledger) for part, each in project.parts.items()}
    project = replace(project, parts={part: with_secrets_named(each) for part, each in parts.items()})
    superusers: set[tuple[str, str]] = set()
    empty_passwords: tuple[str, ...] = ()
    if not project.runs:
        project, empty_passwords = with_required_passwords(project, before)
        superusers = separate_superuser_passwords(project, before, ledger)
    names = container_names(project.parts)
    hosts = host_names(project.parts, names)
    plain = {*hosts, *names.values(), *_plain(project)}
    secrets = collect_secrets(project, plain, naming, superusers)
    for secret in secrets.by_value.values():
        # What runs with a key must not lose it because its value has left the files.
        was = ((before or {}).get("requires") or {}).get(secret.name) or {}
        secret.optional &= was.get("module") != "secret" or bool(was.get("optional"))
    secrets.made_before = {
        name
        for name, was in section(before, "requires").items()
        if was.get("module") == "secret" and "source" not in was
    }
    secrets.handed_since = handed
    secrets.doubts = find_suspected_secrets(project, plain)
    context = ImportContext(
        project=project,
        images=images,
        unseen=unseen,
        account=ledger,
        secrets=secrets,
        names=names,
        hosts=hosts,
        says_owners=not can_read(mesh.gitmesh or FIRST, V0_2),
        domain=mesh.domain,
        timezone=mesh.timezone,
        before=before,
    )
    ledger.leave_all(project.problems)
    _keep_values(context)
    # What runs goes on as it is: its database where its data lies, and its ports where people reach them.
    if not project.runs:
        find_servers(context, mesh)
        context.public = find_routes(context)
    once = find_once(context, context.public)
    name_jobs(context, once)
    for part, value in project.parts.items():
        if part not in context.servers:
            _put_container(context, part, value, context.public.get(part), once=part in once)
    for part in filter(context.service, project.parts):
        put_exports(context, part)
    for part in once:
        _make_job(context, part)
    put_order(context, once)
    ask_of_leftovers(context)
    _tell_rest(context)
    put_secrets(context)
    return replace(_drafted(context, name), empty_passwords=empty_passwords)


def _keep_values(context: ImportContext) -> None:
    """Let the vault replace no variable that a host outside asks for, or that may be a setting."""
    outside = outside_logins(context)
    for value, secret in context.secrets.by_value.items():
        is_sure = secret.is_unset or secret.content or len(secret.images) > 1 or looks_generated(value)
        if value in outside:
            secret.is_own = False
            context.secrets.hand_over(secret, outside[value])
        elif not is_sure and not any(ends_as_secret(each) or may_hold_login(each) for each in secret.aliases):
            secret.is_own = False
            context.secrets.hand_over(secret, "", in_doubt=True)


def _plain(project: Project) -> Iterable[str]:
    """Words that stand where no secret does: what is told to be a user's or a database's name."""
    for variable, setting in project.settings:
        if variable.upper().endswith(("USER", "USERNAME", "DB", "DATABASE", "_NAME", "TYPE", "HOST")):
            yield from () if looks_generated(setting.text) else (setting.text,)


# --- containers and jobs ---------------------------------------------------------------------------------


def _put_container(
    context: ImportContext, part: str, value: ComposeValue, public: PublicService | None, *, once: bool
) -> None:
    if not image_of(value):
        why = (
            "gitmesh does not build images; push the image to a registry and set `image`"
            if value.get("build")
            else "the service has no image"
        )
        context.account.leave(value.at, part, why)
        return
    if not IMAGE_NAME.fullmatch(image_of(value)):
        why = "the image name is invalid; check it for curly quotes or spaces"
        context.account.leave(value.map["image"].at, part, why)
        return
    into: dict[str, Json] = {"image": _image(context, part, value)}
    for key, setting in value.map.items():
        if key in TAKES and setting.content is not None and key not in ("command", "entrypoint"):
            _take_setting(context, part, key, setting, into, once=once)
    _put_user(context, part, value, into)
    put_variables(context, part, into)
    for key in ("entrypoint", "command"):
        if key in value.map and value.map[key].content is not None:
            _take(context, part, key, value.map[key], into)
    put_mounts(context, part, value, into, of_image=not (once or context.project.runs))
    note_dropped_names(context, part, public)
    if not once:
        put_known_name(context, part, into)
        put_ports(context, part, value, into, public)
        _put_health(context, part, value, into, public)
    put_image_paths(into)
    if not context.project.runs:
        _ask_of_unmounted_data(context, part, value, into)
    _put_reader(context, part, into)
    drop_unset_settings(part, value, into, context.account)
    context.containers[context.names[part]] = {key: into[key] for key in sorted(into, key=_ORDER.index)}


def _ask_of_unmounted_data(
    context: ImportContext, part: str, value: ComposeValue, into: dict[str, Json]
) -> None:
    """compose keeps a container's own layer when it restarts; a node makes the container anew."""
    for name, setting in value.under("environment").items():
        if name in into.get("env", ()) and names_data_outside(name, setting.text, own_paths(into)):
            how = "to keep the data, mount its directory in the Compose file and import again with --yes"
            why = f"data written to this path is lost at each start; {how}"
            context.account.ask(setting.at, f"{part}.environment.{name}", why)


def _take(context: ImportContext, part: str, key: str, value: ComposeValue, into: dict[str, Json]) -> None:
    try:
        how = TAKES[key](context, part, value, into)
        context.account.take(value.at, f"{part}.{key}", how + command_becomes(value, into.get(key)))
    except UnsupportedValueError as why:
        context.account.leave(value.at, f"{part}.{key}", str(why))


def _take_setting(
    context: ImportContext, part: str, key: str, value: ComposeValue, into: dict[str, Json], *, once: bool
) -> None:
    """A key counts as taken over by what it wrote, or where a mesh does the same without it."""
    about = f"{part}.{key}"
    written: dict[str, Json] = {}
    try:
        how = "" if is_usual(key, value) else TAKES[key](context, part, value, written)
        unsupported = ""
    except UnsupportedValueError as why:
        how, unsupported = "", str(why)
    if written and (problem := schema_problem(written)):
        context.account.leave(value.at, about, problem)
        return
    if unsupported:
        context.account.leave(value.at, about, unsupported)
    else:
        if once and "tty" in written:
            context.account.take(value.at, about, "not needed: jobs are not interactive")
            return
        if once and written.keys() - _OF_JOBS:
            context.account.leave(value.at, about, _NO_JOBS)
            return
        if written:
            context.account.take(value.at, about, how, DraftedAs(keys=tuple(_key_paths(written))))
        elif not any(unknown_options(OF_PARTS, key, value)):
            context.account.take(value.at, about, _ANYWAY)
    for name, each in written.items():
        into[name] = {**into.get(name, {}), **each} if isinstance(each, dict) else each


def _key_paths(settings: dict[str, Json]) -> Iterable[tuple[str, ...]]:
    for key, value in settings.items():
        yield from ((key, inner) for inner in value) if isinstance(value, dict) else [(key,)]


def _image(context: ImportContext, part: str, value: ComposeValue) -> str:
    image, name = value.map["image"], image_of(value)
    for variable, _ in unset_variables(image):
        question = f"`{variable}` is not set, so the image is {name}"
        context.account.ask(image.at, f"{part}.image", question)
    if "@" in name:
        context.account.take(image.at, f"{part}.image", "`image`")
        return name
    seen = context.images.get(name)
    if seen is not None:
        context.account.take(image.at, f"{part}.image", f"{name}, pinned to its current digest")
        return f"{name}@{seen.digest}"
    why = context.unseen.get(name, "the registry was not queried")
    how = (
        "once the registry is available, import again with --yes to also read the image's user and ports, "
        "or pin only the digest"
    )
    context.account.ask(
        image.at, f"{part}.image", f"the image digest is unknown: {why}; {how}", "gitmesh image pin"
    )
    return name


def _put_user(context: ImportContext, part: str, value: ComposeValue, into: dict[str, Json]) -> None:
    facts, seen = context.facts(value), context.seen(value)
    if "user" in into:
        return
    if facts is not None and facts.user is not None:
        into["user"] = facts.user
    elif seen is not None and seen.user not in ("", "0", "root", "0:0"):
        into["user"] = seen.user
        context.account.take(value.at, f"{part}.user", COPIED)


def _put_reader(context: ImportContext, part: str, into: dict[str, Json]) -> None:
    """Let a user who has a name read the files with secrets, which belong to a number."""
    sections = (into, *into.get("when", {}).values())
    secret = any(isinstance(each, dict) for settings in sections for each in settings.get("env", {}).values())
    in_file = any(isinstance(each, str) or "text" in each for each in into.get("files", {}).values())
    name = str(into.get("user", "root")).partition(":")[0]
    # A server's entrypoint reads its variables' files as root; WordPress does as whom it has become.
    is_server = context.contract(context.project.parts[part]) is not None
    is_needed = in_file or (secret and (name != "root" or not is_server))
    if is_needed and not name.isdecimal() and (owner := reader_of(context, part)) is not None:
        into["reads-as"] = owner


def _put_health(
    context: ImportContext,
    part: str,
    value: ComposeValue,
    into: dict[str, Json],
    public: PublicService | None,
) -> None:
    check = value.get("healthcheck")
    if check is not None and check.map:
        try:
            how = put_health(context, part, check, into)
            context.account.take(check.at, f"{part}.healthcheck", how, DraftedAs(keys=(("health",),)))
            return
        except UnsupportedValueError as why:
            context.account.leave(check.at, f"{part}.healthcheck", str(why))
    if public is not None:
        port, path = into["publish"][0], known_page(context, value, public.port)
        into["health"] = {"http": {"port": port, "path": path}} if path else {"tcp": port}
        into["health"]["within"] = "5m"


def _make_job(context: ImportContext, part: str) -> None:
    """Let the container of a service that runs once be a job before the others begin."""
    value, container = context.project.parts[part], context.containers.pop(context.names[part], None)
    if container is None:
        return
    context.jobs[context.names[part]] = {"at": "init"} | {
        key: container[key] for key in _OF_JOBS if key in container
    }
    context.account.take(value.at, part, "a job that runs before every start of the containers")
    if not is_awaited(context, part):
        why = "this job runs at each start, including after a reboot, and no container starts while it fails"
        how = (
            "if it must run only once (to seed data or create a first user), remove it from `jobs` after "
            "it has run"
        )
        context.account.ask(
            value.at, f"{part}.restart", f"{why}; {how}, or now if it has already run on your data"
        )
    if "tmpfs" in container:
        context.account.leave(value.at, f"{part}.tmpfs", _NO_JOBS)
    for key in sorted(value.map.keys() & {"ports", "healthcheck"}):
        where = f" on {port_numbers(value)}" if key == "ports" and port_numbers(value) else ""
        context.account.take(
            value.map[key].at, f"{part}.{key}", f"not needed: a job exits and accepts no connections{where}"
        )


# --- the rest --------------------------------------------------------------------------------------------


def _tell_rest(context: ImportContext) -> None:
    """Say of every key that nothing else spoke of what became of it."""
    left = {each.about for each in context.account.of(Disposition.LEFT)}
    for part, value in context.project.parts.items():
        if not context.service(part):
            continue  # it was told as a whole
        for key, setting in value.map.items():
            if key == "working_dir" and context.config(value).get("WorkingDir") == setting.text:
                context.account.take(setting.at, f"{part}.{key}", "already the image's working directory")
            elif (
                key == "restart"
                and setting.text not in _USUAL_RESTART
                and context.names[part] in context.containers
            ):
                context.account.leave(setting.at, f"{part}.{key}", ALWAYS_RESTARTS)
            elif key == "platform" and setting.text:
                why = "a node pulls the image for its own architecture: check that the image is built for it"
                context.account.ask(setting.at, f"{part}.{key}", why)
            else:
                _tell_key(context, f"{part}.{key}", key, setting, left)
    for part, value in context.project.asleep.items():
        context.account.take(value.at, part, "skipped, as in Compose, because its profile is not active")
    for key, setting in context.project.rest.items():
        if key in REFUSED and setting.map:
            context.account.leave(setting.at, key, REFUSED[key])
            continue
        context.account.take(
            setting.at,
            key,
            "only used by Compose itself" if not key.startswith("x-") else "ignored, as in Compose",
        )
    for heading, entries in context.project.sections.items():
        for name, setting in entries.items():
            if not _tell_options(context, f"{heading}.{name}", OF_SECTIONS, heading, setting):
                context.account.take(
                    setting.at, f"{heading}.{name}", "imported with the services that use it"
                )


def _tell_key(
    context: ImportContext, about: str, key: str, value: ComposeValue, left: Collection[str]
) -> None:
    """What became of a key of a service, and of its options, unless drafting it has said so."""
    if _tell_options(context, about, OF_PARTS, key, value) or key in TAKES or key in DRAFTED or key == FILED:
        return
    if key == OWN_KEY or (key in NEEDLESS and about in left):
        return
    if key in NEEDLESS:
        context.account.take(value.at, about, NEEDLESS[key])
    elif key.startswith("x-"):
        context.account.take(value.at, about, "ignored, as in Compose")
    elif is_usual(key, value):
        context.account.take(value.at, about, _ANYWAY)
    else:
        context.account.leave(value.at, about, REFUSED.get(key, "unknown key"))


def _tell_options(
    context: ImportContext, about: str, known: KnownOptions, key: str, value: ComposeValue
) -> bool:
    """Tell the options that nothing reads; returns whether there are any."""
    # Most networks only join a project to its proxy, which only a person knows.
    tell = context.account.ask if key == "networks" else context.account.leave
    found = list(unknown_options(known, key, value))
    for option, why in found:
        tell(option.at, about, why)
    return bool(found)


def _drafted(context: ImportContext, name: str) -> ModuleDraft:
    how = "running containers" if context.project.runs else "a Compose file"
    module: dict[str, Json] = {
        "module": name,
        "about": f"{name.replace('-', ' ').capitalize()}, imported from {how}.",
        "requires": context.requires,
        "containers": context.containers,
    }
    if context.jobs:
        module["jobs"] = context.jobs
    settings: dict[str, Json] = {"values": context.values, "place": context.place}
    assignment = {key: value for key, value in settings.items() if value}
    everything = [
        format_document(module),
        *context.files.values(),
        repr((assignment, context.account)).encode(),
    ]
    leak = context.secrets.written_in(b"\n".join(everything))
    account = context.account.reworded(context.secrets.masked) if leak else context.account
    return ModuleDraft(
        module=module,
        files=context.files,
        assignment=assignment,
        account=account.reworded(as_written),
        tells_secret=leak,
        folders=context.folders,
        project=context.project.name,
        env_files=tuple(name for name, is_there in context.project.env_files.items() if is_there),
    )
