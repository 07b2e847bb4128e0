"""Warn about secrets that a removed operator or node still knows (G14).

The warnings use only the deployments and trust roots, so they also cover removals made by editing files. Each
warning persists until main gives the secret a new value.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.keys.forced_rotations import Exposure, classify_exposure, keep_internal, manual_steps
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.origin import fetch_origin_state
from gitmesh.core.model.backup import CREDENTIAL, hand_command
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.deploy.secret_history import DeployHistory, SecretHistory
from gitmesh.repo.git.transport import RepoError
from gitmesh.text.wording import join_with_and
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.people import People, canonical_key, display_key, removed_person_keys
from gitmesh.vault.handed_secrets import predecessors


class ExposureCheck(Struct, frozen=True):
    """A comparison of a mesh's deployment history with its current files and their resolution.

    `include_manual` adds the secrets that must be changed by hand, for which no commit records the change.
    """

    history: DeployHistory
    files: Mapping[str, bytes]
    resolution: Resolution

    def key_warnings(self, keys: Collection[str], *, include_manual: bool) -> Iterator[str]:
        """Yield warnings about the secrets that the holders of `keys` still know."""
        people, keys_by_owner = People.read(self.files), dict[str, list[str]]()
        for key in sorted(keys):
            name = people.owner_of(key)
            keys_by_owner.setdefault(
                f"a key of {name}" if name else f"the key {display_key(key)}", []
            ).append(key)
        for who, each in keys_by_owner.items():
            yield from self._warnings(f"{who} was removed", self.history.of_person(each), "", include_manual)

    def leaving_node_warnings(self, *, include_manual: bool) -> Iterator[str]:
        """Yield warnings about secrets known to deployed nodes whose files have been removed."""
        for name in self.history.departing_nodes(self.resolution.mesh):
            yield from self._node_warnings(name, self.history.of_node(name), include_manual)

    def removed_node_warnings(self) -> Iterator[str]:
        """Yield warnings about secrets known to nodes that an earlier deployment removed."""
        for name, history in self.history.departed_nodes(self.resolution.mesh):
            yield from self._node_warnings(name, history, include_manual=False)

    def revoked_node_warnings(self) -> Iterator[str]:
        """Yield warnings about handed secrets whose current value a revoked node knows."""
        mesh = self.resolution.mesh
        for name, node in mesh.nodes.items():
            if node.state == "revoked" and not node.retired and mesh.handed:
                history = self.history.of_node(name)
                exposure = classify_exposure(self.resolution, history)
                if name in self.storage_holders():  # which is a failure
                    exposure.handed = [each for each in exposure.handed if each != CREDENTIAL]
                yield from self._handed_secret_warnings(f"{name} is revoked", history, exposure)

    def storage_holders(self) -> list[str]:
        """Return the revoked nodes that know the storage credential. `node replace` keeps every secret."""
        mesh = self.resolution.mesh
        is_used = any(each.handed == CREDENTIAL for each in self.resolution.secrets.values())
        return [
            name
            for name, node in sorted(mesh.nodes.items())
            if is_used and node.state == "revoked" and not node.retired and node.enrol is None
            if self._knows(self.history.of_node(name), CREDENTIAL)
        ]

    def _knows(self, history: SecretHistory, name: str) -> bool:
        """Return whether the recipient could read the current value of a handed secret."""
        blob = self.files.get(f"handed/{name}.yaml", b"")
        # Every sops file lists its recipients in plain text.
        opens = any(key.encode() in blob for key in history.opens)
        return opens or bool(history.handed & {self.resolution.mesh.handed.get(name), *predecessors(blob)})

    def _node_warnings(self, name: str, history: SecretHistory, include_manual: bool) -> Iterator[str]:
        # If the name has been reused, the command would revoke the wrong machine.
        revoke = "" if name in self.resolution.mesh.nodes else f"gitmesh node revoke {name}"
        return self._warnings(f"node {name} was removed", history, revoke, include_manual, is_node=True)

    def _warnings(
        self,
        prefix: str,
        history: SecretHistory,
        command: str,
        include_manual: bool,
        *,
        is_node: bool = False,
    ) -> Iterator[str]:
        """Yield warnings for one recipient's secrets. An empty `command` suggests `gitmesh rotate`."""
        exposure = classify_exposure(self.resolution, history)
        if is_node:
            exposure = keep_internal(self.resolution, exposure)
        if ids := list(exposure.rotatable):
            command = command or f"gitmesh rotate {' '.join(ids)}"
            yield (
                f"{prefix}, but main does not rotate the secrets that it received ({join_with_and(ids)}): "
                f"{command}"
            )
        yield from self._handed_secret_warnings(prefix, history, exposure)
        if include_manual:
            rest = Exposure(issued=exposure.issued, read_once=exposure.read_once, orphaned=exposure.orphaned)
            yield from (f"{prefix}: {each}" for each in manual_steps(rest))

    def _handed_secret_warnings(
        self, prefix: str, history: SecretHistory, exposure: Exposure
    ) -> Iterator[str]:
        """Yield a warning for each handed secret whose current value the recipient could read."""
        for name in exposure.handed:
            if self._knows(history, name):
                yield (
                    f"{prefix}, but had access to the current value of {name}; supply a new value: "
                    f"{hand_command(name)}"
                )


def status_exposures(main: RemoteState) -> tuple[list[str], list[Condition]]:
    """Return status warnings and failures about secrets on `main` that removed keys and nodes still know.

    Raises VerificationError and RepoError.
    """
    resolution, refused = main.resolve()
    if refused:
        return [], []  # the lists would be incomplete
    check = ExposureCheck(DeployHistory(main), main.tree.files, resolution)
    warnings = [
        *check.key_warnings(removed_person_keys(check.history.roots), include_manual=False),
        *check.leaving_node_warnings(include_manual=False),
    ]
    warnings += [*check.removed_node_warnings(), *check.revoked_node_warnings()]
    failures = []
    if holders := check.storage_holders():
        message = f"is a credential with which the revoked {join_with_and(holders)} can delete every backup"
        failures.append(Condition(CREDENTIAL, Reason.BACKUP_EXPOSED, message, Severity.FAILED))
    return list(dict.fromkeys(warnings)), failures


def approval_exposure_warnings(remote: RemoteState, resolution: Resolution, since: int) -> list[str]:
    """Return an approver's warnings about nodes being removed and keys removed after root `since`."""
    try:
        check = ExposureCheck(DeployHistory(remote), remote.tree.files, resolution)
        keys = removed_person_keys(check.history.roots[max(since - 1, 0) :])
        return [
            *check.key_warnings(keys, include_manual=True),
            *check.leaving_node_warnings(include_manual=True),
        ]
    except (VerificationError, RepoError) as error:
        return [f"cannot determine which secrets the removed keys and nodes received: {error}"]


def key_removal_warnings(checkout: Checkout, keys: Collection[str]) -> list[str]:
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
            with fetch_origin_state(checkout.folder) as main:
                check = ExposureCheck(DeployHistory(main), checkout.files, resolution)
                warnings += check.key_warnings(keys, include_manual=True)
    return warnings


def is_former_node(checkout: Checkout, name: str) -> bool:
    """Return whether a node was once deployed as `name` and is no longer in the checkout.

    Raises CommandError, VerificationError and RepoError.
    """
    with fetch_origin_state(checkout.folder) as main:
        past = DeployHistory(main)
        return name in past.departing_nodes(checkout.mesh) or any(
            each == name for each, _ in past.departed_nodes(checkout.mesh)
        )
