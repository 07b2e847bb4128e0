"""What is said of who signed an approval, and of one that does not count."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.app.errors import CommandError
from gitmesh.repo.git.transport import without_credentials
from gitmesh.trust.errors import RESTORED, VerificationError, VerificationReason
from gitmesh.trust.keys import Algorithm, PublicKey
from gitmesh.trust.people import People, display_key
from gitmesh.trust.sshsig import VerifyingKey


def invalid_deploy_error(wrong: VerificationError, url: str, restored: str) -> CommandError:
    """What stands on the origin `url` as a failure; the command `restored` goes on from an older state."""
    if wrong.why in (VerificationReason.ROLLBACK, VerificationReason.EQUIVOCATION):
        return CommandError(
            f"the state of {without_credentials(url)} conflicts with the state seen earlier: {wrong}\n"
            f"run the following command only if origin was restored from a backup (see {RESTORED})",
            restored,
        )
    return CommandError(
        f"the deploy on {without_credentials(url)} failed verification for this mesh: {wrong}"
    )


def key_ids(keys: Iterable[VerifyingKey]) -> list[str]:
    """Keys as programs compare them."""
    return [display_key(each) for each in spelled_keys(keys)]


def describe_keys(keys: Iterable[VerifyingKey], people: People) -> str:
    """Keys as people compare them, and whose they are."""
    return ", ".join(map(people.describe, spelled_keys(keys)))


def spelled_keys(keys: Iterable[VerifyingKey]) -> list[str]:
    """Keys as a root spells them."""
    return [
        str(PublicKey(Algorithm.ED25519, each)) if isinstance(each, bytes) else str(each) for each in keys
    ]
