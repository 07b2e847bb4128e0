"""Load the controller's key and run deployments with it."""

from __future__ import annotations

import os
import time
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.approvals import invalid_deploy_error
from gitmesh.app.log import announce_lock_wait, warn
from gitmesh.app.workspace.checkout import find_enclosing_mesh
from gitmesh.app.workspace.deploy_hints import COMMIT_AND_SYNC
from gitmesh.app.workspace.origin import operator_access
from gitmesh.assess.rollouts import RolloutProgress, rollout_progress
from gitmesh.deploy.clock import is_clock_sync_pending
from gitmesh.deploy.run import ClockNotSetError, Controller, DeployResult
from gitmesh.deploy.standby import ROLE_VARIABLE, STANDBY, LeftToCiError
from gitmesh.host.node.home import CONTROLLER_CACHE
from gitmesh.host.node.installation import (
    CONTROLLER_KEY,
    NODE_FILE,
    NotEnrolledError,
    read_installation,
)
from gitmesh.repo.git.transport import PushRaceError
from gitmesh.text.safe import safe
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SigningKey, read_key

_RETRY_SECONDS = 15
"""The interval between attempts while waiting for a rollout or for the clock to be set."""


def load_controller(
    root: Path,
    *,
    origin: str | None,
    key: Path | None,
    cache: Path | None,
    credentials: Path | None,
    restored: bool,
) -> Controller:
    """Return a controller. The origin, key and cache default to those of the node under `root`."""
    key = key or root / CONTROLLER_KEY
    role = os.environ.get(ROLE_VARIABLE, "")
    if role == STANDBY and not key.exists():
        raise LeftToCiError("this node does not have the controller key")
    try:
        url, access = origin, operator_access(Path(), credentials)
        if url is None:
            node = read_installation(root)
            url, access = node.origin, replace(node.controller_access(), credentials=access.credentials)
        signing = read_key(key, SigningKey)
    except NotEnrolledError as error:
        if not key.exists() and not (root / NODE_FILE).exists() and find_enclosing_mesh():
            raise CommandError(
                "in a clone, `deploy` needs a terminal, and its options are the controller's\n"
                f"to publish your edits and wait for them: {COMMIT_AND_SYNC}\n"
                "to build a Dockerfile and deploy its image: gitmesh release NAME DIRECTORY\n"
                "to wait for commits that are already pushed or merged:",
                "gitmesh sync",
            ) from None
        raise CommandError(
            f"no --origin was given, and {error}\n"
            "to deploy your edits, change to the mesh's clone; to run the controller:",
            "gitmesh deploy --origin URL --key FILE",
        ) from None
    except FileNotFoundError:
        raise CommandError(
            f"the controller key {key} does not exist\n"
            "genesis created the key on the node that holds `mesh-vault`; if it is lost, see "
            "`gitmesh help lost-keys`",
            "gitmesh deploy --key FILE",
        ) from None
    if not url:
        raise UsageError("--origin is empty", "gitmesh deploy --origin URL")
    return Controller(
        cache=cache or root / CONTROLLER_CACHE,
        origin=url,
        key=signing,
        now=int(time.time()),
        access=access,
        restored=restored,
        on_wait=announce_lock_wait,
        unset=is_clock_sync_pending,
        role=role,
    )


def unfinished_rollouts(result: DeployResult, now: int) -> list[RolloutProgress]:
    if result.deploy is None:
        return []
    # Unreadable reports must not make the nodes appear silent.
    return list(
        rollout_progress(result.deploy, result.assignments, result.reports, 0 if result.unheard else now)
    )


def run_deploy(controller: Controller, wait_seconds: float) -> DeployResult:
    """Deploy once the clock is set, and repeat for up to `wait_seconds` during a rollout.

    Return the last result, with the refs pushed by all attempts. Raises CommandError and RepoError.
    """
    deadline, pushed = time.monotonic() + wait_seconds, dict[str, None]()
    shown = set[str]()
    while True:
        try:
            result = controller.deploy()
        except ClockNotSetError as error:
            warn(f"waiting: {error.message}")
        except PushRaceError:
            raise CommandError(
                "the deploy could not be pushed because another deploy was pushed first on every attempt",
                "gitmesh deploy",
            ) from None
        except VerificationError as error:
            raise invalid_deploy_error(error, controller.origin, "gitmesh deploy --restored") from None
        else:
            pushed |= dict.fromkeys(result.pushed)
            if (
                result.rollout is None
                or result.unheard is not None
                or time.monotonic() + _RETRY_SECONDS > deadline
            ):
                return replace(result, pushed=tuple(pushed))
            for each in unfinished_rollouts(result, controller.now):
                if (line := safe(f"{each.module} {each.condition.message}")) not in shown:
                    shown.add(line)
                    warn(line)
        time.sleep(_RETRY_SECONDS)
        controller = replace(controller, now=int(time.time()), restored=False)
