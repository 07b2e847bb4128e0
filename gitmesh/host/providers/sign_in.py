"""Sign in with the credentials of this node's consumers, and confirm those that work (D2)."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.data.copy_commands import copy_instructions
from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import AssignmentSpec, CheckSpec, Declaration
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.rotation import Phase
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
)
from gitmesh.host.fill.result import WithheldValue
from gitmesh.host.providers.admin_secrets import MAX_ERROR_LENGTH
from gitmesh.host.providers.login_checks import TIMEOUT_SECONDS, NoCheckError, authenticate
from gitmesh.host.providers.provision import ProvisionResult, confirms_value
from gitmesh.trust.documents import Confirm

TESTED_FIELDS = "var/lib/gitmesh/tested-fields.json"
"""The file that keeps `tested` between pulls."""
_UNTESTED = ""
"""Matches no fingerprint. Without any entry, the fields that a service uses count as tested."""


def sign_in_all(
    declaration: Declaration,
    running: Collection[str],
    values: Values,
    *,
    confirmed: Mapping[str, Confirm],
    provision_result: ProvisionResult,
    healthy: Collection[str] = (),
    outdated: Collection[str] = (),
    withheld: Collection[WithheldValue] = (),
    tested: dict[str, str] | None = None,
) -> None:
    """Test each consumer credential once per version, recording the outcome in `provision_result`.

    A test is repeated when its fields change. `tested` has their last fingerprint by secret, and is updated.
    A consumer with a `withheld` value does not use its new fields yet, so none of its tests is repeated. The
    withheld requirement is not tested at all, because a condition already says what is wrong with it.

    If a contract has no login check, a new value is confirmed once its consumer is listed in `healthy` (D2).
    `outdated` consumers still run an old container, so they confirm no step of a rotation.
    """
    filler, tested = Filler(declaration, values), {} if tested is None else tested
    transferring = {each.as_ for each in declaration.transfers.values()}
    for id_, spec in sorted(declaration.assignments.items()):
        unusable = {each.requirement for each in withheld if each.assignment == id_}
        for name, check in spec.checks.items():
            value, last = values.secrets.get(check.secret), confirmed.get(check.secret)
            if value is not None and name in spec.moving and value.by not in (None, spec.moving[name]):
                # Preserve any sign-in at the new provider; `admit_database` relies on it.
                if has_signed_in(last, value):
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
            mark = fields_mark(check)
            if is_repeated := has_signed_in(last, value):
                # The value stays confirmed even if the test fails, because the service may have used it.
                _confirm_sign_in(provision_result, check.secret, value)
                uses_fields = not (spec.stopped or unusable)
                last_mark = tested.setdefault(check.secret, mark if uses_fields else _UNTESTED)
                if last_mark == mark or not uses_fields:
                    continue
            if name in unusable or (moves and id_ in outdated):
                continue
            try:
                with suppress(SessionLimitError):  # the login is valid
                    sign_in(filler, id_, check, value)
            except NoCheckError:
                provision_result.not_run.append(
                    f"{id_}: skipped because this node cannot run it: check {check.check}"
                )
            except BackendDownError:
                on = declaration.secrets[check.secret].by or VAULT
                provision_result.waiting.append(Dependency(id_, on, check.secret))
            except (BackendTimeoutError, RejectedError, UnfilledHoleError) as error:
                if isinstance(error, UnfilledHoleError) and (spec.stopped or is_repeated):
                    continue  # a new provider has yet to issue the login, which is tested then
                if isinstance(error, ResourceGoneError) and spec.stopped and spec.as_ in transferring:
                    continue  # its data has yet to arrive; a service that is not stopped waits instead
                why = (
                    f"{error}; {_missing_resource_hint(spec, name)}"
                    if isinstance(error, ResourceGoneError)
                    else error
                )
                provision_result.failed.append((id_, f"could not sign in for {check.secret}: {why}"))
                if value.phase is not Phase.CURRENT and not is_repeated:
                    confirm = confirm or Confirm(value.slot, value.version)
                    provision_result.confirms[check.secret] = replace(
                        confirm, wrong=str(error)[:MAX_ERROR_LENGTH]
                    )
            else:
                tested[check.secret] = mark
                _confirm_sign_in(provision_result, check.secret, value)


def fields_mark(check: CheckSpec) -> str:
    """Return a fingerprint of where and how a consumer signs in."""
    return hashlib.sha256(json.dumps(encode(check), sort_keys=True).encode()).hexdigest()[:16]


def has_signed_in(last: Confirm | None, value: SecretValue) -> bool:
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


def sign_in(
    filler: Filler,
    id_: str,
    check: CheckSpec,
    value: SecretValue,
    stamp: str | None = None,
    *,
    with_extensions: bool = False,
    as_owner: bool = False,
    limit: float = TIMEOUT_SECONDS,
) -> None:
    """Sign in with `value`, raising the errors of `authenticate`."""
    declaration, fields = filler.declaration, {}
    for name, text in check.fields.items():
        filled = filler.fill_text(id_, text)
        if isinstance(filled, str):
            fields[name] = filled
    extensions = fields.get("extensions", "").split() if with_extensions else []
    login = declaration.secrets[check.secret].login(value.slot)
    authenticate(
        check.check,
        fields,
        value.value,
        login,
        hosts=declaration.addresses,
        limit=limit,
        stamp=stamp,
        extensions=extensions,
        as_owner=as_owner,
    )


def _confirm_sign_in(provision_result: ProvisionResult, secret: str, value: SecretValue) -> None:
    """Record a successful sign-in with `value` for the vault, unless an issued value is pending."""
    before = provision_result.confirms.get(secret)
    if before is not None and before.issued is not None:
        return  # a newly issued value is pending
    confirm = before or Confirm(value.slot, value.version)
    provision_result.confirms[secret] = replace(confirm, authenticated=True, wrong=None)
