"""Warn about secrets that a removed operator or node still knows (G14).

The warnings use only the deployments and trust roots, so they also cover removals made by editing files. Each
warning persists until main gives the secret a new value.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.keys.forced_rotations import Exposure, classify_exposure, manual_steps
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.clone import look_at_origin
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.deploy.secret_history import DeployHistory, SecretHistory, keys_of
from gitmesh.repo.git.transport import RepoError
from gitmesh.report.wording import join_with_and
from gitmesh.trust.documents import Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.people import People, canonical_key, display_key


class ExposureCheck(Struct, frozen=True):
    """A comparison of a mesh's deployment history with its current files and their resolution.

    `include_manual` adds the secrets that must be changed by hand, for which no commit records the change.
    """

    past: DeployHistory
    files: Mapping[str, bytes]
    resolution: Resolution

    def of_keys(self, keys: Collection[str], *, whole: bool) -> Iterator[str]:
        """Yield warnings about the secrets that the holders of `keys` still know."""
        people, theirs = People.read(self.files), dict[str, list[str]]()
        for key in sorted(keys):
            name = people.named(key)
            theirs.setdefault(f"a key of {name}" if name else f"the key {display_key(key)}", []).append(key)
        for who, each in theirs.items():
            yield from self._warnings(f"{who} was removed", self.past.of_person(each), "", whole)

    def of_leaving(self, *, whole: bool) -> Iterator[str]:
        """Yield warnings about secrets known to deployed nodes whose files have been removed."""
        for name in self.past.leaving(self.resolution.mesh):
            yield from self._of_node(name, self.past.of_node(name), whole)

    def of_left(self) -> Iterator[str]:
        """Yield warnings about secrets known to nodes that an earlier deployment removed."""
        for name, history in self.past.left(self.resolution.mesh):
            yield from self._of_node(name, history, whole=False)

    def handed_to_revoked(self) -> Iterator[str]:
        """Yield warnings about handed secrets whose current value a revoked node knows."""
        mesh = self.resolution.mesh
        for name, node in mesh.nodes.items():
            if node.state == "revoked" and mesh.handed:
                history = self.past.of_node(name)
                exposure = classify_exposure(self.resolution, history)
                yield from self._handed(f"{name} is revoked", history, exposure)

    def _of_node(self, name: str, history: SecretHistory, whole: bool) -> Iterator[str]:
        # If the name has been reused, the command would revoke the wrong machine.
        revoke = "" if name in self.resolution.mesh.nodes else f"gitmesh node revoke {name}"
        return self._warnings(f"node {name} was removed", history, revoke, whole)

    def _warnings(self, gone: str, history: SecretHistory, command: str, whole: bool) -> Iterator[str]:
        """Yield warnings for one recipient's secrets. An empty `command` suggests `gitmesh rotate`."""
        exposure = classify_exposure(self.resolution, history)
        if ids := list(exposure.made):
            command = command or f"gitmesh rotate {' '.join(ids)}"
            yield (
                f"{gone}, but main does not rotate the secrets that it received ({join_with_and(ids)}): "
                f"{command}"
            )
        yield from self._handed(gone, history, exposure)
        if whole:
            rest = Exposure(issued=exposure.issued, kept=exposure.kept, waiting=exposure.waiting)
            yield from (f"{gone}: {each}" for each in manual_steps(rest))

    def _handed(self, gone: str, history: SecretHistory, exposure: Exposure) -> Iterator[str]:
        """Yield a warning for each handed secret whose current value the recipient could read."""
        digests = self.resolution.mesh.handed
        for name in exposure.handed:
            # Every sops file lists its recipients in plain text.
            opens = any(key.encode() in self.files.get(f"handed/{name}.yaml", b"") for key in history.opens)
            if opens or digests.get(name) in history.handed:
                yield (
                    f"{gone}, but had access to the current value of {name}; supply a new value: gitmesh "
                    f"hand {name}"
                )


def open_exposures(main: RemoteState) -> list[str]:
    """Return status warnings about secrets on `main` that removed keys and nodes still know.

    Raises VerificationError and RepoError.
    """
    resolution, refused = main.resolve()
    if refused:
        return []  # the list would be incomplete
    asking = ExposureCheck(DeployHistory(main), main.tree.files, resolution)
    warnings = [
        *asking.of_keys(removed_person_keys(asking.past.roots), whole=False),
        *asking.of_leaving(whole=False),
    ]
    return list(dict.fromkeys([*warnings, *asking.of_left(), *asking.handed_to_revoked()]))


def removed_person_keys(roots: list[Root]) -> set[str]:
    """Return the operator and recovery keys that appear in `roots` but not in the last of them."""
    return {key for each in roots for key in keys_of(each)} - keys_of(roots[-1])


def exposure_to_leavers(there: RemoteState, resolution: Resolution, since: int) -> list[str]:
    """Return an approver's warnings about nodes being removed and keys removed after root `since`."""
    try:
        asking = ExposureCheck(DeployHistory(there), there.tree.files, resolution)
        keys = removed_person_keys(asking.past.roots[max(since - 1, 0) :])
        return [*asking.of_keys(keys, whole=True), *asking.of_leaving(whole=True)]
    except (VerificationError, RepoError) as wrong:
        return [f"cannot determine which secrets the removed keys and nodes received: {wrong}"]


def exposure_to_keys(checkout: Checkout, keys: Collection[str]) -> list[str]:
    """Return the reveal requests to close and the secrets to change when `keys` are removed."""
    warnings = [
        f"a reveal request names a removed key; close the request: gitmesh reveal {id_} --done"
        for id_, key in checkout.mesh.reveals.items()
        if canonical_key(key) in keys
    ]
    resolution, refused = checkout.resolve()
    # If the history cannot be read now, `gitmesh status` reports the exposure later.
    with suppress(CommandError, VerificationError, RepoError):
        if not refused:
            with look_at_origin(checkout.folder) as main:
                asking = ExposureCheck(DeployHistory(main), checkout.files, resolution)
                warnings += asking.of_keys(keys, whole=True)
    return warnings


def was_node(checkout: Checkout, name: str) -> bool:
    """Return whether a node was once deployed as `name` and is no longer in the checkout.

    Raises CommandError, VerificationError and RepoError.
    """
    with look_at_origin(checkout.folder) as main:
        past = DeployHistory(main)
        return name in past.leaving(checkout.mesh) or any(
            each == name for each, _ in past.left(checkout.mesh)
        )
