"""Decide how an image runs, from the operator's options, the image's metadata and questions."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.app.add.image_request import NONE, BackingService, ImageOptions, ImagePrompter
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
from gitmesh.composefile.common.words import is_cache, is_port
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json
from gitmesh.images import ImageFacts, facts_of
from gitmesh.images.registry import RemoteImage

_DATABASES = frozenset((BackingService.POSTGRES, BackingService.MARIADB))
_TLS_PORTS = (443, 8443)
_TIMINGS = {"interval": "Interval", "timeout": "Timeout", "start_period": "StartPeriod"}
_SHELL_SYNTAX = re.compile(r"[$&|;<>`*\n]|^\s*\w+=")


class ImageSettings(Struct, frozen=True, kw_only=True):
    """How an image runs. Without a `health_path` or a `health_command`, only the port is checked."""

    port: int | None
    health_path: str | None
    health_command: Sequence[str]
    startup_seconds: int
    """How long the image's health check allows for starting, or 0."""
    user: str | None
    volumes: Sequence[str]
    backing: Sequence[BackingService]
    release: Mapping[str, Sequence[str]]
    worker: Mapping[str, Sequence[str]]
    """Both have the `command` or the `entrypoint` to run, or are empty."""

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
    _split_command("--release-command", options.release_command)
    _split_command("--worker", options.worker)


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
    return ImageSettings(
        port=port,
        health_path=path,
        health_command=command,
        startup_seconds=startup_seconds(times, check.get("Retries") or 3) if check else 0,
        user=options.user or _image_user(facts, seen),
        volumes=_choose_volumes(image, options.volumes, facts, seen),
        backing=[each for each in BackingService if each in options.backing],
        release=_start_settings(_split_command("--release-command", options.release_command), seen),
        worker=_start_settings(_split_command("--worker", options.worker), seen),
    )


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
    """Return the directories to keep. Caches end with their container, which allows start-first updates."""
    declared = [each for each in declared_volumes(seen.config) if not is_cache(*each.split("/"))]
    own = () if NONE in given else (*(facts.content_of(image) if facts else ()), *declared)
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
    is_application = not arguments or arguments[0].startswith("-")
    return {"entrypoint" if is_application or PurePosixPath(words[0]).name == program else "command": words}
