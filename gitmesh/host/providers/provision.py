"""Create and verify consumers' resources and credentials through each provider's adapter (D2).

Resources without a credential, such as routes, work the same way. `sign_in` has the consumer's side.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.codec import encode
from gitmesh.core.model.data_copy import COPIED
from gitmesh.core.model.declaration import ConsumerSpec, Declaration, ProvisionSpec, SecretSpec
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.frozen_text import format_provider_failure
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Phase, Slot
from gitmesh.host.adapters.base import (
    Adapter,
    AdministratorError,
    Answers,
    Backend,
    BackendBusyError,
    BackendDownError,
    BackendFullError,
    BackendTimeoutError,
    BatchAdapter,
    BrokenResourceError,
    Consumer,
    Credential,
    EnsureResult,
    HungBeforeError,
    Inventory,
    IssuedSecret,
    IssuingAdapter,
    Login,
    NoAdapterError,
    NotReadyError,
    OpaqueAdapter,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
)
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.fill.result import assign_command
from gitmesh.host.node.clock import in_utc
from gitmesh.host.node.consumers import ServedRequirement, key_of
from gitmesh.host.providers.backends import (
    adapter_of,
    backend_of,
    describe_backend,
    identities_sharing_backend,
    plain_fields,
    way_in,
    why_closed,
)
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener
from gitmesh.trust.documents import Confirm
from gitmesh.trust.secret import Secret

ToVault = Callable[[str, Secret], str]
"""A function that seals an issued value to the vault, given the secret's id."""

_OURS = ("git", "vault")
"""Adapters handled elsewhere in the pull: the vault, and git (`git_access.grant_accounts`)."""

LONGEST = 300
"""The number of characters of a backend error that are sent to the vault."""

_PATIENCE = 2
"""If a backend has no inventory to probe, it counts as down after this many consumers get no response. The
remaining consumers then wait without another timeout."""

LAST_SESSIONS = 86400
"""How long the sessions of a retired login may continue, so that rotation interrupts no work."""


class PreviousProvision(Struct, frozen=True):
    """The last pull's confirmations by secret, answers by requirement, and consumers by `resource_key`."""

    confirms: Mapping[str, Confirm] = field(default_factory=dict)
    answers: Mapping[str, Answers] = field(default_factory=dict)
    served: Mapping[str, ServedRequirement] = field(default_factory=dict)


class ProvisionResult(Struct):
    """The outcome of provisioning and sign-in checks.

    - `confirms` by secret, `answers` by requirement, and the `served` consumers whose resource exists.
    - `inventories`: backend contents by (provider, contract). For backends that cannot list theirs,
      `unlisted` holds `OpaqueAdapter.now_and_then`.
    - `changes`, `kept`, `remarks`: messages about changes, retained logins and harmless findings.
    - `waiting`: backends that did not respond. `busy` holds their stated reasons, by provider.
    - `failed`: (provider or consumer requirement, error) pairs.
    - `not_run`: adapters and checks that this node or version cannot run.
    """

    confirms: dict[str, Confirm] = field(default_factory=dict)
    answers: dict[str, dict[str, Json]] = field(default_factory=dict)
    served: dict[str, ServedRequirement] = field(default_factory=dict)
    found: dict[tuple[str, str], Inventory] = field(default_factory=dict)
    unlisted: dict[tuple[str, str], Adapter] = field(default_factory=dict)
    did: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    waiting: list[Dependency] = field(default_factory=list)
    busy: dict[str, str] = field(default_factory=dict)
    failed: list[tuple[str, str]] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    not_run: list[str] = field(default_factory=list)
    timed_out: set[tuple[str, str]] = field(default_factory=set)
    """The entries of `failed` that report a backend timeout."""

    def add_timeout(self, provider: str, backend: str) -> None:
        """Record a backend timeout once, however many consumers it affects."""
        failure = (provider, f"{backend} did not respond in time")
        if failure not in self.timed_out:
            self.timed_out.add(failure)
            self.failed.append(failure)


def provide(
    declaration: Declaration,
    running: Collection[str],
    applying: Mapping[str, SecretValue],
    before: PreviousProvision,
    to_vault: ToVault,
    enter: AssignmentShellOpener | None = None,
    now: int = 0,
    urgent: Collection[str] = (),
    root: Path = Path("/"),
    down: Collection[str] = (),
) -> ProvisionResult:
    """Ensure and confirm each consumer's resource, with only its delivered credentials enabled.

    A credential confirmed `before` is tested first, and set again only if the backend rejects it. Secrets
    that a backend issues are sealed with `to_vault` (C5). A lost resource is not recreated until an operator
    restores it or requests a fresh start. Old logins and sessions of `urgent` secrets end immediately.

    `running` lists the applied assignments. Those that are `down` are not contacted, because another program
    may be using their ports. `now` is a Unix time and `root` is the node's root directory.
    """
    provision_result, up = ProvisionResult(), {*running} - {*down}
    applying = _change_administrators(declaration, up, applying, provision_result, enter, root)
    for id_, spec in sorted(declaration.assignments.items()):
        for contract, provision in spec.provides.items():
            if provision.adapter is None or provision.adapter in _OURS or id_ not in running:
                continue
            try:
                adapter = adapter_of(provision, enter)
            except NoAdapterError:
                provision_result.not_run.append(
                    f"{id_}: skipped because this node cannot run it: adapter {provision.adapter} of "
                    f"{contract}"
                )
                continue
            backend = backend_of(declaration, id_, provision, applying, enter, root)
            if backend is not None:
                at = _Provision(
                    id=id_,
                    contract=contract,
                    spec=provision,
                    adapter=adapter,
                    backend=backend,
                    provided=provision_result,
                    silent=id_ in down,
                )
                if not at.silent:
                    at.look()
                serving = [
                    _ProvisionedConsumer(
                        at=at,
                        consumer=each,
                        secret=None if each.secret is None else declaration.secrets[each.secret],
                        value=None if each.secret is None else applying.get(each.secret),
                        before=before,
                        to_vault=to_vault,
                        now=now,
                        urgent=each.secret in urgent,
                    )
                    for each in provision.consumers
                ]
                done = at.make_all(
                    [each.who() for each in serving], identities_sharing_backend(declaration, provision)
                )
                for one in serving:
                    one.serve(done=one.consumer.as_ in done)
    return provision_result


def _change_administrators(
    declaration: Declaration,
    running: Collection[str],
    applying: Mapping[str, SecretValue],
    provision_result: ProvisionResult,
    enter: AssignmentShellOpener | None,
    root: Path,
) -> dict[str, SecretValue]:
    """Apply pending administrator password changes, and return `applying` with the values in effect.

    The change is idempotent and repeats until the vault acknowledges it, because a pull may be killed (D4).
    """
    found = dict(applying)
    for id_, spec in sorted(declaration.assignments.items()):
        for provision in spec.provides.values():
            name = provision.admin
            value = None if name is None else found.get(name)
            if name is None or value is None or id_ not in running or name in provision_result.confirms:
                continue
            if value.phase is not Phase.CHANGE or value.beside is None:
                continue
            found[name] = value.beside
            try:
                adapter = adapter_of(provision, enter)
                backend = backend_of(declaration, id_, provision, found, enter, root)
                if backend is not None:
                    adapter.apply(backend, value.value)
                    found[name] = replace(value, beside=None)
                    provision_result.confirms[name] = Confirm(value.slot, value.version, applied=True)
            except NoAdapterError:
                pass  # `provide` reports this
            except BackendDownError:
                provision_result.waiting.append(Dependency(id_, describe_backend(provision), name))
            except (BackendTimeoutError, RejectedError) as wrong:
                message = str(wrong) or "the server did not respond in time"
                provision_result.confirms[name] = Confirm(value.slot, value.version, wrong=message[:LONGEST])
                message = (
                    f"{provision.adapter} did not accept the new value of {name}: "
                    f"{message}{way_in(name, wrong)}"
                )
                provision_result.failed.append((id_, message))
    return found


class _Provision(Struct):
    """The state of one provision's backend during a pull.

    An `unreachable` backend is not contacted again. `inventory` is None if the backend cannot list its
    contents.
    """

    id: str
    contract: str
    spec: ProvisionSpec
    adapter: Adapter
    backend: Backend
    provided: ProvisionResult
    found: Inventory | None = None
    silent: bool = False
    closed: bool = False
    _troubles: int = 0

    def look(self) -> None:
        """Fetch the backend's inventory, recording a backend-wide failure once."""
        try:
            self.found = self.adapter.inventory(self.backend)
        except BackendDownError as down:
            self._fall_silent(down)
        except BackendTimeoutError:
            self.silent = True
            self.provided.add_timeout(self.id, describe_backend(self.spec))
        except RejectedError as rejected:
            self.close(rejected)
        else:
            if self.found is not None:
                self.provided.found[self.id, self.contract] = self.found
                self.provided.remarks += [f"{self.id}: {each}" for each in self.found.remarks]
                self.provided.failed += [(self.id, each) for each in self.found.failures]
            elif isinstance(self.adapter, OpaqueAdapter):
                self.provided.unlisted[self.id, self.contract] = self.adapter.now_and_then()

    def close(self, rejected: RejectedError) -> None:
        """Record a rejected administrator login once, unless a failed password change reported it."""
        changed = self.provided.confirms.get(self.spec.admin or "")
        if not self.closed and (changed is None or not changed.wrong):
            self.provided.failed.append((self.id, why_closed(self.spec, rejected)))
        self.closed = True

    def make_all(self, consumers: Sequence[Consumer], beside: Collection[str]) -> Collection[str]:
        """Provision `consumers` in one batch and return the identities served; empty if impossible."""
        if not isinstance(self.adapter, BatchAdapter) or self.silent or self.closed:
            return ()
        try:
            return self.adapter.ensure_all(self.backend, consumers, beside)
        except (BackendDownError, BackendTimeoutError, RejectedError):
            return ()  # each consumer is retried and gets its own error

    def lets_in(self, who: Consumer, slot: Slot) -> bool | None:
        """Return whether the consumer's login in `slot` is enabled, or None without an inventory."""
        return None if self.found is None else Login(who.as_, slot) in self.found.logins

    def is_reachable(self) -> bool:
        """Probe the backend after a consumer failed. True means that only this consumer is affected."""
        if self.found is None:
            self._troubles += 1
            self.silent = self._troubles >= _PATIENCE
            return False
        try:
            self.adapter.inventory(self.backend)
        except (BackendDownError, BackendTimeoutError, RejectedError) as error:
            self._fall_silent(error)
        return not self.silent

    def _fall_silent(self, error: Exception) -> None:
        """Skip the backend for the rest of this pull, and record any reason that it gave."""
        self.silent = True
        if isinstance(error, BackendBusyError):
            self.provided.busy[self.id] = str(error)
        if isinstance(error, BackendFullError):
            self.provided.failed.append(
                (self.id, f"{describe_backend(self.spec)} has no free connections: {error}")
            )


class _ProvisionedConsumer(Struct, frozen=True):
    """One consumer of a provision, with its declared `secret` and, once delivered, the `value`."""

    at: _Provision
    consumer: ConsumerSpec
    secret: SecretSpec | None
    value: SecretValue | None
    before: PreviousProvision
    to_vault: ToVault
    now: int
    urgent: bool

    def who(self) -> Consumer:
        """Return the `Consumer` to pass to the adapter."""
        return Consumer(
            to=self.consumer.to,
            as_=self.consumer.as_,
            asks=self.consumer.asks,
            serves=plain_fields(self.consumer.serves),
            address=self.consumer.address,
            answered=self._answered(),
            issues=self.secret.field if self.secret is not None and self._is_issued() else "",
            begins=self._known().may_begin(self.consumer.begun, self.consumer.moved or self.consumer.awaits),
            arrives=(self.consumer.moved or self.consumer.awaits) and not self._known().mark,
        )

    def serve(self, *, done: bool = False) -> None:
        """Create or confirm the resource and its credential, unless a batch has `done` so.

        Errors are recorded against this consumer, unless the whole backend is failing.
        """
        issued, who = self._is_issued(), self.who()
        if done:
            self.at.provided.served[self._key()] = self._served()
        if done or (self.secret is not None and self.value is None and not issued):
            return
        try:
            if self.at.silent:
                raise BackendDownError("the server did not respond earlier in this pull")
            if issued:
                self._have_issued(who)
            elif self.value is None:
                self._set(who, None, None)
            else:
                self._rotate(who, self.value)
        except BackendDownError as down:
            self._stands()
            if self.at.silent or self.at.closed or not self.at.is_reachable():
                self._wait()
            else:
                self._fail(f"failed to provision this consumer: {down}")
        except BackendTimeoutError as slow:
            self._stands()
            if not isinstance(slow, HungBeforeError) and self.at.is_reachable():
                self._fail(f"timed out provisioning this consumer: {slow}")
            else:
                self.at.provided.add_timeout(self.at.id, describe_backend(self.at.spec))
        except NotReadyError as unfinished:
            self._wait(str(unfinished))
        except AdministratorError as refused:
            self._stands()
            self.at.close(refused)
            self._wait()
        except ResourceGoneError as gone:
            self._miss(str(gone))
        except RejectedError as rejected:
            self._fail(f"refused {'this consumer' if self.secret is None else 'the login'}: {rejected}")
            if self.value is not None and self.value.phase is not Phase.CURRENT:
                wrong = Confirm(self.value.slot, self.value.version, wrong=str(rejected)[:LONGEST])
                self.at.provided.confirms[who.to] = wrong

    def _fail(self, why: str) -> None:
        self.at.provided.failed.append((self.consumer.to, format_provider_failure(self.at.id, why)))

    def _wait(self, on: str = "") -> None:
        wait = Dependency(self.at.id, on or describe_backend(self.at.spec), self.consumer.to)
        self.at.provided.waiting.append(wait)

    def _is_issued(self) -> bool:
        """Return whether the backend generates this consumer's secret."""
        return self.secret is not None and self.secret.field in self.consumer.answers

    def _miss(self, what: str) -> None:
        """Record that `resource` is missing and since when, with recovery instructions."""
        known = self._known()
        since, arrives = known.gone or self.now, self.consumer.moved and not known.mark
        self.at.provided.served[self._key()] = replace(known, gone=since)
        assignment, _, requirement = self.consumer.to.rpartition(".")
        how = f" with gitmesh restore {self.consumer.to} DUMP" if self.at.spec.adapter in COPIED else ""
        anew = assign_command(assignment, f"--fresh {requirement}")
        ways = f"restore the data{how}, or start empty: {anew}"
        if arrives:
            self._fail(f"lacks {what}, although a commit marks the data as moved there; copy or {ways}")
        else:
            self._fail(f"has lost {what} (missing since {in_utc(since)}); {ways}")

    def _known(self) -> ServedRequirement:
        """Return the consumer's stored record, or a blank record."""
        return self.before.served.get(self._key()) or ServedRequirement(self.consumer.to)

    def _login(self, slot: Slot) -> str:
        """Return the consumer's login name for `slot`."""
        login = None if self.secret is None else self.secret.login(slot)
        return login or self.consumer.as_

    def _credential(self, value: SecretValue) -> Credential:
        """Return the credential for `value`. A single login is changed in place, always in slot a."""
        single = (
            self.secret is not None and self.secret.logins is not None and len({*self.secret.logins}) == 1
        )
        slot: Slot = "a" if single else value.slot
        return Credential(slot, self._login(slot), value.value)

    def _rotate(self, who: Consumer, value: SecretValue) -> None:
        """Enable `value` and any overlapping value, and retire the old login when due (D2, D3)."""
        if value.beside is not None and value.phase is not Phase.CHANGE:
            self._set(who, self._credential(value.beside), value.beside)
        self._set(who, self._credential(value), value)
        if value.phase in (Phase.RETIRE, Phase.CURRENT):
            self._let_go(who, value)

    def _let_go(self, who: Consumer, value: SecretValue) -> None:
        """Disable the consumer's other login, now that `value` is the only valid credential."""
        last, confirms = self.before.confirms.get(who.to), self.at.provided.confirms
        alone = Confirm(value.slot, value.version, applied=True, stopped=True)
        stopped = last is not None and last.stopped and confirms_value(last, value)
        other: Slot = "a" if self._credential(value).slot == "b" else "b"
        there = self.at.lets_in(who, other)
        one = self._login("a") == self._login("b")  # the other slot may be the login in use
        two = not one or self.at.spec.options.get("rotation") == "two"  # tokens have no login names
        if there is None:
            # After an abandoned rotation, the vault may not know that the new login was set.
            there = last is not None and last.slot != value.slot and not one
        # A manually changed login may be missing from the inventory and still work.
        if there or (value.phase is Phase.RETIRE and not stopped):
            self.at.adapter.retire(self.at.backend, who, other, at_once=self.urgent)
            if stopped:
                self.at.provided.did.append(
                    f"{self.at.id}: disabled an old login of {who.to} that had reappeared"
                )
        elif self.at.found is not None and Login(who.as_, other) in self.at.found.lingering:
            self._let_end(who, other)
        elif isinstance(self.at.adapter, OpaqueAdapter) and value.version > 1 and two:
            self._retire_again(self.at.adapter, who, other)
        if there or stopped or value.phase is Phase.RETIRE:
            confirms[who.to] = alone

    def _retire_again(self, adapter: OpaqueAdapter, who: Consumer, slot: Slot) -> None:
        """Retire an old login again in case a backup restored it. A rejection is only a remark."""
        try:
            adapter.now_and_then().retire(self.at.backend, who, slot)
        except RejectedError as wrong:
            self.at.provided.remarks.append(
                f"{self.at.id}: an old login of {who.to} may have reappeared: {wrong}"
            )

    def _let_end(self, who: Consumer, slot: Slot) -> None:
        """End a retired login's sessions after the grace period, or immediately if urgent."""
        since = self._known().lingers or self.now
        late = self.urgent or self.now - since >= LAST_SESSIONS
        self.at.adapter.retire(self.at.backend, who, slot, at_once=late)
        served = self.at.provided.served.get(self._key(), self._known())
        self.at.provided.served[self._key()] = replace(served, lingers=0 if late else since)

    def _stands(self) -> None:
        """Keep the last confirmation of this version while the backend is unavailable."""
        last = self.before.confirms.get(self.consumer.to)
        if last is not None and self.value is not None and confirms_value(last, self.value):
            self.at.provided.confirms[self.consumer.to] = last

    def _set(self, who: Consumer, credential: Credential | None, value: SecretValue | None) -> None:
        """Confirm the resource and credential, creating or repairing them if needed and noting repairs."""
        known = self._is_known(value)
        wrong = self._wrong(who, credential) if known else None
        if not known or wrong is not None:
            if self.at.closed:
                raise BackendDownError("the resource cannot be created without administrator access")
            try:
                if self._make(who, credential) and wrong is not None:
                    self.at.provided.did.append(f"{self.at.id}: repaired {who.to}: {wrong}")
            except ResourceGoneError:
                if not self.consumer.awaits:
                    raise  # otherwise the login exists, and the resource arrives with the data
        if value is not None:
            self.at.provided.confirms[who.to] = Confirm(value.slot, value.version, applied=True)

    def _wrong(self, who: Consumer, credential: Credential | None) -> str | None:
        """Return the problem with the resource or credential, or record it as served and return None."""
        if credential is not None and self.at.lets_in(who, credential.slot) is False:
            return f"{credential.login} was not allowed to sign in"
        try:
            self.at.adapter.confirm(self.at.backend, who, credential)
        except SessionLimitError as full:
            self.at.provided.remarks.append(f"{self.at.id}: {who.to}: {full}")
        except RejectedError as rejected:
            return str(rejected)
        self.at.provided.served[self._key()] = self._served()
        return None

    def _make(self, who: Consumer, credential: Credential | None) -> bool:
        """Create or update the resource, and return whether there was no problem.

        For an existing consumer whose credential works, other problems are recorded instead of raised.
        """
        trouble: BackendTimeoutError | RejectedError | None = None
        try:
            ensured = self.at.adapter.ensure(self.at.backend, who, credential)
        except (AdministratorError, ResourceGoneError):
            raise
        except (BackendTimeoutError, RejectedError) as wrong:
            if not self._known().mark:
                raise
            trouble = wrong
        else:
            self._record(who, ensured)
        try:
            self.at.adapter.confirm(self.at.backend, who, credential)
        except SessionLimitError as full:
            self.at.provided.remarks.append(f"{self.at.id}: {who.to}: {full}")
        except BrokenResourceError as amiss:
            trouble = trouble or amiss
        except RejectedError as rejected:
            raise trouble or rejected from None
        if trouble is not None:
            self._fail(f"serves this consumer, but found a problem: {trouble}")
        return trouble is None

    def _record(self, who: Consumer, ensured: EnsureResult | IssuedSecret) -> None:
        if ensured.made:
            self.at.provided.did.append(f"{self.at.id}: created {who.as_} for {who.to}")
        if ensured.answers:
            self.at.provided.answers[who.to] = dict(ensured.answers)
        self.at.provided.served[self._key()] = self._served()

    def _is_known(self, value: SecretValue | None) -> bool:
        """Return whether an earlier pull provisioned the same parameters and set `value`."""
        last, to = self.before.confirms.get(self.consumer.to), self.consumer.to
        known = self._known()
        if known.gone or known.mark != self._served().mark:
            return False
        if self.consumer.answers and to not in self.before.answers:
            return False
        if value is None:
            return True
        if last is None or not last.applied:
            return False
        # The last confirmation is for the newest version, so older versions were set earlier.
        return confirms_value(last, value) or last.version > value.version

    def _key(self) -> str:
        return key_of(self.at.id, self.at.contract, self.consumer.as_)

    def _served(self) -> ServedRequirement:
        """Return the record to store, with a fingerprint of all parameters except the credential."""
        asked = [
            self.at.spec.adapter,
            encode(self.at.spec.options),
            encode(replace(self.consumer, moved=False, awaits=False)),
        ]
        text = json.dumps(asked, sort_keys=True)
        mark = hashlib.sha256(text.encode()).hexdigest()[:16]
        served = ServedRequirement(self.consumer.to, mark, self.secret is not None, begun=self.consumer.begun)
        # Other adapters find resources by name, and may reassign an answer after the consumer leaves.
        by_answers = isinstance(self.at.adapter, OpaqueAdapter)
        return replace(served, answered=self._answered()) if by_answers else served

    def _answered(self) -> Answers:
        """Return the consumer's latest answers, including those from before a move or unassignment."""
        to = self.consumer.to
        return self.at.provided.answers.get(to) or self.before.answers.get(to) or self._known().answered

    def _have_issued(self, who: Consumer) -> None:
        """Confirm the backend-issued secret, or have the backend issue a new one.

        A secret is issued if the vault's value is missing or rejected, or if a rotation requests the next
        version. The same sealed text is resent until the vault delivers it, because no other copy exists.
        """
        value, adapter, backend = self.value, self.at.adapter, self.at.backend
        slot: Slot = "a" if value is None else value.slot
        login = self._login(slot)
        confirms, last = self.at.provided.confirms, self.before.confirms.get(who.to)
        given = value is not None and bool(value.value.reveal())
        version = 1 if value is None else value.version + given
        if last is not None and last.issued is not None and last.version >= version:
            confirms[who.to] = last
            return
        if value is not None and given:
            try:
                adapter.confirm(backend, who, Credential(slot, login, value.value))
            except (SessionLimitError, BrokenResourceError) as error:
                self.at.provided.remarks.append(f"{self.at.id}: {who.to}: {error}")
            except RejectedError:
                given = False
            if given:
                self.at.provided.served[self._key()] = self._served()
                confirms[who.to] = Confirm(value.slot, value.version, applied=True)
                if value.phase in (Phase.RETIRE, Phase.CURRENT):
                    self._let_go(who, value)
                return
        if not isinstance(adapter, IssuingAdapter):
            raise RejectedError("the provider's adapter cannot issue secrets")
        issued = adapter.issue(backend, who, slot, login)
        self._record(who, issued)
        try:
            sealed = self.to_vault(who.to, issued.secret)
        except ValueError:
            raise RejectedError("the provider issued a value that is too long") from None
        confirms[who.to] = Confirm(slot, version, issued=sealed)


def confirms_value(confirm: Confirm, value: SecretValue) -> bool:
    """Return whether `confirm` is for the slot and version of `value`."""
    return (confirm.slot, confirm.version) == (value.slot, value.version)
