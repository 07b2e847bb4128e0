"""The step of `gitmesh start` that corrects the domain of an existing mesh."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.edits.assignment_draft import open_assignment
from gitmesh.app.edits.save_edits import Changes, edit_errors, write_changes
from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.publish.base import update_main
from gitmesh.app.publish.publisher import MeshChange, publish
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.repo.yaml.edit import put


class ChangeDomainStep(ShellStep, frozen=True, kw_only=True):
    """A step that runs in this process. Until main `is_pushed`, the first commit takes the change along."""

    place: Path
    first: FirstMachine
    is_pushed: bool
    script: str = ""
    purpose: str = "Change the domain."

    def run(self) -> str:
        if not self.is_pushed:
            checkout = open_mesh(self.place, quiet=True)
            write_changes(checkout, self._changes(checkout))
            return ""
        base = update_main(OperatorClone(self.place))
        changes = self._changes(open_mesh(self.place, base.commit))
        if proposal := publish(base, MeshChange(f"Change the domain to {self.first.domain}", changes)):
            raise CommandError(f"main is protected, so merge this change and pull it\n{proposal.describe()}")
        return ""

    def _changes(self, checkout: Checkout) -> Changes:
        first = self.first
        with edit_errors("mesh.yaml"):
            changes = {"mesh.yaml": put(checkout.files["mesh.yaml"], ["domain"], first.domain)}
        if first.outdated_email_file():
            draft, _ = open_assignment(checkout, f"caddy@{first.node}")
            draft.put(["values", "acme"], first.email)
            changes[draft.path] = draft.blob
        return checkout.differing(changes)
