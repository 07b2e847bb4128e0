"""Operations on this machine as a node, and the errors that they share."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.remote.access import in_a_clone

if TYPE_CHECKING:
    from gitmesh.host.pull.pull_result import PullResult


def needs_root_error(error: PermissionError, command: str) -> CommandError:
    """Return an error that suggests running `command` with sudo."""
    return CommandError(
        f"{error.filename}: {error.strerror}\n"
        "run the command as the root user, or pass another directory with --root",
        f"sudo {command}",
    )


def file_error(error: OSError, root: Path, command: str | None = None) -> CommandError:
    """Return the error for a file under `root` that cannot be read or written."""
    return CommandError(f"{error.filename or root}: {error.strerror}", command)


def repin_root_hint(root: Path, error: Exception) -> str | None:
    """Return a command that pins another first trust root, or None unless the error is a root mismatch."""
    from gitmesh.host.node.installation import NODE_FILE
    from gitmesh.trust.envelope import DocumentKind
    from gitmesh.trust.errors import VerificationError, VerificationReason

    if (
        not isinstance(error, VerificationError)
        or error.why is not VerificationReason.DIGEST
        or error.document != DocumentKind.ROOT
    ):
        return None
    file = shlex.quote(str(root / NODE_FILE))
    return f"sudo sed -i \"s/^root_sha256: .*/root_sha256: 'HEX'/\" {file}"


def _now() -> int:
    return int(time.time())


def work_on_transfer(root: Path, id_: str, log: Callable[[str], None]) -> None:
    """Work on one of this node's data transfers until it has an outcome. Raises `CommandError`."""
    from gitmesh.app.remote.access import node_errors
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.pull.transfers.worker import run_worker

    with node_errors("pull"):
        run_worker(read_installation(root), id_, log)


def pull_once(
    root: Path,
    retry: bool = False,
    take_over: Collection[str] = (),
    timed: bool = False,
    progress: Callable[[str], None] = lambda _: None,
    *,
    on_wait: Callable[[str], None] | None = None,
) -> PullResult:
    """Run one pull, after waiting for any pull in progress. Raises `CommandError`.

    `take_over` names foreign containers to stop, and `timed` marks a pull started by the timer. Raises
    `VerificationError` or `RepoError` only if the node has no accepted deployment to fall back on.
    """
    from gitmesh.fsops import exclusive_lock
    from gitmesh.host.node.home import HOME, BusyError, DamagedStateError
    from gitmesh.host.node.installation import NODE_FILE, NotEnrolledError, read_installation
    from gitmesh.host.node.programs import ContainerError
    from gitmesh.host.pull.pipeline import pull as pull_node
    from gitmesh.host.runtimes.podman.takeover import UnknownContainerError
    from gitmesh.trust.keys import InvalidKeyError
    from gitmesh.vault.sops import SopsEncryptError, SopsReadError

    try:
        while True:
            with suppress(BusyError):
                return pull_node(
                    read_installation(root),
                    _now(),
                    retry,
                    take_over=take_over,
                    clock=_now,
                    timed=timed,
                    progress=progress,
                )
            with exclusive_lock(root / HOME, on_wait or announce_lock_wait):
                pass
    except NotEnrolledError as error:
        if in_a_clone() and not (root / NODE_FILE).exists():
            raise CommandError(
                "`pull` runs on a node, and this machine is not enrolled\n"
                "for newer images, run `gitmesh image update`; to make the nodes pull now:",
                "gitmesh sync",
            ) from None
        raise CommandError(str(error), "gitmesh enrol NODE --origin URL --root-sha256 HEX") from None
    except InvalidKeyError as error:
        raise CommandError(error.message, error.fix) from None
    except DamagedStateError as error:
        raise CommandError(f"{error}\n{error.fix}") from None
    except UnknownContainerError as error:
        raise UsageError(str(error)) from None
    except ContainerError as error:
        raise CommandError(str(error)) from None
    except (SopsReadError, SopsEncryptError) as error:
        raise CommandError(f"the vault's store: {error}") from None
    except PermissionError as error:
        raise needs_root_error(error, "gitmesh pull") from None
    except OSError as error:
        raise file_error(error, root) from None
