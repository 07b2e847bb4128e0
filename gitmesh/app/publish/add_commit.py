"""Commit and push the result of `gitmesh add`."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.frozen_text import ADD_COMMIT_PREFIX


class AddCommit(OperatorClone, frozen=True):
    """The commit that adds `module`, in the clone at `folder`. Its methods raise CommandError."""

    module: str

    def title(self, node: str = "") -> str:
        return f"{ADD_COMMIT_PREFIX}{self.module}@{node}"

    def proposed_branches(self) -> dict[str, str]:
        """Return origin's branches that add the module and await a merge, by node."""
        listing = ("for-each-ref", "--format=%(refname:lstrip=3)", "--no-merged=origin/main")
        found = {}
        for branch in self.git(*listing, "refs/remotes/origin/add-*").splitlines():
            subjects = self.git("log", "--format=%s", f"origin/main..origin/{branch}", "--")
            for node in re.findall(rf"(?m)^{re.escape(self.title())}([\w-]+)$", subjects):
                # After a squash or rebase, only the assignment's history shows the merge.
                path = f"assignments/{node}/{self.module}.yaml"
                if not self.git("rev-list", "-1", f"origin/{branch}..origin/main", "--", path):
                    found[node] = branch
        return found

    def unshown_password_marker(self, node: str) -> Path:
        """Return the path of a marker that exists from the commit until the first password is shown."""
        common = self.git("rev-parse", "--path-format=absolute", "--git-common-dir")
        return Path(common) / f"gitmesh-unshown-{self.module}@{node}"


def is_in_sync_with_origin(folder: Path, *unchanged: str) -> bool:
    """Return whether the clone is on main at origin's last fetched commit, with these paths unchanged.

    If so, committing and pushing the paths publishes none of the operator's other work.
    """
    command = ["git", "-C", str(folder), "status", "--porcelain=v2", "--branch", "--", *(unchanged or ["."])]
    lines = subprocess.run(command, capture_output=True, errors="replace", check=False).stdout.splitlines()
    is_clean = not unchanged or all(each.startswith("#") for each in lines)
    return is_clean and {"# branch.head main", "# branch.ab +0 -0"} <= set(lines)
