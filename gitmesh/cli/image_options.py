"""The options and prompts with which `add` and `release` create a module from an image."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click
from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.add.image_request import DATABASES, NONE, SERVICE, BackingService, ImageOptions
from gitmesh.app.errors import UsageError
from gitmesh.cli.options import Command


class _BackingChoice(click.Choice):  # type: ignore[type-arg]  # Click 8.1 has no type argument
    """A backing service. A database may be followed by `/NAME`, and `service` must be."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        kind = value.partition("/")[0]
        return value if kind in (*DATABASES, SERVICE) else super().convert(value, param, ctx)


_OPTIONS = (
    click.option(
        "--with",
        "backing",
        multiple=True,
        type=_BackingChoice([*(each.value for each in BackingService), f"{SERVICE}/NAME"]),
        help="Connect an image to this service, through variables such as DATABASE_URL. "
        "postgres/NAME adds another database, in NAME_DATABASE_URL. "
        "service/NAME passes the address of another service, in NAME_URL.",
    ),
    click.option(
        "--map",
        "mappings",
        multiple=True,
        metavar="NAME=TEXT|none",
        help="Fill a variable from requirements, as in DB_HOST='${database:host}' or APP_URL='${web:url}'.",
    ),
    click.option("--port", metavar="NUMBER|none", help="The image's HTTP port. Default: its exposed port."),
    click.option(
        "--health", metavar="PATH|none", help="A page that shows whether the image works, such as /health."
    ),
    click.option("--user", metavar="UID:GID", help="Run the image as this user. Default: its own."),
    click.option(
        "--volume",
        "volumes",
        multiple=True,
        metavar="PATH|none",
        help="Keep and back up this directory besides the image's volumes, or keep none.",
    ),
    click.option(
        "--release-command", metavar="COMMAND", help="Run this before each new version, as for migrations."
    ),
    click.option(
        "--worker",
        "workers",
        multiple=True,
        metavar="COMMAND",
        help="Run this in another container of the image. Repeat it for more workers.",
    ),
)

variable_file_option = click.option(
    "--from-file",
    "variable_files",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    multiple=True,
    metavar="FILE",
    help="Set the environment variables of a .env file, and encrypt those that may be secret. Repeatable.",
)


def image_options(command: Command) -> Command:
    """Add the options that `pop_image_options` reads."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def pop_image_options(options: dict[str, Any]) -> ImageOptions:
    """Remove the options of `image_options` from a command's keyword arguments, and return them."""
    given = {name: options.pop(name) for name in ImageOptions.__struct_fields__ if name in options}
    parts = [each.partition("/") for each in given["backing"]]
    given["backing"] = tuple(dict.fromkeys(BackingService(kind) for kind, _, _ in parts if kind != SERVICE))
    given["databases"] = tuple(name for kind, slash, name in parts if slash and kind != SERVICE)
    given["services"] = tuple(name for kind, _, name in parts if kind == SERVICE)
    return ImageOptions(**given, has_route="web" not in options["without"])


class TerminalImagePrompter(Struct, frozen=True):
    """An `ImagePrompter` that asks in the terminal. With `yes`, it skips the optional question."""

    yes: bool = False

    def ask_port(self, exposed: Sequence[int]) -> str:
        listed = f"the ports {', '.join(map(str, exposed))}" if exposed[1:] else "no HTTP port"
        click.echo(f"The image exposes {listed}. The application receives your answer in PORT.")
        default = None if exposed else "8080"
        return str(click.prompt(f"HTTP port, or `{NONE}`", default=default, value_proc=_valid("port")))

    def ask_health_path(self) -> str:
        if self.yes:
            return ""
        click.echo("The image has no health check. Without a page to request, only its port is checked.")
        question = "Health check path, such as /health (leave empty to skip)"
        return str(click.prompt(question, default="", show_default=False, value_proc=_valid("health")))


def _valid(option: str) -> Callable[[str], str]:
    """Return a check that repeats the question after an invalid answer, because a build may precede it."""
    from gitmesh.app.add.image_settings import check_options

    def check(answer: str) -> str:
        try:
            check_options(replace(ImageOptions(), **{option: answer or NONE}))
        except UsageError as error:
            raise click.UsageError(error.message) from None
        return answer

    return check
