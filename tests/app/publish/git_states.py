"""The states in which teams leave a repository, and what no git advice may undo in them.

Each state takes a `World` or `Team` whose clone is on an up-to-date main, and returns the mesh's folder.
"""

import shutil
import subprocess

from tests.world import git

LEAK = "leaked.txt"


def shell(folder, script):
    """Run a command line as if it were pasted into a terminal, and return its output."""
    done = subprocess.run(
        ["sh", "-ec", f"export GIT_EDITOR=true\n{script}"],
        cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def _clone_again(site, *options):
    shutil.rmtree(site.mesh)
    git(site.folder, "clone", "-q", *options, f"file://{site.bare}", "mesh")
    return site.mesh


def ordinary(site):
    return site.mesh


def subfolder(site):
    shell(
        site.mesh,
        "mkdir infra; git mv $(git ls-tree --name-only HEAD) infra; git commit -qm Move; git push -q",
    )
    return site.mesh / "infra"


def renamed(site):
    """The clone has not fetched since main became master."""
    git(site.bare, "branch", "-m", "main", "master")
    return site.mesh


def renamed_and_pruned(site):
    git(renamed(site), "fetch", "-q", "--prune")
    return site.mesh


def renamed_and_cloned(site):
    renamed(site)
    return _clone_again(site)


def rewound(site, then="true"):
    """A teammate has dropped main's last commit, which leaked a secret. The clone still has it."""
    shell(site.mesh, f"echo hunter2 > {LEAK}; git add {LEAK}; git commit -qm Leak; git push -q")
    shell(site.folder / "teammate", f"git pull -q; git reset -q --hard HEAD~; {then}; git push -qf")
    return site.mesh


def rewritten(site):
    return rewound(site, "echo Clean > clean.txt; git add clean.txt; git commit -qm Clean")


def rewritten_and_fetched(site):
    git(rewritten(site), "fetch", "-q")
    return site.mesh


def rewritten_and_detached(site):
    git(rewritten_and_fetched(site), "switch", "-q", "--detach")
    return site.mesh


def shallow(site):
    return _clone_again(site, "--depth=1")


def shallow_branch(site):
    git(site.bare, "branch", "feature", "main")
    return _clone_again(site, "--depth=1", "--branch=feature")


def detached(site):
    git(site.mesh, "switch", "-q", "--detach")
    return site.mesh


def ci_checkout(site):
    """Shallow and detached, with one branch that is not main, like a pull request's job."""
    git(site.bare, "branch", "feature", "main")
    shutil.rmtree(site.mesh)
    git(site.folder, "init", "-q", "mesh")
    git(site.mesh, "remote", "add", "origin", f"file://{site.bare}")
    shell(site.mesh, "git fetch -q --depth=1 origin feature; git switch -q --detach origin/feature")
    return site.mesh


RENAMED = (renamed, renamed_and_pruned, renamed_and_cloned)
REWRITTEN = (rewound, rewritten, rewritten_and_fetched, rewritten_and_detached)
UNSUPPORTED = (subfolder, *RENAMED)
PARTIAL = (shallow, shallow_branch, detached, ci_checkout)


def assert_nothing_is_undone(site, state):
    """Check that origin still reflects the deliberate change that led to `state`."""
    assert not git(site.bare, "log", "--all", "--format=%h", "--", LEAK), "the secret is back"
    if state in RENAMED:
        assert not git(site.bare, "branch", "--list", "main"), "main is back"
    if state is subfolder:
        assert {each.name for each in site.mesh.iterdir()} == {".git", "infra"}
        assert git(site.bare, "ls-tree", "--name-only", "main") == "infra"
