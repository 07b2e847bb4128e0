"""Sign in with the credentials of this node's consumers, and confirm those that work (D2)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, CheckSpec, Declaration
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.rotation import Phase
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import (
    BackendDownError,
    BackendTimeoutError,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
)
from gitmesh.host.fill.holes import (
    VAULT,
    Filler,
    SecretValue,
    UnfilledHoleError,
    Values,
    awaiting_data_message,
    awaiting_stamp_message,
    copy_instructions,
)
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledDeclaration, UnconfirmedStop, assign_command
from gitmesh.host.node.expectations import is_stamped_here
from gitmesh.host.node.outbox import last_confirms, load_outbox
from gitmesh.host.providers.arrivals import copied_before, forget_ended_moves, note_arrival, why_outdated
from gitmesh.host.providers.login_checks import MissingStampError, NoCheckError, authenticate
from gitmesh.host.providers.provision import MAX_ERROR_LENGTH, ProvisionResult, confirms_value
from gitmesh.trust.documents import Confirm


def sign_in_all(
    declaration: Declaration,
    running: Collection[str],
    values: Values,
    *,
    confirmed: Mapping[str, Confirm],
    provision_result: ProvisionResult,
    healthy: Collection[str] = (),
) -> None:
    """Test each consumer credential once per version, recording the outcome in `provision_result`.

    If a contract has no login check, a new value is confirmed once its consumer is listed in `healthy` (D2).
    """
    filler = Filler(declaration, values)
    for id_, spec in sorted(declaration.assignments.items()):
        for name, check in spec.checks.items():
            value, last = values.secrets.get(check.secret), confirmed.get(check.secret)
            if value is not None and name in spec.moving and value.by not in (None, spec.moving[name]):
                # Preserve any sign-in at the new provider; `_forgotten_move_messages` relies on it.
                if _has_signed_in(last, value):
                    _confirm_sign_in(provision_result, check.secret, value)
                continue
            if value is None or id_ not in running:
                continue
            confirm = provision_result.confirms.get(check.secret)
            if confirm is not None and not confirms_value(confirm, value):
                continue  # the local provider is confirming another version, so this one is not needed
            moves = value.phase in (Phase.MOVE, Phase.BACK)
            if check.check == "none" and moves and id_ not in healthy:
                continue
            if _has_signed_in(last, value):
                _confirm_sign_in(provision_result, check.secret, value)
                continue
            try:
                _sign_in(filler, id_, check, value)
            except NoCheckError:
                provision_result.not_run.append(
                    f"{id_}: skipped because this node cannot run it: check {check.check}"
                )
            except BackendDownError:
                on = declaration.secrets[check.secret].by or VAULT
                provision_result.waiting.append(Dependency(id_, on, check.secret))
            except SessionLimitError:
                _confirm_sign_in(provision_result, check.secret, value)
            except (BackendTimeoutError, RejectedError, UnfilledHoleError) as error:
                why = (
                    f"{error}; {_missing_resource_hint(spec, name)}"
                    if isinstance(error, ResourceGoneError)
                    else error
                )
                provision_result.failed.append((id_, f"could not sign in for {check.secret}: {why}"))
                if value.phase is not Phase.CURRENT:
                    confirm = confirm or Confirm(value.slot, value.version)
                    provision_result.confirms[check.secret] = replace(
                        confirm, wrong=str(error)[:MAX_ERROR_LENGTH]
                    )
            else:
                _confirm_sign_in(provision_result, check.secret, value)


def hold_until_copied(
    root: RootDir,
    bundle: OpenedBundle,
    filled: FilledDeclaration,
    unstopped: Callable[[Collection[str]], UnconfirmedStop | None],
) -> FilledDeclaration:
    """Return `filled` with services stopped if their new provider lacks data marked as moved (G8).

    The login predates the commit and proves nothing, so the node signs in to check before anything starts.
    `unstopped` finds a former instance of the service that may still write to the old provider.
    """
    declaration, values, stopped = bundle.declaration, bundle.values, dict[str, dict[str, str]]()
    vault, filler = bundle.verified.trusted.root.roles.vault.seal, Filler(declaration, values)
    for id_, why in filled.awaiting_data.items():
        confirmed = last_confirms(load_outbox(root), node_of(id_), vault)
        stopped[id_] = dict(why) | copied_before(root, declaration, id_, why)
        stopped[id_] |= _forgotten_move_messages(declaration, values, confirmed, id_)
    for id_, each in filled.assignments.items():
        for name in sorted(each.spec.bring.keys() & each.spec.checks.keys()):
            check = each.spec.checks[name]
            value, by = values.secrets.get(check.secret), declaration.secrets[check.secret].by
            last = last_confirms(load_outbox(root), node_of(id_), vault).get(check.secret)
            if value is None or _has_signed_in(last, value):
                continue
            if problem := unstopped(each.spec.ran_as) or why_outdated(root, declaration, id_, name):
                stopped.setdefault(id_, {})[name] = str(problem)
                continue
            stamp = each.spec.stamps[name].stamp if name in each.spec.stamps else None
            if stamp is not None and is_stamped_here(root, f"{id_}.{name}", stamp):
                stamp = None
            try:
                _sign_in(filler, id_, check, value, stamp)
            except NoCheckError:
                continue
            except MissingStampError:
                stopped.setdefault(id_, {})[name] = awaiting_stamp_message(by, each.spec, name)
            except ResourceGoneError:
                stopped.setdefault(id_, {})[name] = awaiting_data_message(by, each.spec, name)
            except (
                BackendDownError,
                SessionLimitError,
                BackendTimeoutError,
                RejectedError,
                UnfilledHoleError,
            ) as error:
                if isinstance(error, SessionLimitError) and stamp is None:
                    continue  # the login was accepted, and there is no stamp to check
                message = f"the service is stopped until the node can verify that {by} has its data: {error}"
                stopped.setdefault(id_, {})[name] = message
            else:
                note_arrival(root, declaration, id_, name)
    forget_ended_moves(root, declaration)
    ready = {id_: each for id_, each in filled.assignments.items() if id_ not in stopped}
    return replace(filled, assignments=ready, awaiting_data={**filled.awaiting_data, **stopped})


def _forgotten_move_messages(
    declaration: Declaration, values: Values, confirmed: Mapping[str, Confirm], id_: str
) -> dict[str, str]:
    """Return a warning for each moving requirement that has already used its new provider.

    The record has lost that move, so the usual copy instructions would overwrite current data.
    """
    spec, found = declaration.assignments[id_], {}
    for name in sorted(spec.moving.keys() & spec.checks.keys()):
        secret = spec.checks[name].secret
        value, last, by = values.secrets.get(secret), confirmed.get(secret), declaration.secrets[secret].by
        if value is None or value.by != by or by == spec.moving[name]:
            continue
        if _has_signed_in(last, value):
            found[name] = (
                f"the service is stopped because the mesh records its data at {spec.moving[name]}, but it "
                f"has already used {by}; copy nothing. If the git host was restored from before that move, "
                f"confirm the move again: {assign_command(id_, f'--moved {name}')}"
            )
    return found


def _has_signed_in(last: Confirm | None, value: SecretValue) -> bool:
    """Return whether `last` confirms a successful sign-in with exactly this value."""
    return last is not None and bool(last.authenticated) and confirms_value(last, value)


def _missing_resource_hint(spec: AssignmentSpec, name: str) -> str:
    """Return advice for a missing resource, which a commit may have marked as moved too early."""
    if name in spec.bring:
        return (
            f"if the data was not copied yet, {copy_instructions(spec, name)}; then the service signs in "
            "automatically"
        )
    return "`gitmesh status` shows when the data went missing"


def _sign_in(
    filler: Filler, id_: str, check: CheckSpec, value: SecretValue, stamp: str | None = None
) -> None:
    declaration, fields = filler.declaration, {}
    for name, text in check.fields.items():
        filled = filler.fill_text(id_, text)
        if isinstance(filled, str):
            fields[name] = filled
    login = declaration.secrets[check.secret].login(value.slot)
    authenticate(check.check, fields, value.value, login, hosts=declaration.addresses, stamp=stamp)


def _confirm_sign_in(provision_result: ProvisionResult, secret: str, value: SecretValue) -> None:
    """Record a successful sign-in with `value` for the vault, unless an issued value is pending."""
    before = provision_result.confirms.get(secret)
    if before is not None and before.issued is not None:
        return  # a newly issued value is pending
    confirm = before or Confirm(value.slot, value.version)
    provision_result.confirms[secret] = replace(confirm, authenticated=True, wrong=None)
