"""Recognise the repository layouts from which gitmesh cannot deploy.

The controller reads the top folder of origin's main. Checking and editing work anywhere, so they only warn.
"""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.log import warn
from gitmesh.app.workspace.local_git import git_output
from gitmesh.repo.git.origin_branches import describe_missing_main
from gitmesh.repo.git.ref_files import stored_commit
from gitmesh.text.safe import safe

LAYOUT_GUIDE = "gitmesh help repository"
_ORIGIN = "refs/remotes/origin/"


def warn_about_layout(folder: Path, *, origin_lacks_main: bool = False) -> None:
    """Log a warning if the mesh at `folder` cannot be deployed from its repository."""
    if problem := layout_problem(folder, origin_lacks_main=origin_lacks_main):
        warn(safe(f"warning: {problem}"))


def layout_problem(folder: Path, *, origin_lacks_main: bool = False) -> str | None:
    """Return why the mesh cannot be deployed from its repository, without contacting origin.

    A caller that has asked origin passes `origin_lacks_main`, because the clone may still list that branch.
    """
    if problem := subfolder_problem(folder):
        return problem
    return describe_missing_main("origin", ()) if origin_lacks_main or _has_lost_main(folder) else None


def subfolder_problem(folder: Path) -> str | None:
    """Return the problem if the mesh is inside a repository, but not at its top."""
    if (folder / ".git").exists() or not (folder / "mesh.yaml").is_file():
        return None
    if not (prefix := git_output(folder, "rev-parse", "--show-prefix")):
        return None
    return (
        f"this mesh is in the subfolder {prefix} of a git repository, but gitmesh deploys only a mesh at the "
        "top of its own repository"
    )


def has_origin_main(folder: Path) -> bool:
    """Return whether the clone has fetched origin's main."""
    ref = f"{_ORIGIN}main"
    return bool(stored_commit(folder, ref) or git_output(folder, "rev-parse", "--verify", "--quiet", ref))


def _has_lost_main(folder: Path) -> bool:
    """Return whether the clone should have origin's main, but has only other branches.

    CI checkouts and clones of a single topic branch lack main too, but do not follow origin's default branch.
    """
    if not (folder / ".git").exists() or has_origin_main(folder):
        return False
    default_branch = git_output(folder, "symbolic-ref", "--quiet", f"{_ORIGIN}HEAD")
    is_expected = default_branch or git_output(folder, "config", "--get", "branch.main.merge")
    return bool(is_expected and git_output(folder, "for-each-ref", "--count=1", _ORIGIN))
