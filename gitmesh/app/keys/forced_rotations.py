"""Find the secrets that a revoked node or operator received, and request their rotation (G14)."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.checks.trust_roots import verified_roots
from gitmesh.app.edits.request_edits import request_changes
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.origin import open_origin
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.internal_secrets import internal_secrets
from gitmesh.core.model.backup import hand_command, is_backup_password
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.replicas import assignment_nodes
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

    rotatable: dict[str, int] = field(default_factory=dict)
    """The generation to request for each secret that the vault or a backend can rotate."""
    handed: list[str] = field(default_factory=list)
    unused: list[str] = field(default_factory=list)
    """Handed secrets that nothing reads any more."""
    issued: list[str] = field(default_factory=list)
    read_once: list[str] = field(default_factory=list)
    """Generated secrets that the application reads only once, so an operator must change them there."""
    orphaned: list[str] = field(default_factory=list)
    """Secrets stored with orphaned data, which are used again if that data is reassigned."""
    cut_off: set[str] = field(default_factory=set)
    """Logins whose old value and sessions are removed without waiting for the consumer."""
    spared: set[str] = field(default_factory=set)
    """Shared logins whose `cut-off` entry is left from an earlier rotation, and must not force this one."""
    kept: list[str] = field(default_factory=list)
    """Passwords that are not rotated, because nobody can use them from outside their service."""
    history_gap: str = ""
    """The reason why these lists may be incomplete, or an empty string."""


def received_by_node(checkout: Checkout, name: str) -> Exposure:
    """Return the secrets that a node ever received, wherever they are used now.

    The vault's node received every secret. Raises RefusedError if the checkout does not resolve.
    """
    resolution = _resolve_or_refuse(checkout, f"the revocation of `{name}` could not be deployed")
    node = checkout.mesh.nodes.get(name)
    names = [name] if node is None or node.was is None else [name, node.was]
    history, current = (
        _read_secret_history(checkout, lambda origin: received.received_by_node(origin, names)),
        set[str](),
    )
    if node is not None and node.state != "revoked":
        vault = node_of(resolution.holders.get("mesh-vault", ""))
        current = set(resolution.secrets if name == vault else build_declarations(resolution)[name].secrets)
    return classify_exposure(resolution, history, current)


def received_by_person(checkout: Checkout, keys: Collection[str]) -> Exposure:
    """Return the secrets ever revealed to `keys`, which are SSH public keys or age recipients.

    A recovery key could read every secret in the vault. Raises RefusedError if the checkout does not resolve.
    """
    resolution = _resolve_or_refuse(checkout, "the secret rotations could not be deployed")
    short = {" ".join(each.split()[:2]) for each in keys}
    history = _read_secret_history(checkout, lambda origin: received.received_by_person(origin, short))
    current = {id_ for id_, key in checkout.mesh.reveals.items() if " ".join(key.split()[:2]) in short}
    if any(short.intersection(each.root.recovery.age) for each in verified_roots(checkout, keep=False)[-1:]):
        current = set(
            resolution.secrets
        )  # a rotation already on main may be deployed before the next trust root
    return classify_exposure(resolution, history, current & resolution.secrets.keys())


def received_by_old_vault(checkout: Checkout) -> Exposure:
    """Return the rotations that a revoked vault has performed or may still perform.

    It remains the vault until a trust root names another, and its successor inherits the values it generated.
    """
    mesh, exposure = checkout.mesh, Exposure()
    if not mesh.rotations:
        return exposure
    known_as, history = (
        checkout.resolve()[0].record.known_as,
        _read_secret_history(checkout, received.requested_before_revocation).received,
    )
    for id_, generation in sorted(mesh.rotations.items()):
        before = history.get(known_as(id_))
        if generation > (before.generation if before else 0) and id_ not in mesh.abandon:
            exposure.rotatable[id_] = generation + 1
    return exposure


def _resolve_or_refuse(checkout: Checkout, consequence: str) -> Resolution:
    """Return the resolution, or raise a RefusedError that states the `consequence` of its refusals."""
    resolution, refused = checkout.resolve()
    if refused:
        # Continuing would make the revocation look complete while missing some secrets.
        message = f"this commit does not resolve, so {consequence}; fix or revert the invalid change first"
        raise RefusedError(message, "gitmesh check")
    return resolution


def _read_secret_history(checkout: Checkout, read: Callable[[Origin], SecretHistory]) -> SecretHistory:
    """Return `read(origin)`. On failure, return an empty history with the error, so revocation proceeds."""
    try:
        return read(open_origin(checkout.folder, None, None, int(time.time()), restored=False))
    except (CommandError, RepoError, VerificationError) as error:
        return SecretHistory(gap=str(error))


def classify_exposure(
    resolution: Resolution, history: SecretHistory, current: Collection[str] = ()
) -> Exposure:
    """Group the secrets in `history` by required action.

    `current` adds the secrets that the present commit gives to the same recipient.
    """
    mesh, known_as = resolution.mesh, resolution.record.known_as
    generations = {known: each.generation for known, each in history.received.items()}
    for id_ in current:
        of = resolution.secrets[id_].of or id_
        generations[known_as(of)] = max(generations.get(known_as(of), 0), mesh.rotations.get(of, 0))
    by_stable_id = {known_as(id_): each for id_, each in resolution.secrets.items()}
    handed = set(mesh.handed) if history.whole_store else set[str]()
    handed |= {each.handed for each in history.received.values() if each.handed is not None}
    handed |= {
        each.handed
        for each in map(by_stable_id.get, generations)
        if each is not None and each.handed is not None
    }
    read = {each.handed for each in by_stable_id.values()} | {
        each.credential for each in mesh.registries.values()
    }
    exposure = Exposure(handed=sorted(handed & read), unused=sorted(handed - read), history_gap=history.gap)
    orphaned = {name for each in resolution.record.orphans.values() for name in (each.assignment, each.as_)}
    for known, generation in sorted(generations.items()):
        secret = by_stable_id.get(known)
        if is_backup_password(known):
            continue  # the next node starts a new generation
        if secret is None:
            gone = history.received[known]
            is_kept = gone.assignment in orphaned or known.partition(".")[0] in orphaned
            if gone.kind is SecretKind.MADE and gone.applier is None and is_kept:
                exposure.orphaned.append(gone.id)
        elif secret.handed is None:
            _classify_secret(exposure, secret, generation, mesh)
    return exposure


def _classify_secret(exposure: Exposure, secret: ResolvedSecret, generation: int, mesh: Mesh) -> None:
    """Add `secret` to the matching groups of `exposure`, given the `generation` that was received."""
    if secret.rotation == "never":
        (exposure.issued if secret.kind == "issued" else exposure.read_once).append(secret.id)
        return
    if secret.applier is not None:
        exposure.cut_off.add(secret.id)  # even if a rotation was requested since: it may still be waiting
    requested = mesh.rotations.get(secret.id, 0)
    if requested > generation and secret.id not in mesh.abandon:
        return  # a newer generation is already requested
    exposure.rotatable[secret.id] = max(requested, generation) + 1


def request_rotations(checkout: Checkout, exposure: Exposure) -> dict[str, bytes | None]:
    """Return the file changes that rotate the exposed secrets. Raise CommandError if a file is uneditable."""
    edits: dict[Keys, Json] = {(id_,): generation for id_, generation in exposure.rotatable.items()}
    edits |= {("abandon", id_): None for id_ in exposure.rotatable}
    edits |= {("cut-off", id_): None for id_ in sorted(exposure.spared)}
    mesh = checkout.mesh
    for id_ in sorted(exposure.cut_off):
        readers, listed = assignment_nodes(mesh, assignment_of(id_)), mesh.cut_off.get(id_, ())
        # The vault still awaits the other copies if an earlier request lists only some of them.
        if not listed or set(listed) < set(readers):
            edits["cut-off", id_] = list(readers)
    return request_changes(checkout, "rotations", edits) if edits else {}


def spare_survivors(mesh: Mesh, exposure: Exposure, lost: str) -> Exposure:
    """Return `exposure` without cutting off the logins that copies on other nodes share with a `lost` node.

    After the revocation, the services that had such copies may have lost their `replicas`, so every service
    on a remaining node counts.
    """
    was_revoked = lost not in mesh.nodes or mesh.nodes[lost].state == "revoked"
    remaining = {name for name, node in mesh.nodes.items() if name != lost and node.state != "revoked"}
    stolen = {name for name, node in mesh.nodes.items() if node.state == "revoked" and not node.retired}
    cut_off, spared = set(), set()
    for id_ in exposure.cut_off:
        readers, listed = assignment_nodes(mesh, assignment_of(id_)), mesh.cut_off.get(id_, ())
        if not (remaining.intersection(readers) and (was_revoked or len(readers) > 1)):
            cut_off.add(id_)
        elif listed and len(readers) > 1 and id_ in exposure.rotatable and stolen.isdisjoint(listed):
            spared.add(id_)
    return replace(exposure, cut_off=cut_off, spared=spared)


def keep_internal(resolution: Resolution, exposure: Exposure) -> Exposure:
    """Return `exposure` without rotating the passwords of private servers, which would stop every copy."""
    kept = sorted(exposure.rotatable.keys() & internal_secrets(resolution)) if exposure.rotatable else []
    rotatable = {id_: generation for id_, generation in exposure.rotatable.items() if id_ not in kept}
    return replace(exposure, rotatable=rotatable, kept=kept)


def stolen_key_advice(checkout: Checkout, keys: Collection[str]) -> list[str]:
    """Return the steps to take if one of these operator or recovery keys is compromised."""
    try:
        exposure = received_by_person(checkout, keys)
    except RefusedError as error:
        return [f"if the old key may be compromised, rotate the secrets that it could read: {error.message}"]
    secrets, exposure.rotatable = exposure.rotatable, {}
    rotate = [f"gitmesh rotate {' '.join(secrets)}"] if secrets else []
    return [f"if the old key may be compromised: {each}" for each in (*rotate, *manual_steps(exposure))]


def manual_steps(exposure: Exposure) -> Iterator[str]:
    """Yield a summary of the requested rotations, then the steps that the operator must take."""
    if exposure.rotatable:
        yield f"requested rotation of: {', '.join(exposure.rotatable)}"
    if exposure.kept:
        yield f"not rotated, because they work only inside their service: {', '.join(exposure.kept)}"
    for each in exposure.handed:
        yield f"supply a new value for {each}: {hand_command(each)}"
    for each in exposure.unused:
        yield f"revoke this unused secret at its issuer: {each}"
    for each in exposure.issued:
        yield f"have the provider issue a new value: {each}"
    for each in exposure.read_once:
        yield (
            "change this secret manually, because the application reads it only once (for an encryption "
            f"key, re-encrypt the data): {each}"
        )
    for each in exposure.orphaned:
        yield f"rotate this secret if its orphaned data is assigned again: {each}"
    if exposure.history_gap:
        yield f"more secrets may be exposed: {exposure.history_gap}"
