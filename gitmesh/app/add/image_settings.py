"""Decide how an image runs, from the operator's options, the image's metadata and questions."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import PurePosixPath

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.add.image_mapping import MappedValue, parse_mappings
from gitmesh.app.add.image_request import DATABASES, NONE, BackingService, ImageOptions, ImagePrompter
from gitmesh.app.errors import UsageError
from gitmesh.composefile.analyse.public_services import may_be_http
from gitmesh.composefile.common.image_defaults import (
    FetchedPage,
    declared_env,
    declared_volumes,
    default_user,
    fetched_page,
    startup_seconds,
)
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.core.model.ids import NAME
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.credentials.words import is_cache, is_port
from gitmesh.images import ImageFacts, facts_of, unmounted_paths
from gitmesh.images.registry import RemoteImage

_DATABASES = frozenset(DATABASES)
_DATABASE_NAME = re.compile(r"[a-z][a-z0-9]{0,15}")
_TLS_PORTS = (443, 8443)
_TIMINGS = {"interval": "Interval", "timeout": "Timeout", "start_period": "StartPeriod"}
_SHELL_SYNTAX = re.compile(r"[$&|;<>`*\n]|^\s*\w+=")
_WRAPPER = re.compile(
    r".*entrypoint.*|.*\.(?:ba)?sh|(?:.*-)?init|tini(?:-static)?|catatonit|env|gosu|su-exec"
)
_SUBCOMMAND = re.compile(r"[a-z][a-z_-]*")


class ImageSettings(Struct, frozen=True, kw_only=True):
    """How an image runs. Without a `health_path` or a `health_command`, only the port is checked."""

    port: int | None
    health_path: str | None
    health_command: Sequence[str]
    startup_seconds: int
    """How long the image's health check allows for starting, or 0."""
    user: str | None
    volumes: Sequence[str]
    directories: Mapping[str, str] = {}
    """The names that a module already has for `volumes`. Another name would lose the data."""
    temporary: Sequence[str] = ()
    """Those of `volumes` that a module lists under `tmpfs`."""
    discarded: Sequence[str] = ()
    """The image's volumes that deliberately have no directory."""
    backing: Sequence[BackingService]
    has_disposable_queue: bool = False
    """Whether a private Redis has a volume, because a service with a directory cannot have replicas."""
    databases: Sequence[str] = ()
    """The names of further databases."""
    services: Sequence[str] = ()
    """The names of the services that it calls."""
    has_route: bool = True
    """Otherwise the route is optional, so that an assignment can still enable it."""
    mapped: Mapping[str, MappedValue] = {}
    """The variables that read requirements, besides or instead of those of the port and of `backing`."""
    release: Mapping[str, Sequence[str]]
    """The `command` or the `entrypoint` to run, or nothing. Each worker has one of them too."""
    workers: Sequence[Mapping[str, Sequence[str]]]
    entrypoint: Sequence[str] = ()
    """The image's entrypoint, which precedes a `command`."""

    @property
    def has_database(self) -> bool:
        return not _DATABASES.isdisjoint(self.backing)


def check_options(options: ImageOptions) -> None:
    """Raise UsageError for options that fit no image."""
    if options.port not in (None, NONE):
        _parse_port(options.port)
    if options.health not in (None, NONE):
        _parse_health_path(options.health)
        if options.port == NONE:
            raise UsageError(f"--health needs a port, so it cannot be used with --port {NONE}")
    if options.user is not None and schema_problem({"user": options.user}):
        raise UsageError("--user expects USER or USER:GROUP, such as 1000:1000")
    for path in options.volumes:
        if path != NONE and not _is_mountable(path):
            raise UsageError(
                "--volume expects a directory in the container, such as /data\n"
                "to choose its place on the node, also pass --place data=PATH"
            )
    if _DATABASES.issubset(options.backing):
        raise UsageError("DATABASE_URL can name only one database\npass --with postgres or --with mariadb")
    if BackingService.REDIS in options.backing and BackingService.QUEUE in options.backing:
        raise UsageError(
            "REDIS_URL can name the private Redis or the shared queue, but not both\n"
            "for the shared queue, omit --with redis; to leave it, edit the module"
        )
    if not all(map(_DATABASE_NAME.fullmatch, options.databases)):
        raise UsageError(
            "a further database needs a name of up to 16 characters (a-z, 0-9), as in --with postgres/cache"
        )
    if not all(re.fullmatch(NAME, each) for each in options.services):
        raise UsageError(
            "--with service/NAME expects a service's name, as in --with service/api\n"
            "to choose among its nodes, also pass --pin api=api@NODE"
        )
    parse_mappings(options.mappings)
    _split_command("--release-command", options.release_command)
    for each in options.workers:
        _split_command("--worker", each)


def decide_settings(
    image: str, seen: RemoteImage, options: ImageOptions, prompter: ImagePrompter | None
) -> ImageSettings:
    """Return the settings for `image`. Raises UsageError if its port is unknown and nobody can be asked."""
    facts, check = facts_of(repository(image)), seen.config.get("Healthcheck") or {}
    command = _check_command(check)
    page = fetched_page(check["Test"][1:]) if command else None
    port = _choose_port(options.port, facts, seen, page, prompter)

    path = None
    if options.health is not None:
        path, command = (None if options.health == NONE else _parse_health_path(options.health)), []
    elif page and page.port == port and not page.is_https and "$" not in page.path:
        path, command = page.path, []
    elif port and not command:
        known = facts.health if facts and facts.port == port else None
        answer = known or (prompter.ask_health_path() if prompter else "")
        path = _parse_health_path(answer) if answer and answer != NONE else None

    times = {key: check[name] // 10**9 for key, name in _TIMINGS.items() if check.get(name)}
    settings = ImageSettings(
        port=port,
        health_path=path,
        health_command=command,
        startup_seconds=startup_seconds(times, check.get("Retries") or 3) if check else 0,
        user=options.user or _image_user(facts, seen),
        volumes=_choose_volumes(image, options.volumes, facts, seen),
        backing=[each for each in BackingService if each in options.backing],
        databases=list(dict.fromkeys(options.databases)),
        services=list(dict.fromkeys(options.services)),
        has_route=options.has_route,
        release=_start_settings(_split_command("--release-command", options.release_command), seen),
        workers=[_start_settings(_split_command("--worker", each), seen) for each in options.workers],
        entrypoint=seen.config.get("Entrypoint") or (),
    )
    return replace(settings, discarded=undecided_volumes(settings, seen))


def revise_settings(current: ImageSettings, options: ImageOptions, seen: RemoteImage) -> ImageSettings:
    """Return a module's settings with the options. An omitted option removes nothing. Raises UsageError."""
    backing = [each for each in BackingService if each in (*current.backing, *options.backing)]
    if BackingService.QUEUE in options.backing and BackingService.REDIS not in options.backing:
        backing = [each for each in backing if each is not BackingService.REDIS]
    port = options.port or str(current.port or NONE)
    check_options(replace(options, port=port, backing=backing if options.backing else ()))
    release = _split_command("--release-command", options.release_command)
    keeps_release = not release or _is_same_command(current.release, release)
    wanted = replace(
        current,
        port=None if port == NONE else int(port),
        user=options.user or current.user,
        volumes=_revise_volumes(current, options.volumes),
        backing=backing,
        databases=list(dict.fromkeys((*current.databases, *options.databases))),
        services=list(dict.fromkeys((*current.services, *options.services))),
        has_route=current.has_route and options.has_route,
        release=current.release if keeps_release else _start_settings(release, seen),
        workers=_revise_workers(current.workers, options.workers, seen),
        entrypoint=seen.config.get("Entrypoint") or (),
    )
    if options.health is not None:
        path = None if options.health == NONE else options.health
        wanted = replace(wanted, health_path=path, health_command=[])
    elif options.port == NONE:
        wanted = replace(wanted, health_path=None)
    discarded = [each for each in current.discarded if each not in wanted.volumes[len(current.volumes) :]]
    if NONE in options.volumes:
        discarded += undecided_volumes(wanted, seen)
    return replace(wanted, discarded=discarded)


def undecided_volumes(settings: ImageSettings, seen: RemoteImage) -> list[str]:
    """Return the image's volumes that are neither kept nor deliberately discarded."""
    paths = (str(PurePosixPath("/", each)) for each in _data_volumes(seen))
    unmounted = unmounted_paths(filter(_is_mountable, paths), settings.volumes)
    return [each for each in unmounted if each not in settings.discarded]


def _revise_volumes(current: ImageSettings, options: Sequence[str]) -> list[str]:
    """Add the new volumes. One inside a kept directory would hide the files there, so it is refused."""
    given = [str(PurePosixPath(each)) for each in options if each != NONE]
    for path, temporary in product(given, current.temporary):
        if is_at_or_below(path, temporary) and path not in current.directories:
            raise UsageError(
                f"the module lists {temporary} under `tmpfs`, so the files in {path} are lost at each start\n"
                f"to keep them, mount a directory at {path} in the module; otherwise omit --volume {path}"
            )
    new = [each for each in dict.fromkeys(given) if each not in current.volumes]
    for path, kept in product(new, current.directories):
        if is_at_or_below(path, kept):
            raise UsageError(
                f"the module already keeps {kept}, and a new directory at {path} would hide the files there\n"
                f"omit --volume {path}"
            )
    return [*current.volumes, *new]


def _revise_workers(
    current: Sequence[Mapping[str, Sequence[str]]], options: Sequence[str], seen: RemoteImage
) -> list[Mapping[str, Sequence[str]]]:
    """Add the new workers. A lone new command could also be meant as a replacement, so it is refused."""
    given = [_split_command("--worker", each) for each in options]
    new = [words for words in given if not any(_is_same_command(each, words) for each in current)]
    if new and len(given) - len(new) < len(current):
        raise UsageError(
            "the module has a worker with another command\n"
            "to add a worker, pass --worker for each one; to change a command, edit the module"
        )
    return [*current, *(_start_settings(words, seen) for words in new)]


def _is_same_command(start: Mapping[str, Sequence[str]], words: Sequence[str]) -> bool:
    """Return whether `_start_settings` could have returned `start` for these words and some image."""
    program, *arguments = [*start.get("entrypoint", ()), *start.get("command", ())] or [""]
    return words[0] in (program, PurePosixPath(program).name) and arguments == words[1:]


def _data_volumes(seen: RemoteImage) -> list[str]:
    """Return the volumes except caches, which end with their container to allow start-first updates."""
    return [each for each in declared_volumes(seen.config) if not is_cache(*each.split("/"))]


def _is_mountable(path: str) -> bool:
    """Return whether a directory can be kept at `path`. podman reads options after a colon."""
    return bool(path.strip("/")) and ":" not in path and not schema_problem({"mounts": {path: "data"}})


def _image_user(facts: ImageFacts | None, seen: RemoteImage) -> str | None:
    user = default_user(facts, seen)
    if user and schema_problem({"user": user}):
        raise UsageError("a module cannot name the image's user\npass its IDs with --user, such as 1000:1000")
    return user


def _parse_port(text: str) -> int:
    if not (text.isascii() and is_port(text)):
        raise UsageError(
            f"the port must be `{NONE}` or the number that the application listens on, such as 8080"
        )
    return int(text)


def _parse_health_path(text: str) -> str:
    if not re.fullmatch("/[!-~]*", text):
        raise UsageError(f"the health check must be `{NONE}` or a path, such as /health")
    return text


def _choose_port(
    option: str | None,
    facts: ImageFacts | None,
    seen: RemoteImage,
    page: FetchedPage | None,
    prompter: ImagePrompter | None,
) -> int | None:
    if option is None and (port := _evident_port(facts, seen, page)):
        return port
    if option is None and prompter is None:
        exposed = f"the ports {', '.join(map(str, seen.ports))}" if seen.ports[1:] else "no HTTP port"
        raise UsageError(
            f"the image exposes {exposed}\n"
            f"pass --port with the one that serves HTTP, or --port {NONE} if it has no site"
        )
    answer = prompter.ask_port(seen.ports) if prompter and option is None else str(option)
    return None if answer == NONE else _parse_port(answer)


def _evident_port(facts: ImageFacts | None, seen: RemoteImage, page: FetchedPage | None) -> int | None:
    """Return the HTTP port, unless choosing one would be a guess."""
    if facts is not None and facts.port is not None and may_be_http(facts.port):
        return facts.port
    exposed = [each for each in seen.ports if may_be_http(each) and each not in _TLS_PORTS]
    variable = declared_env(seen.config).get("PORT", "")
    if variable.isascii() and is_port(variable) and (int(variable) in exposed or not exposed):
        return int(variable)
    if len(exposed) == 1:
        return exposed[0]
    # Among several ports, the one that is checked may be for management.
    return page.port if page and not page.is_https and not exposed else None


def _check_command(check: Mapping[str, Json]) -> list[str]:
    """Return the command of a HEALTHCHECK. `health: image` would fail for images in OCI format."""
    match check.get("Test"):
        case ["CMD", *words]:
            return words
        case ["CMD-SHELL", script]:
            return ["sh", "-c", script]
    return []


def _choose_volumes(
    image: str, given: Sequence[str], facts: ImageFacts | None, seen: RemoteImage
) -> list[str]:
    """Return the directories to keep."""
    own = () if NONE in given else (*(facts.content_of(image) if facts else ()), *_data_volumes(seen))
    paths = [str(PurePosixPath("/", each)) for each in (*given, *own) if each != NONE]
    if unusable := [each for each in paths if not _is_mountable(each)]:
        raise UsageError(
            f"the image's volume {unusable[0]!r} cannot be mounted\n"
            f"pass --volume {NONE}, and --volume PATH for each directory to keep"
        )
    return list(dict.fromkeys(paths))


def _split_command(option: str, text: str | None) -> list[str]:
    """Return the words of a command. Only one that needs a shell gets it, because some images have none."""
    if text is None:
        return []
    try:
        words = shlex.split(text)
    except ValueError:
        raise UsageError(f"the command of {option} has an unclosed quote") from None
    if not words:
        raise UsageError(f"{option} expects a command")
    return ["sh", "-c", text] if _SHELL_SYNTAX.search(text) else words


def _start_settings(words: Sequence[str], seen: RemoteImage) -> dict[str, Sequence[str]]:
    """Pass a command to the image's entrypoint, unless that would start the application instead."""
    entrypoint, arguments = seen.config.get("Entrypoint") or [], seen.config.get("Cmd") or []
    if not words:
        return {}
    if not entrypoint or words[0].startswith("-"):
        return {"command": words}
    program = PurePosixPath(entrypoint[0]).name
    if words[0] == program:  # an image without a shell often keeps it outside PATH
        return {"entrypoint": [entrypoint[0], *words[1:]]}
    takes_words = PurePosixPath(words[0]).name != program and _takes_words(entrypoint, arguments, words)
    return {"command" if takes_words else "entrypoint": words}


def _takes_words(entrypoint: Sequence[str], arguments: Sequence[str], words: Sequence[str]) -> bool:
    """Return whether the entrypoint is a wrapper, or `words` are of the same kind as its `arguments`."""
    if not arguments or arguments[0].startswith("-"):
        return False
    if entrypoint[-1] in ("--", "exec") or _WRAPPER.fullmatch(PurePosixPath(entrypoint[-1]).name):
        return True
    if suffix := PurePosixPath(arguments[0]).suffix:  # a script for an interpreter
        return PurePosixPath(words[0]).suffix == suffix
    return words[0] != "sh" and all(_SUBCOMMAND.fullmatch(each) for each in (arguments[0], words[0]))
