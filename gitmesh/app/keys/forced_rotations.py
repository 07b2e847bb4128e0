"""Find the secrets that a revoked node or operator received, and request their rotation (G14)."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator

from msgspec import Struct, field

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.clone import open_origin
from gitmesh.app.workspace.request_edits import with_entries
from gitmesh.app.workspace.trust_roots import roots_in
from gitmesh.core.compose.declarations import compose
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.resolve.bindings import ResolvedSecret
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy import secret_history as received
from gitmesh.deploy.remote_state import Origin
from gitmesh.deploy.secret_history import SecretHistory
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.load.drop_ins import Keys
from gitmesh.trust.documents import SecretKind
from gitmesh.trust.errors import VerificationError


class Exposure(Struct):
    """The secrets that a node or operator received and that are unchanged, grouped by required action."""

    made: dict[str, int] = field(default_factory=dict)
    """The generation to request for each secret that the vault or a backend can rotate."""
    handed: list[str] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)
    """Handed secrets that nothing reads any more."""
    issued: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    """Generated secrets that the application reads only once, so an operator must change them there."""
    waiting: list[str] = field(default_factory=list)
    """Secrets stored with orphaned data, which are used again if that data is reassigned."""
    at_once: set[str] = field(default_factory=set)
    """Logins whose old value and sessions are removed without waiting for the consumer."""
    unknown: str = ""
    """The reason why these lists may be incomplete, or an empty string."""


def received_by_node(checkout: Checkout, name: str) -> Exposure:
    """Return the secrets that a node ever received, wherever they are used now.

    The vault's node received every secret. Raises RefusedError if the checkout does not resolve.
    """
    resolution = _resolved(checkout, f"the revocation of `{name}` could not be deployed")
    node = checkout.mesh.nodes.get(name)
    names = [name] if node is None or node.was is None else [name, node.was]
    history, current = _history(checkout, lambda origin: received.received_by_node(origin, names)), set[str]()
    if node is not None and node.state != "revoked":
        vault = node_of(resolution.holders.get("mesh-vault", ""))
        current = set(resolution.secrets if name == vault else compose(resolution)[name].secrets)
    return classify_exposure(resolution, history, current)


def received_by_person(checkout: Checkout, keys: Collection[str]) -> Exposure:
    """Return the secrets ever revealed to `keys`, which are SSH public keys or age recipients.

    A recovery key could read every secret in the vault. Raises RefusedError if the checkout does not resolve.
    """
    resolution = _resolved(checkout, "the secret rotations could not be deployed")
    short = {" ".join(each.split()[:2]) for each in keys}
    history = _history(checkout, lambda origin: received.received_by_person(origin, short))
    current = {id_ for id_, key in checkout.mesh.reveals.items() if " ".join(key.split()[:2]) in short}
    if any(short.intersection(each.root.recovery.age) for each in roots_in(checkout, keep=False)[-1:]):
        current = set(
            resolution.secrets
        )  # a rotation already on main may be deployed before the next trust root
    return classify_exposure(resolution, history, current & resolution.secrets.keys())


def received_by_old_vault(checkout: Checkout) -> Exposure:
    """Return the rotations that a revoked vault has performed or may still perform.

    It remains the vault until a trust root names another, and its successor inherits the values it generated.
    """
    mesh, found = checkout.mesh, Exposure()
    if not mesh.rotations:
        return found
    known_as, had = checkout.resolve()[0].record.known_as, _history(checkout, received.made_while_trusted).had
    for id_, generation in sorted(mesh.rotations.items()):
        before = had.get(known_as(id_))
        if generation > (before.generation if before else 0) and id_ not in mesh.abandon:
            found.made[id_] = generation + 1
    return found


def _resolved(checkout: Checkout, why: str) -> Resolution:
    """Resolve the checkout. If it has refusals, raise a RefusedError that states the `consequence`."""
    resolution, refused = checkout.resolve()
    if refused:
        # Continuing would make the revocation look complete while missing some secrets.
        message = f"this commit does not resolve, so {why}; fix or revert the invalid change first"
        raise RefusedError(message, "gitmesh check")
    return resolution


def _history(checkout: Checkout, read: Callable[[Origin], SecretHistory]) -> SecretHistory:
    """Read a secret history from origin. On failure, return only the gap so that revocation proceeds."""
    try:
        return read(open_origin(checkout.folder, None, None, int(time.time()), restored=False))
    except (CommandError, RepoError, VerificationError) as wrong:
        return SecretHistory(gap=str(wrong))


def classify_exposure(
    resolution: Resolution, history: SecretHistory, current: Collection[str] = ()
) -> Exposure:
    """Group the secrets in `history` by required action.

    `current` adds the secrets that the present commit gives to the same recipient.
    """
    mesh, known_as = resolution.mesh, resolution.record.known_as
    had = {known: each.generation for known, each in history.had.items()}
    for id_ in current:
        of = resolution.secrets[id_].of or id_
        had[known_as(of)] = max(had.get(known_as(of), 0), mesh.rotations.get(of, 0))
    called = {known_as(id_): each for id_, each in resolution.secrets.items()}
    handed = set(mesh.handed) if history.all_of_it else set[str]()
    handed |= {each.handed for each in history.had.values() if each.handed is not None}
    handed |= {each.handed for each in map(called.get, had) if each is not None and each.handed is not None}
    read = {each.handed for each in called.values()} | {each.credential for each in mesh.registries.values()}
    found = Exposure(handed=sorted(handed & read), unread=sorted(handed - read), unknown=history.gap)
    orphaned = {name for each in resolution.record.orphans.values() for name in (each.assignment, each.as_)}
    for known, generation in sorted(had.items()):
        secret = called.get(known)
        if secret is None:
            gone = history.had[known]
            is_kept = gone.assignment in orphaned or known.partition(".")[0] in orphaned
            if gone.kind is SecretKind.MADE and gone.applier is None and is_kept:
                found.waiting.append(gone.id)
        elif secret.handed is None:
            _sort(found, secret, generation, mesh)
    return found


def _sort(found: Exposure, secret: ResolvedSecret, generation: int, mesh: Mesh) -> None:
    """Add `secret` to the matching groups of `exposure`, given the `generation` that was received."""
    if secret.rotation == "never":
        (found.issued if secret.kind == "issued" else found.kept).append(secret.id)
        return
    if secret.applier is not None:
        found.at_once.add(secret.id)  # even if a rotation was requested since: it may still be waiting
    requested = mesh.rotations.get(secret.id, 0)
    if requested > generation and secret.id not in mesh.abandon:
        return  # a newer generation is already requested
    found.made[secret.id] = max(requested, generation) + 1


def request_rotations(checkout: Checkout, exposure: Exposure) -> dict[str, bytes | None]:
    """Return the file changes that rotate the exposed secrets. Raise CommandError if a file is uneditable."""
    edits: dict[Keys, Json] = {(id_,): generation for id_, generation in exposure.made.items()}
    edits |= {("abandon", id_): None for id_ in exposure.made}
    cut_off = checkout.mesh.cut_off
    edits |= {("cut-off", id_): [node_of(id_)] for id_ in sorted(exposure.at_once) if not cut_off.get(id_)}
    return with_entries(checkout, "rotations", edits) if edits else {}


def stolen_key_advice(checkout: Checkout, keys: Collection[str]) -> list[str]:
    """Return the steps to take if one of these operator or recovery keys is compromised."""
    try:
        exposure = received_by_person(checkout, keys)
    except RefusedError as wrong:
        return [f"if the old key may be compromised, rotate the secrets that it could read: {wrong.message}"]
    secrets, exposure.made = exposure.made, {}
    rotate = [f"gitmesh rotate {' '.join(secrets)}"] if secrets else []
    return [f"if the old key may be compromised: {each}" for each in (*rotate, *manual_steps(exposure))]


def manual_steps(received: Exposure) -> Iterator[str]:
    """Yield a summary of the requested rotations, then the steps that the operator must take."""
    if received.made:
        yield f"requested rotation of: {', '.join(received.made)}"
    for each in received.handed:
        yield f"supply a new value for {each}: gitmesh hand {each}"
    for each in received.unread:
        yield f"revoke this unused secret at its issuer: {each}"
    for each in received.issued:
        yield f"have the provider issue a new value: {each}"
    for each in received.kept:
        yield (
            "change this secret manually, because the application reads it only once (for an encryption "
            f"key, re-encrypt the data): {each}"
        )
    for each in received.waiting:
        yield f"rotate this secret if its orphaned data is assigned again: {each}"
    if received.unknown:
        yield f"more secrets may be exposed: {received.unknown}"
