"""`gitmesh set`: set a configuration value for one or many assignments."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from copy import copy
from itertools import takewhile
from pathlib import Path
from typing import Any

import click

from gitmesh.app.edits.assignment_edits import ineffective_unset_warning, set_values
from gitmesh.app.edits.repeated_settings import combine_settings
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import require_assignment, require_module, whole_module
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive, read_secret_input
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.wording import closest_match
from gitmesh.text.safe import safe

_FROM_FILE = "to load a .env file, pass --from-file FILE"
_OPTION_NAME = re.compile("--[a-z][a-z-]{0,23}")


class _TakesDashedValues(click.Command):
    """A command without short options, because Click would find `-h` in a value such as `-Xshare:off`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Treat `-h` and `-y` as options only if they are whole arguments before `--`."""
        words = list(takewhile(lambda each: each != "--", args))
        if "-h" in words:
            return super().parse_args(ctx, ["--help"])
        end = args.index("--") if "--" in args else len(args)
        rest = super().parse_args(
            ctx, ["--yes" if each == "-y" else each for each in args[:end]] + args[end:]
        )
        if ctx.resilient_parsing or ctx.params["from_file"]:
            return rest
        if not ctx.params["words"]:
            if any(ctx.params[each] for each in ("unset", "secret", "sync", "pr")):
                ctx.fail("Missing argument 'KEY=VALUE...', or the option --from-file.")
            return rest
        self._check_dashed_values(ctx, words)
        return rest

    def invoke(self, ctx: click.Context) -> Any:
        """List the settings if there is nothing to set. That is no edit, so it needs no plan or question."""
        with report_errors_as(ctx.params["form"]):
            _require_value(ctx.params)  # before --sync or --pr contacts the origin
        if ctx.params["words"] or ctx.params["from_file"]:
            return super().invoke(ctx)
        with report_errors_as(ctx.params["form"]):
            return _list_settings(**ctx.params)

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        params = [copy(each) for each in super().get_params(ctx)]
        for each in params:
            each.opts = [name for name in each.opts if name != "-y"]
        return params

    def _check_dashed_values(self, ctx: click.Context, unescaped: list[str]) -> None:
        """Report values such as `--secert`. The released form `KEY VALUE` must still accept them."""
        params = ctx.params
        key, *values = params["words"]
        takes_value = "=" not in key and not params["secret"] and not params["unset"]
        is_released_form = takes_value and len(values) == 1 and not params["sync"]
        if is_released_form and values[0].startswith("=") and values[0] in unescaped:
            warning = "the value starts with `=`; if that is a mistake, write KEY=VALUE without spaces"
            click.echo(f"warning: {warning}", err=True)

        options = [name for each in self.get_params(ctx) for name in each.opts if name.startswith("-")]
        for value in (each for each in values if each.startswith("-") and each in unescaped):
            meant, name = closest_match(value, options, cutoff=0.8), value.partition("=")[0]
            if not (meant or value.startswith("--")):
                continue
            shown = f" {name}" if _OPTION_NAME.fullmatch(name) else ""  # anything else may be a secret
            guess = f" Did you mean {meant}?" if meant else ""
            if not (is_released_form if meant else takes_value and len(values) == 1):
                ctx.fail(f"No such option{shown}.{guess} If it is a value, write KEY=VALUE.")
            warning = f"the word{shown} after KEY is its value, not an option.{guess}"
            click.echo(f"warning: {warning}", err=True)
            if is_interactive() and params["form"] == "text" and not params["yes"]:
                click.confirm("Set it as the value?", abort=True, err=True)


@click.command(
    "set",
    cls=_TakesDashedValues,
    context_settings={"ignore_unknown_options": True, "help_option_names": ["--help"]},
    epilog="Example: gitmesh set gitea web.name=git.example.org env.TZ=UTC",
)
@click.argument("assignment", metavar="NAME[@NODE]", shell_complete=completers.assignments_and_modules)
@click.argument(
    "words",
    metavar="[KEY=VALUE]...",
    nargs=-1,
    type=click.UNPROCESSED,
    shell_complete=completers.keys,
)
@click.option("--unset", is_flag=True, help="Remove the value from the service, environment, label or mesh.")
@click.option(
    "--secret",
    is_flag=True,
    help="Read env.NAME, web.certificate or sso.client-secret from a prompt or standard input, "
    "and encrypt it for the vault.",
)
@click.option(
    "--from-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False, allow_dash=True),
    multiple=True,
    metavar="FILE",
    help="Set the environment variables of a .env file, or of standard input for `-`. Repeatable.",
)
@click.option("--mesh", "for_mesh", is_flag=True, help="Set the value for every service of the module NAME.")
@click.option("--label", metavar="LABEL", help="Set the value for NAME on nodes with this label.")
@click.option(
    "--environment",
    metavar="ENVIRONMENT",
    shell_complete=completers.environments,
    help="Set the value for the module NAME in this environment.",
)
@edit_options()
def set_value(
    assignment: str,
    words: tuple[str, ...],
    unset: bool,
    secret: bool,
    for_mesh: bool,
    label: str | None,
    environment: str | None,
    repo: Path | None,
    form: str,
    from_file: tuple[Path, ...],
) -> None:
    """Set a service's values, variables and secrets.

    Without KEY, lists the current settings as KEY=VALUE, and only the names of secrets.

    KEY is a requirement, such as `workers`, or one of its parameters, such as `web.name`. Unless KEY expects
    a string, VALUE is parsed as YAML, so 4 is a number and true is a boolean. Separate the items of a list
    with commas, or repeat its KEY. If any value is invalid, none is written. --secret and --unset take one
    KEY without a value.

    A route such as `web` also has the parameters sign-in, groups, public-paths, private-paths, allow,
    aliases, redirects, path, strip-path, sticky and certificate. A PostgreSQL or MariaDB requirement has a
    connection limit, as in `database.connections=100`.

    The KEY `env.NAME` sets an environment variable to the literal VALUE, unless the module fills it from a
    requirement. `limits.memory`, `limits.cpus` and `limits.nofile` set resource limits. These keys apply to
    all containers of the service. For one container, add its name, as in `worker.limits.memory`.

    `gitmesh set notes --from-file .env` sets many variables. It encrypts each value that may be secret, or
    all of them with --secret, and skips the variables that the module already sets. It prints no value.

    `connects` lists what the service may reach besides its providers, such as `gitea`, `postgres:sql` or
    `node:athens:22`. `outbound` limits traffic that leaves the mesh: `none`, `any` or address ranges.
    `replicas` lists the other nodes that run a copy, and `lead-only` the containers that they omit. To add or
    remove entries, write `+=` or `-=`, as in `replicas+=sparta`.

    With --environment, --label or --mesh, the value is shared and written to values/NAME.yaml. A service uses
    its own value, or else its environment's, its label's or the mesh's, in that order.
    """
    with report_errors_as(form):
        if from_file and (words or unset):
            raise UsageError(
                "--from-file reads NAME=value lines, and takes no KEY and no --unset",
                "gitmesh set NAME env.KEY --secret < FILE  # if the whole file is one secret",
            )
        pairs = [] if from_file else _parse_pairs(words, unset=unset, secret=secret)
        checkout, owner = _open_owner(repo, assignment, for_mesh, label, environment)
        if from_file:
            from gitmesh.app.keys.variable_file import VariableScope, load_variable_file
            from gitmesh.cli.output.loaded_variables import save_loaded_variables
            from gitmesh.host.node.memory import protect_process_memory

            protect_process_memory()
            scope = VariableScope(owner, label, environment)
            save_loaded_variables(load_variable_file(checkout, scope, *from_file, encrypt_all=secret), form)
            return
        values = _combine_pairs(checkout, owner, pairs)
        if secret:
            from gitmesh.app.keys.secret_variable import set_secret_variable
            from gitmesh.host.node.memory import protect_process_memory

            protect_process_memory()
            (key,) = values
            edit = set_secret_variable(
                checkout,
                owner,
                key,
                lambda value: set_values(checkout, owner, {key: value}, label, environment),
                lambda: read_secret_input(key, None, stdin=False, keep=False),
            )
        else:
            edit = set_values(checkout, owner, values, label, environment)
        if unset and (warning := ineffective_unset_warning(edit, words[0])):
            click.echo(warning, err=True)
        save_and_print(edit, form)


def _require_value(params: Mapping[str, Any]) -> None:
    """Raise `UsageError` for a KEY without a value. The error does not repeat it, as it may be a secret."""
    words = params["words"]
    is_lone_key = len(words) == 1 and "=" not in words[0] and not words[0].startswith("-")
    if is_lone_key and not any(params.get(each) for each in ("unset", "secret", "from_file")):
        raise UsageError(
            f"KEY has no value\nif the value looks like an option, write KEY=VALUE\n{_FROM_FILE}",
            "gitmesh set NAME KEY VALUE",
        )


def _open_owner(
    repo: Path | None, assignment: str, for_mesh: bool, label: str | None, environment: str | None
) -> tuple[Checkout, str]:
    """Return the mesh, and the ID of the assignment or, for shared values, the name of the module."""
    if for_mesh and label is not None:
        raise UsageError("--mesh and --label cannot be combined")
    if environment is not None and (for_mesh or label is not None):
        raise UsageError("--environment cannot be combined with --mesh or --label")
    checkout = open_to_edit(repo)
    shared = for_mesh or label is not None or environment is not None
    owner = whole_module(checkout, assignment) if shared else require_assignment(checkout, assignment).id
    return checkout, owner


def _list_settings(
    *,
    assignment: str,
    for_mesh: bool,
    label: str | None,
    environment: str | None,
    repo: Path | None,
    form: str,
    **_: Any,
) -> None:
    """Print arguments for `set` on standard output, and everything else as comments on standard error."""
    from msgspec import to_builtins

    from gitmesh.app.edits.current_settings import service_settings, shared_settings

    checkout, owner = _open_owner(repo, assignment, for_mesh, label, environment)
    mesh = checkout.mesh
    settings = (
        service_settings(mesh, owner) if "@" in owner else shared_settings(mesh, owner, label, environment)
    )
    if form == "json":
        listing = {
            "v": 1,
            "result": "listed",
            "changes": [],
            "refusals": [],
            "settings": to_builtins(settings),
        }
        click.echo(json.dumps(listing))
        return
    if not settings:
        click.echo(f"# {owner} has no settings; to see its defaults: gitmesh explain {owner}", err=True)
    for each in settings:
        if each.value is None:
            click.echo(safe(f"# {each.key} is secret"), err=True)
        elif not (word := shlex.quote(f"{each.key}={each.value}")).isprintable():
            click.echo(
                safe(f"# {each.key} has line breaks or control characters; see --format json"), err=True
            )
        else:
            click.echo(word)
    if "@" in owner and (shared := [each for each in settings if each.file.startswith("values/")]):
        click.echo(safe(f"# from {shared[0].file}: {', '.join(each.key for each in shared)}"), err=True)


def _combine_pairs(
    checkout: Checkout, owner: str, pairs: list[tuple[str, str | None]]
) -> Mapping[str, str | None]:
    if not pairs[1:]:
        return dict(pairs)
    module = require_module(checkout.mesh, module_of(owner))
    return combine_settings(checkout.mesh, module, ((key, text or "") for key, text in pairs))


def _parse_pairs(words: tuple[str, ...], *, unset: bool, secret: bool) -> list[tuple[str, str | None]]:
    """Parse `KEY=VALUE...`, `KEY VALUE` or a lone KEY. Errors repeat no word, which may be a secret."""
    if words[0].startswith("-"):
        raise UsageError(f"expected KEY, but found an unknown option\n{_FROM_FILE}", "gitmesh set --help")
    starts_with_key = "=" not in words[0]
    if secret and (unset or len(words) > 1 or not starts_with_key):
        raise UsageError("--secret reads the value from a prompt or standard input\nomit VALUE and --unset")
    if (secret or unset) and len(words) == 1:
        return [(words[0], None)]
    if starts_with_key and len(words) == 2 and not unset:
        return [(words[0], words[1])]
    pairs: list[tuple[str, str | None]] = []
    for word in words:
        key, equals, value = word.partition("=")
        if unset or not (key and equals):
            raise UsageError(
                "pass either KEY=VALUE pairs, or one KEY with its VALUE or --unset\n"
                f"put no spaces around `=`, and quote a value that contains spaces\n{_FROM_FILE}",
                "gitmesh set NAME KEY VALUE",
            )
        pairs.append((key, value))
    return pairs
