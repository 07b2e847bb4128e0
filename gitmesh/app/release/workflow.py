"""Write the workflow with which an application's repository releases itself."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.ci_files.generate import render_template
from gitmesh.app.errors import UsageError
from gitmesh.app.log import warn
from gitmesh.app.nodes.own_wheel import WHEEL
from gitmesh.app.release.incomplete import separately_fetched_paths
from gitmesh.app.release.request import ReleaseRequest
from gitmesh.app.release.source import BuildSecret, BuildSource
from gitmesh.app.release.target import build_architecture, pin_owners, released_lines, released_services
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import committed_text, git_output
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.mesh import Registry
from gitmesh.core.model.wording import first_and_more

_ARM_RUNNER = "ubuntu-24.04-arm"
_WORKFLOW_FOLDERS = {"github": (".github/workflows",), "gitea": (".gitea/workflows", ".github/workflows")}
"""Each forge reads only the first of its directories that exists."""
_TOKEN_PERMISSIONS = {"github": "write access to Contents and Pull requests", "gitlab": "the scope api"}
_EXPOSURE_WARNING = (
    "warning: anyone who can push to the application can read MESH_TOKEN, and with it change every service "
    "of the mesh, unless main requires a review or operators sign approvals; GitHub Free cannot protect a "
    "private repository's main (see `gitmesh help ci`)"
)
_GLOB_CHARACTER = re.compile(r"[*?+!\[\]\\]")


class WrittenWorkflow(Struct, frozen=True):
    """The workflow's `file`, and the `steps` that remain for the operator."""

    file: Path
    steps: Sequence[str]


def write_workflow(request: ReleaseRequest, kind: str) -> WrittenWorkflow:
    """Write the workflow for the forge `kind` into the application's clone. Raises CommandError."""
    service, checkout = request.service, open_mesh(request.service.folder).require_settings()
    if (forge := reviewed_forge(checkout.folder)) is None:
        raise UsageError("CI can open pull requests only for a mesh on a forge", "gitmesh forge setup URL")
    if (top := git_output(request.source.folder, "rev-parse", "--show-toplevel")) is None:
        raise UsageError(f"{request.source.folder} is not in a git repository, which a workflow needs")
    if not (services := released_services(checkout, service.name, service.node)):
        raise UsageError(f"the mesh has no service `{service.name}` yet\nrelease it once without --workflow")
    if any(service.wishes.environment not in (None, each.environment) for each in services):
        raise UsageError(f"{service.name} does not run in `{service.wishes.environment}`", "gitmesh list")
    lines = released_lines(checkout, pin_owners(checkout, services), request.repository, request.containers)
    nodes = [require_node(checkout.mesh, each.node) for each in services]
    architecture = build_architecture(checkout, nodes, request.architecture, services)

    root = Path(top).resolve()
    if any("arch" not in node.machine for node in nodes):  # the job cannot ask the node
        request = replace(request, architecture=architecture)
    if secrets := [BuildSecret(each.id) for each in request.source.secrets]:  # the job has no such files
        request = replace(request, source=replace(request.source, secrets=secrets))
    file = workflow_folder(root, kind) / f"release-{service.name}.yml"
    arguments = _release_arguments(request, root)
    content = render_template(
        "release-application.yml",
        kind,
        runner=_ARM_RUNNER if (kind, architecture) == ("github", "arm64") else "ubuntu-latest",
        service=service.name,
        filters="\n    ".join(push_filters(request.source, root, file)),
        mesh=forge.url.rstrip("/").removesuffix(".git"),
        forge=forge.kind,
        build_secrets="".join(
            f"\n          {each.variable}: ${{{{ secrets.{_forge_secret(each)} }}}}" for each in secrets
        ),
        arguments=arguments,
    )

    if file.exists() and file.read_bytes() != content and not request.is_confirmed:
        raise UsageError(f"{file} already exists with other content\nto replace it, pass --yes")
    file.parent.mkdir(parents=True, exist_ok=True)
    fsops.write(file, content, 0o644)
    warn(_EXPOSURE_WARNING)
    steps = [
        f"store a token for {forge.url} as the application's secret MESH_TOKEN; it must push branches and "
        f"open pull requests ({_TOKEN_PERMISSIONS.get(forge.kind, 'the scope write:repository')})",
        _registry_step(checkout, registry_of(lines[0].repository)),
        *_checkout_steps(request.source),
        *_build_steps(request),
        f"commit and push {file.relative_to(root)}",
    ]
    if WHEEL not in committed_text(checkout.folder, "origin/main", f".{forge.kind}/requirements.txt"):
        steps.insert(0, "run `gitmesh upgrade`, because the job installs the gitmesh of the mesh's CI")
    return WrittenWorkflow(file, steps)


def workflow_folder(root: Path, kind: str) -> Path:
    """Return the directory that the forge reads today. Creating another could turn off its workflows."""
    folders = [root / each for each in _WORKFLOW_FOLDERS[kind]]
    return next((each for each in folders if any(each.glob("*"))), folders[0])


def push_filters(source: BuildSource, root: Path, workflow: Path) -> list[str]:
    """Return the YAML lines that select the pushes which can change the image."""
    filters = [f"branches: [{json.dumps(_default_branch(root))}]"]
    if source.folder == root:
        return filters

    def pattern(path: Path) -> str:
        return _GLOB_CHARACTER.sub(r"\\\g<0>", path.relative_to(root).as_posix())

    paths = [f"{pattern(source.folder)}/**", pattern(workflow)]
    if not source.dockerfile.is_relative_to(source.folder):
        paths += [pattern(source.dockerfile), f"{pattern(source.dockerfile)}.*ignore"]
    return [*filters, f"paths: {json.dumps(paths, ensure_ascii=False)}"]


def _release_arguments(request: ReleaseRequest, root: Path) -> str:
    """Return the arguments that repeat the request from the root of the application's repository."""
    service, dockerfile = request.service, request.source.dockerfile
    if not dockerfile.is_relative_to(root):
        raise UsageError(f"{dockerfile} is outside the repository {root}, so CI could not read it")
    words = [f"{service.name}@{service.node}" if service.node else service.name, *request.build_words(root)]
    if request.engine:  # the engines read different ignore files
        words.append(f"--engine={request.engine}")
    return script_arguments(words)


def _checkout_steps(source: BuildSource) -> list[str]:
    """Return the steps that complete the job's checkout. Its token may be unable to read a submodule."""
    submodules, lfs_files = separately_fetched_paths(source)
    fix = "replace its first step with actions/checkout, and set `fetch-depth: 100`"
    steps = []
    if submodules:
        steps.append(
            f"the workflow does not check out submodules, but the build uses {first_and_more(submodules)}: "
            f"{fix}, `submodules: recursive` and, for a private submodule, `token`"
        )
    if lfs_files:
        steps.append(
            f"the workflow does not fetch Git LFS files, but the build uses {first_and_more(lfs_files)}: "
            f"{fix} and `lfs: true`"
        )
    return steps


def _build_steps(request: ReleaseRequest) -> list[str]:
    """Return the steps that give the job what the build takes from this machine."""
    secrets = request.source.secrets
    unset = [each for each in request.source.arguments if "=" not in each]
    steps = [f"set the build argument {each} under `env` in the workflow's last step" for each in unset]
    steps += (f"store the build secret {each.id} as its secret {_forge_secret(each)}" for each in secrets)
    if request.engine == "podman":
        steps.append("check that the runner has podman, or remove --engine from the workflow's last step")
    return steps


def _forge_secret(secret: BuildSecret) -> str:
    """Return the secret's name at the forge, which reserves names such as GITHUB_TOKEN."""
    return f"BUILD_{secret.variable.upper()}"


def script_arguments(words: Sequence[str]) -> str:
    """Quote the words for one line of a step's script. Raises UsageError."""
    line = shlex.join(words)
    # The forge expands an expression before the shell reads the quotes, so a commit's subject could run.
    if "${{" in line or not line.isprintable():
        raise UsageError(
            "a workflow cannot hold an argument with `${{`, a line break or a control character\n"
            "pass --build-arg KEY without a value, and set KEY under `env` in the workflow's last step"
        )
    return line


def _default_branch(root: Path) -> str:
    default = git_output(root, "symbolic-ref", "--short", "refs/remotes/origin/HEAD") or ""
    local = git_output(root, "branch", "--list", "--format=%(refname:short)", "main", "master") or ""
    return default.removeprefix("origin/") or local.partition("\n")[0] or "main"


def _registry_step(checkout: Checkout, host: str) -> str:
    if assignment := checkout.mesh.registries.get(host, Registry()).assignment:
        return (
            f"store the output of `gitmesh reveal {assignment}.admin --now` as its secret REGISTRY_PASSWORD"
        )
    return f"store a login that can push to {host} as its secrets REGISTRY_USER and REGISTRY_PASSWORD"
