"""Deliver a forge token to the controller's job through the vault.

The secret is `KIND URL TOKEN`, so that an edit to mesh.yaml cannot send the token to another server.
"""

from __future__ import annotations

import os
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.ci import COMMENTS_VARIABLE
from gitmesh.app.edits.save_edits import MeshEdit, edit_errors
from gitmesh.app.errors import CommandError
from gitmesh.app.keys.hand import hand_secret
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.controller_job import is_deploy
from gitmesh.core.model.reference import with_placeholders
from gitmesh.deploy.standby import STATUS_TOKEN_VARIABLE
from gitmesh.forge.base import Forge
from gitmesh.forge.client import ApiClient
from gitmesh.forge.connect import open_forge
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.edit import drop, put
from gitmesh.trust.secret import Secret

_REQUIREMENT = "forge-token"


def edit_status_token(checkout: Checkout, forge: Forge | None) -> MeshEdit:
    """Return the edit that gives the token of `forge` to the controller, or removes the token for None."""
    assignment, path, job = _find_controller_job(checkout)
    secret = f"{assignment}.{_REQUIREMENT}"
    settings = {
        ("requires", _REQUIREMENT): {"module": "secret", "source": "operator"},
        ("jobs", job, "env", STATUS_TOKEN_VARIABLE): {"file": f"${{{_REQUIREMENT}:value}}"},
        ("jobs", job, "env", COMMENTS_VARIABLE): "merged",
    }
    blob = checkout.files.get(path, b"")
    with edit_errors(path):
        for keys, value in settings.items():
            blob = put(blob, keys, value) if forge else drop(blob, keys)
    if forge is None:
        changes = {path: blob or None, f"handed/{secret}.yaml": None}
        return MeshEdit(checkout, changes, notes=["also revoke the token on the forge"])
    # Reject a mistyped token now, because the controller only logs a warning.
    hint = "create a token with the access that `gitmesh forge token --help` lists"
    ApiClient(forge.api_url, forge.token, hint).request("GET", forge.path)
    if forge.forbids_comments():
        warn(f"warning: this token can only set statuses; to comment, it needs {forge.comment_access}")
    login = Secret(f"{forge.kind} {forge.url} {forge.token}")
    edit = hand_secret(checkout.with_files({path: blob}), secret, lambda: login)
    return replace(edit, checkout=checkout, changes={path: blob, **edit.changes})


def lacks_comments(checkout: Checkout) -> bool:
    """Return whether a node runs the controller, but does not comment on merged pull requests."""
    try:
        _, path, _ = _find_controller_job(checkout)
    except CommandError:
        return False
    return COMMENTS_VARIABLE.encode() not in checkout.files.get(path, b"")


def open_status_forge() -> Forge:
    """Return a client with the token that the node passed to this job."""
    kind, url, token = Path(os.environ[STATUS_TOKEN_VARIABLE]).read_text().split()
    return open_forge(kind, url, token)


def _find_controller_job(checkout: Checkout) -> tuple[str, str, str]:
    """Return the controller's assignment, the editable file of its module, and the name of its job."""
    for id_, assignment in checkout.mesh.assignments.items():
        module = checkout.mesh.modules.get(assignment.module)
        if module is None or "mesh-controller" not in assignment.holds:
            continue
        path = (
            module.at.file
            if module.at.file.startswith("modules/")
            else f"modules/{module.source_name}/{OVERRIDE}"
        )
        for name, job in module.jobs.items():
            if is_deploy([with_placeholders(each) for each in job.spec.command]):
                return id_, path, name
    raise CommandError(
        "deployment statuses need a controller on a node, but none holds `mesh-controller`\n"
        "see `gitmesh help ci`"
    )
