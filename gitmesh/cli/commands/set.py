"""`gitmesh set`: set a configuration value for one or many assignments."""

from __future__ import annotations

from itertools import takewhile
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.assignment_edits import set_assignment_value, set_shared_value
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.save_edits import MeshEdit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import read_secret_input
from gitmesh.cli.pr_option import pr_option
from gitmesh.core.model.mesh import Json


class _TakesDashedValues(click.Command):
    """A command without short options, because Click would find `-h` in a value such as `-Xshare:off`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Treat `-h` as `--help` only if it is a whole argument before `--`."""
        wants_help = "-h" in takewhile(lambda each: each != "--", args)
        return super().parse_args(ctx, ["--help"] if wants_help else args)


@click.command(
    "set",
    cls=_TakesDashedValues,
    context_settings={"ignore_unknown_options": True, "help_option_names": ["--help"]},
    epilog="Example: gitmesh set gitea@athens web.name git.example.org",
)
@click.argument("assignment", metavar="ASSIGNMENT|MODULE", shell_complete=completers.assignments_and_modules)
@click.argument("key", shell_complete=completers.keys)
@click.argument("value", type=click.UNPROCESSED, required=False)
@click.option("--unset", is_flag=True, help="Remove the value from the assignment, label or mesh.")
@click.option(
    "--secret",
    is_flag=True,
    help="Read env.NAME or web.certificate from a prompt or standard input, and encrypt it for the vault.",
)
@click.option("--mesh", "for_mesh", is_flag=True, help="Set the value for every assignment of MODULE.")
@click.option("--label", metavar="LABEL", help="Set the value for MODULE on nodes with this label.")
@pr_option
@repo_option
@format_option
def set_value(
    assignment: str,
    key: str,
    value: str | None,
    unset: bool,
    secret: bool,
    for_mesh: bool,
    label: str | None,
    repo: Path | None,
    form: str,
) -> None:
    """Set or remove a service's configuration value.

    Write ASSIGNMENT as module@node, or omit @node if the module has one assignment. KEY is a requirement,
    such as `workers`, or one of its parameters, such as `web.name`. Unless KEY expects a string, VALUE is
    parsed as YAML, so 4 is a number and true is a boolean. Separate the items of a list with commas.

    A route such as `web` also has the parameters sign-in, groups, public-paths, private-paths, allow,
    aliases, redirects, path, strip-path and certificate.

    The KEY `env.NAME` sets an environment variable to the literal VALUE, unless the module fills it from a
    requirement. `limits.memory`, `limits.cpus` and `limits.nofile` set resource limits. These keys apply to
    all containers of the service. For one container, add its name, as in `worker.limits.memory`.

    With --mesh or --label, pass a MODULE to write a shared value to values/MODULE.yaml. An assignment's own
    value overrides a label's value, which overrides the mesh's value.
    """
    with report_errors_as(form):
        if secret and (unset or value is not None):
            raise UsageError(
                "--secret reads the value from a prompt or standard input\nomit VALUE and --unset"
            )
        if not secret and unset is (value is not None):
            raise UsageError(
                "pass either VALUE, as its own argument, or --unset", "gitmesh set ASSIGNMENT KEY VALUE"
            )
        if for_mesh and label is not None:
            raise UsageError("--mesh and --label cannot be combined")
        checkout = open_to_edit(repo)
        shared = for_mesh or label is not None
        if not shared and len(found := checkout.assignments_of(assignment)) == 1:
            assignment = found[0].id

        def put(given: Json) -> MeshEdit:
            if shared:
                return set_shared_value(checkout, assignment, key, given, label)
            return set_assignment_value(checkout, assignment, key, given)

        if secret:
            from gitmesh.app.keys.secret_variable import set_secret_variable
            from gitmesh.host.node.memory import protect_process_memory

            protect_process_memory()
            edit = set_secret_variable(
                checkout, assignment, key, put, lambda: read_secret_input(key, None, stdin=False, keep=False)
            )
        else:
            edit = put(value)
        save_and_print(edit, form)
