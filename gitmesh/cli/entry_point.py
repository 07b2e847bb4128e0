"""The entry point of the `gitmesh` executable.

A node pulls every minute and usually finds nothing new. Detecting that is faster than importing Click, so a
plain pull checks first, and the CLI is loaded only if there is work to do. So do the controller's job
and the uploader of a database's log.
"""

from __future__ import annotations

import atexit
import gc
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise, takewhile
from pathlib import Path
from typing import NoReturn

from gitmesh.cli.exits import exit_broken_pipe, exit_interrupted


def main() -> NoReturn:
    """Run one command and exit."""
    # Skip garbage collection during imports, and the final collection at exit.
    gc.disable()
    atexit.register(gc.freeze)
    pull = parse_plain_pull(sys.argv[1:])
    try:
        if pull is not None:
            _exit_if_idle(*pull)
        elif sys.argv[1:] == ["deploy", "--if-changed"]:
            _exit_if_no_deploy_is_due(Path("/"))
        elif sys.argv[1:-1] == ["backup", "run", "--due"]:
            _exit_if_log_is_idle(Path("/"), sys.argv[-1])
        else:
            _begin_login(sys.argv[1:])
    except KeyboardInterrupt:
        exit_interrupted()
    except BrokenPipeError:
        exit_broken_pipe()
    from gitmesh.cli.main import main as run

    run()


def parse_plain_pull(arguments: Sequence[str]) -> tuple[Path, str] | None:
    """Return (root, format) for a `gitmesh pull` with no other options, or None for any other command."""
    if arguments[:1] != ["pull"]:
        return None
    from gitmesh.cli.output.pull_output import FORMS

    options = dict(zip(arguments[1::2], arguments[2::2], strict=False))
    form = options.get("--format", FORMS[0])
    if 2 * len(options) != len(arguments) - 1 or options.keys() - {"--root", "--format"} or form not in FORMS:
        return None
    return Path(options.get("--root", "/")), form


def _begin_login(arguments: Sequence[str]) -> None:
    """Log in to origin while a deploying command loads, because both take about as long."""
    arguments = list(takewhile("--".__ne__, arguments))  # the rest may be a container's command
    adds = len(arguments) > 1 and arguments[0] == "add" and not arguments[1].startswith("-")
    deploys = "--sync" in arguments or adds or arguments[:1] in (["release"], ["sync"])
    if not deploys or {"-h", "--help"}.intersection(arguments):
        return
    from gitmesh.app.log import if_interrupted

    if_interrupted("nothing was deployed")  # for the time that the command takes to load
    words = [part for each in arguments for part in each.split("=", 1)]
    repo = dict(pairwise(words)).get("--repo")
    with suppress(OSError, ValueError):  # the command reports these
        folders = [Path(repo)] if repo else [Path.cwd(), *Path.cwd().parents]
        if clone := next((each for each in folders if (each / "mesh.yaml").is_file()), None):
            from gitmesh.repo.git.origin_login import log_in_to_origin

            log_in_to_origin(clone)


def _exit_if_no_deploy_is_due(root: Path) -> None:
    from gitmesh.deploy.poll import poll_origin
    from gitmesh.host.node.home import CONTROLLER_CACHE
    from gitmesh.host.node.installation import NotEnrolledError, read_installation
    from gitmesh.repo.git.run import RepoError

    with suppress(NotEnrolledError, RepoError, OSError):  # the command reports these
        node = read_installation(root)
        if not poll_origin(root / CONTROLLER_CACHE, node.origin, node.controller_access(), int(time.time())):
            sys.exit(0)


def _exit_if_log_is_idle(root: Path, name: str) -> None:
    from gitmesh.host.node.log_idle import is_log_idle

    if is_log_idle(root, name):
        sys.exit(0)


def _exit_if_idle(root: Path, form: str) -> None:
    """Print the pull's result and exit if there is nothing new."""
    from gitmesh.cli.output.pull_output import print_pull
    from gitmesh.cli.pull_gate import wait_at_gate
    from gitmesh.host.pull.glance import glance

    if wait_at_gate(root):
        return  # a push has just been deployed
    now = int(time.time())
    result = glance(root, now, timed=form == "journal")
    if result is not None:
        code = print_pull(root, result, form, now)
        if form == "journal":
            from gitmesh.host.node.programs import has_systemd
            from gitmesh.host.pull.extra_pulls import (
                last_poll_time,
                load_watch,
                plan_follow_up,
                schedule_extra_pulls,
            )

            if has_systemd(root):
                schedule_extra_pulls(plan_follow_up(result, load_watch(root), now, last_poll_time(root)))
        sys.stdout.flush()
        sys.exit(code)
