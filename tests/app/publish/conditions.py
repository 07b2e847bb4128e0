"""Events around a push, staged with git's hooks."""

from tests.world import git

PASSWORD = "postgres://app:Tulip0123xq@db/app"


def once(hook, script):
    """Run a shell script the next time that git calls `hook`."""
    hook.parent.mkdir(exist_ok=True)
    hook.write_text(f'#!/bin/sh\nrm "$0"; unset GIT_DIR GIT_INDEX_FILE\n{script}\n')
    hook.chmod(0o755)


def commit_as_teammate(world, path, text):
    """Commit a file in the teammate's clone, and return the command that pushes it."""
    clone = world.folder / "teammate"
    (clone / path).write_text(text)
    git(clone, "add", path)
    git(clone, "commit", "-qm", "The teammate's change")
    return f"git -C {clone} push -q origin main"


def teammates_commit(world):
    return git(world.folder / "teammate", "rev-parse", "HEAD")


def before_next_push(world, script):
    once(world.mesh / ".git/hooks/pre-push", script)


def protect_main(world):
    hook = world.bare / "hooks/update"
    hook.write_text("#!/bin/sh\ntest $1 != refs/heads/main || { echo protected branch; exit 1; }\n")
    hook.chmod(0o755)


def pushed_branches(world):
    return {ref: commit for ref, commit in world.refs("refs/heads/").items() if not ref.endswith("/deploy")}


def clone_state(world):
    """Return everything in the clone that a command could disturb."""
    listings = (("status", "--short", "-uall"), ("diff",), ("diff", "--staged"), ("stash", "list"))
    return [git(world.mesh, *each) for each in listings]
