"""The repository through which applications' CI requests previews without any access to the mesh."""

from __future__ import annotations

from gitmesh.app.ci_files.generate import render_template
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.image_overrides import serving_image
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import PRODUCTION, Mesh, Module
from gitmesh.core.model.preview import PreviewCi
from gitmesh.forge.base import Forge, ForgePlan
from gitmesh.forge.settings import plan_creation
from gitmesh.trust.anchor import root_chain
from gitmesh.trust.root import merge_approves

APPLICATION_WORKFLOW = "application-workflow.yml"
_GUIDE = "`gitmesh help previews deploy-previews-from-ci`"
_RUNNERS = {"github": "ubuntu-latest", "gitea": "gitmesh-previews"}
"""Labels by forge. On a shared Gitea runner, a job that builds images could read the other jobs' secrets."""


def requests_repository(origin: Forge) -> Forge:
    return origin.sibling(f"{origin.name}-preview-requests")


def find_preview_obstacle(checkout: Checkout, origin: Forge, ci: PreviewCi) -> str | None:
    """Return why CI cannot safely deploy previews to this mesh, and the fix."""
    separate = f"remove `previews.ci` from mesh.yaml, and use a separate preview mesh (see {_GUIDE})"
    if origin.kind not in _RUNNERS:
        return f"only on GitHub and Gitea can gitmesh limit a CI credential to previews\n{separate}"
    if roots := root_chain(checkout.files):
        root = roots[-1].root
        if not any(merge_approves(root, key) for key in root.roles.deployer.keys):
            return (
                f"operators approve changes, and an approver's key in CI could change production\n{separate}"
            )
    for service in ci.services:
        assignments = checkout.assignments_of(service)
        if not assignments or any(each.environment == PRODUCTION or each.shared for each in assignments):
            return (
                f"{service} is not assigned, or serves production\n"
                "list only staging instances under `previews.ci.services` in mesh.yaml"
            )
    requests = requests_repository(origin)
    if (found := requests.repository()) and not found.private:
        return f"anyone could request a preview\nmake {requests.url} private"
    if not origin.is_writable_by(ci.account):
        return f"{ci.account} cannot push\ngive it write access to {origin.url}, and accept any invitation"
    return None


def plan_preview_requests(mesh: Mesh, origin: Forge, ci: PreviewCi) -> ForgePlan:
    """Plan the repository, its workflow, and the workflow that applications copy."""
    requests, kind = requests_repository(origin), origin.kind
    yield from plan_creation(requests)
    if kind == "gitea":
        # A reader's pull request brings its own workflow, which older versions run with secrets on a review.
        wanted = {"has_pull_requests": False}
        yield from requests.plan_values("protection", "disable pull requests", ("PATCH", ""), wanted)
    yield from requests.plan_ci(enabled=True)
    workflow = render_template(
        "preview-requests.yml",
        kind,
        runner=_RUNNERS[kind],
        mesh=origin.full_name,
        services=" ".join(ci.services),
    )
    yield from requests.plan_file(f".{kind}/workflows/preview.yml", workflow)
    example = render_template(
        "preview-application.yml",
        kind,
        service=ci.services[0],
        image=_image_repository(mesh.modules[ci.services[0]]),
        requests=f"{requests.api_url}{requests.path}/issues",
    )
    yield from requests.plan_file(APPLICATION_WORKFLOW, example)


def manual_preview_steps(requests: Forge, ci: PreviewCi) -> list[str]:
    steps = [f"store a token of {ci.account} as the Actions secret MESH_TOKEN of {requests.url}"]
    if requests.kind == "gitea":
        steps.append(f"register a runner with the label {_RUNNERS['gitea']} for only that repository")
        steps.append("register the application's runner for only its own repository, on another machine")
    return [*steps, f"copy its {APPLICATION_WORKFLOW} to the application's repository (see {_GUIDE})"]


def _image_repository(module: Module) -> str:
    image = serving_image(module) or next((each.image for each in module.containers.values()), "")
    return repository(image)
