"""The provider's side of a credential: its adapter sets it at the backend (D2). `sign_in` has the reader's.

What has no credential, such as a route, is made and looked at the same way.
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
"""Seals what was issued for a secret, by its id, to the vault."""

_OURS = ("git", "vault")
"""Adapters that the pull itself is, or whose consumers have no credential (`git_access.grant_accounts`)."""

LONGEST = 300
"""Of what a backend says, the characters that the vault is told."""

_PATIENCE = 2
"""So many consumers may find a backend silent that can't be asked apart from them, each up to its limit; the
others then wait without asking."""

LAST_SESSIONS = 86400
"""For so many seconds the sessions of a retired login may go on: nobody's work ends for a new login."""


class PreviousProvision(Struct, frozen=True):
    """What this node did and said last: its confirms by secret, its answers by the consumer's requirement,
    and whom it served, by `key_of`."""

    confirms: Mapping[str, Confirm] = field(default_factory=dict)
    answers: Mapping[str, Answers] = field(default_factory=dict)
    served: Mapping[str, ServedRequirement] = field(default_factory=dict)


class ProvisionResult(Struct):
    """What came of it: `confirms` by secret, `answers` by the consumer's requirement, and what did not go.

    `served` are the consumers whose resource is there. `found` is what stands at each backend, by its
    provision; `unlisted` has `OpaqueAdapter.now_and_then` of those that can't tell. `did` and `kept`: of
    those that left, what was removed and what stays, in words. `waiting`: a backend that did not answer this
    pull; `busy` has its own reason, by provider. `failed` begins with whose trouble it is: a provider, or one
    consumer's requirement. `remarks` are no trouble. `not_run`: adapters and checks of later versions.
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
    """the entries of `failed` that report a backend timeout"""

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
    """See that every consumer's resource is there, with the credential that came and no other, and confirm
    it; one that the backend issues is had issued there, and delivered `to_vault` (C5).

    `running`: the assignments that are applied. What counts is what stands at the backend: what was
    confirmed `before` is tried first, and set again only where that does not know it. What a consumer had
    there and is gone by `now`, in seconds, is not made anew: a person restores it, or says that it begins
    again. The old logins of `urgent` secrets end at once, with their sessions. `root` is the node's. Those of
    `running` that are `down` are not asked: what answers at their ports is somebody else's.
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
    """Change the administrators' secrets that are to be changed, and return `applying` with those in force.

    Each is changed again until the vault has heard of it: a killed pull can't know what it had done, and done
    already counts as done (D4).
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
                pass  # said where its consumers are served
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
    """One provision with its backend, which is `silent` where nobody is to ask it any more in this pull, and
    `closed` where it does not let its administrator in. `found` is what stands there, if it can tell."""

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
        """Ask what stands there; one trouble of the whole backend is said once."""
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
        """Say once that nothing can be made there. A new secret that it did not take has said so already."""
        changed = self.provided.confirms.get(self.spec.admin or "")
        if not self.closed and (changed is None or not changed.wrong):
            self.provided.failed.append((self.id, why_closed(self.spec, rejected)))
        self.closed = True

    def make_all(self, consumers: Sequence[Consumer], beside: Collection[str]) -> Collection[str]:
        """Whose resource is there after one change for all; nobody's where the backend takes none such."""
        if not isinstance(self.adapter, BatchAdapter) or self.silent or self.closed:
            return ()
        try:
            return self.adapter.ensure_all(self.backend, consumers, beside)
        except (BackendDownError, BackendTimeoutError, RejectedError):
            return ()  # each of them hears why

    def lets_in(self, who: Consumer, slot: Slot) -> bool | None:
        """Whether that login may sign in there; None where the backend does not tell."""
        return None if self.found is None else Login(who.as_, slot) in self.found.logins

    def is_reachable(self) -> bool:
        """Whether the backend answers, so that what a consumer ran into is that one's own trouble."""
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
        """Nobody asks it any more; a reason that it gave itself is kept."""
        self.silent = True
        if isinstance(error, BackendBusyError):
            self.provided.busy[self.id] = str(error)
        if isinstance(error, BackendFullError):
            self.provided.failed.append(
                (self.id, f"{describe_backend(self.spec)} has no free connections: {error}")
            )


class _ProvisionedConsumer(Struct, frozen=True):
    """One consumer of a provision: `secret` is what is declared of its credential, and `value` that, where it
    has come."""

    at: _Provision
    consumer: ConsumerSpec
    secret: SecretSpec | None
    value: SecretValue | None
    before: PreviousProvision
    to_vault: ToVault
    now: int
    urgent: bool

    def who(self) -> Consumer:
        """The consumer as an adapter is told of it."""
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
        """Have its resource made or confirmed, with its credential, unless it is `done`. What does not go is
        its own trouble, unless it is the backend's."""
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
        """Whether the backend itself makes its secret."""
        return self.secret is not None and self.secret.field in self.consumer.answers

    def _miss(self, what: str) -> None:
        """Say since when `what` is gone, and what a person can do."""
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
        """What this node remembers of it."""
        return self.before.served.get(self._key()) or ServedRequirement(self.consumer.to)

    def _login(self, slot: Slot) -> str:
        """What the consumer logs in with in that slot."""
        login = None if self.secret is None else self.secret.login(slot)
        return login or self.consumer.as_

    def _credential(self, value: SecretValue) -> Credential:
        """The credential that an adapter sets; one that is changed in place keeps its login, and so its
        slot."""
        single = (
            self.secret is not None and self.secret.logins is not None and len({*self.secret.logins}) == 1
        )
        slot: Slot = "a" if single else value.slot
        return Credential(slot, self._login(slot), value.value)

    def _rotate(self, who: Consumer, value: SecretValue) -> None:
        """See that `value` works, and what has to go on beside it; and that nothing else does (D2, D3)."""
        if value.beside is not None and value.phase is not Phase.CHANGE:
            self._set(who, self._credential(value.beside), value.beside)
        self._set(who, self._credential(value), value)
        if value.phase in (Phase.RETIRE, Phase.CURRENT):
            self._let_go(who, value)

    def _let_go(self, who: Consumer, value: SecretValue) -> None:
        """See that nobody signs in with the consumer's other login, now that `value` is the only one."""
        last, confirms = self.before.confirms.get(who.to), self.at.provided.confirms
        alone = Confirm(value.slot, value.version, applied=True, stopped=True)
        stopped = last is not None and last.stopped and confirms_value(last, value)
        other: Slot = "a" if self._credential(value).slot == "b" else "b"
        there = self.at.lets_in(who, other)
        one = self._login("a") == self._login("b")  # then it may be it
        two = not one or self.at.spec.options.get("rotation") == "two"  # tokens have no login to tell by
        if there is None:
            # Where a rotation was given up, the vault may not know that its login was set already.
            there = last is not None and last.slot != value.slot and not one
        # A login that somebody changed may be missing from the inventory, and sign in all the same.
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
        """A backup may have brought it back, which nothing tells. The consumer works either way."""
        try:
            adapter.now_and_then().retire(self.at.backend, who, slot)
        except RejectedError as wrong:
            self.at.provided.remarks.append(
                f"{self.at.id}: an old login of {who.to} may have reappeared: {wrong}"
            )

    def _let_end(self, who: Consumer, slot: Slot) -> None:
        """Give the sessions of a login that was retired their time; what it was for is done with it then."""
        since = self._known().lingers or self.now
        late = self.urgent or self.now - since >= LAST_SESSIONS
        self.at.adapter.retire(self.at.backend, who, slot, at_once=late)
        served = self.at.provided.served.get(self._key(), self._known())
        self.at.provided.served[self._key()] = replace(served, lingers=0 if late else since)

    def _stands(self) -> None:
        """A backend that can't be asked takes back no confirm of this version."""
        last = self.before.confirms.get(self.consumer.to)
        if last is not None and self.value is not None and confirms_value(last, self.value):
            self.at.provided.confirms[self.consumer.to] = last

    def _set(self, who: Consumer, credential: Credential | None, value: SecretValue | None) -> None:
        """Confirm what was made as it is asked for now, else make it; what somebody else undid is said."""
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
                    raise  # else its login is there, and the rest comes with its data
        if value is not None:
            self.at.provided.confirms[who.to] = Confirm(value.slot, value.version, applied=True)

    def _wrong(self, who: Consumer, credential: Credential | None) -> str | None:
        """What is not as it is to be; None where all is."""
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
        """See to all that it asks for; whether all went well. Its credential counts where it works, whatever
        else does not go; of one that was never served all has to."""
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
        # What was confirmed last is the newest; an older one beside it was set before.
        return confirms_value(last, value) or last.version > value.version

    def _key(self) -> str:
        return key_of(self.at.id, self.at.contract, self.consumer.as_)

    def _served(self) -> ServedRequirement:
        """With a mark of everything that the resource depends on but its credential."""
        asked = [
            self.at.spec.adapter,
            encode(self.at.spec.options),
            encode(replace(self.consumer, moved=False, awaits=False)),
        ]
        text = json.dumps(asked, sort_keys=True)
        mark = hashlib.sha256(text.encode()).hexdigest()[:16]
        served = ServedRequirement(self.consumer.to, mark, self.secret is not None, begun=self.consumer.begun)
        # Other adapters go by its name, and what they answered may be another's once it has left.
        by_answers = isinstance(self.at.adapter, OpaqueAdapter)
        return replace(served, answered=self._answered()) if by_answers else served

    def _answered(self) -> Answers:
        """What was answered for it last, also before it moved or was unassigned."""
        to = self.consumer.to
        return self.at.provided.answers.get(to) or self.before.answers.get(to) or self._known().answered

    def _have_issued(self, who: Consumer) -> None:
        """See that the backend knows the value that came back from the vault, else have it issue another;
        also where a rotation asks for the next one, which is known by its number alone.

        What was delivered is said again, the very same text, until the vault gives it out: nothing else
        has it.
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
    """Whether it confirms this very value."""
    return (confirm.slot, confirm.version) == (value.slot, value.version)
