"""Create and verify consumers' resources and credentials through each provider's adapter (D2).

Resources without a credential, such as routes, work the same way. `sign_in` has the consumer's side.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import ConsumerSpec, ContainerSpec, Declaration, ProvisionSpec, SecretSpec
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.frozen_text import format_provider_failure
from gitmesh.core.model.mesh import Json, Schema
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
    ObservingAdapter,
    OpaqueAdapter,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
    login_of,
)
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.node.consumers import ServedRequirement, resource_key
from gitmesh.host.providers import observation
from gitmesh.host.providers.admin_secrets import MAX_ERROR_LENGTH, rotate_admin_secrets
from gitmesh.host.providers.answer_checks import answer_problem, answer_schemas, valid_fields
from gitmesh.host.providers.backends import (
    adapter_of,
    backend_of,
    declared_consumer,
    describe_backend,
    identities_sharing_backend,
    rejection_message,
)
from gitmesh.host.providers.full_servers import describe_full_server, describe_reached_limit
from gitmesh.host.providers.missing_resources import describe_missing_resource
from gitmesh.host.providers.served_consumers import parameter_mark
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener
from gitmesh.trust.documents import Confirm, Deploy
from gitmesh.trust.secret import Secret
from gitmesh.trust.shortcuts import fingerprint

VaultSealer = Callable[[str, Secret], str]
"""A function that seals an issued value to the vault, given the secret's id."""

_BUILT_IN_ADAPTERS = ("git", "vault")
"""Adapters handled elsewhere in the pull: the vault, and git (`git_access.grant_accounts`)."""

_MAX_UNANSWERED = 2
"""If a backend has no inventory to probe, it counts as down after this many consumers get no response. The
remaining consumers then wait without another timeout."""

SERVE_SECONDS = 240
"""The time per backend and pull. The remaining consumers wait, so that the pull saves and publishes its
progress before systemd ends it."""

SESSION_GRACE_SECONDS = 86400
"""How long the sessions of a retired login may continue, so that rotation interrupts no work."""


class PreviousProvision(Struct, frozen=True):
    """The last pull's confirmations by secret, answers by requirement, and consumers by `resource_key`."""

    confirms: Mapping[str, Confirm] = field(default_factory=dict)
    answers: Mapping[str, Answers] = field(default_factory=dict)
    served: Mapping[str, ServedRequirement] = field(default_factory=dict)
    checked: Collection[str] = ()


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
    inventories: dict[tuple[str, str], Inventory] = field(default_factory=dict)
    unlisted: dict[tuple[str, str], Adapter] = field(default_factory=dict)
    changes: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    waiting: list[Dependency] = field(default_factory=list)
    busy: dict[str, str] = field(default_factory=dict)
    failed: list[tuple[str, str]] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    not_run: list[str] = field(default_factory=list)
    invalid_answers: set[str] = field(default_factory=set)
    """The requirements whose published answer is withdrawn, so that their consumers wait."""
    passed: set[str] = field(default_factory=set)
    """The requirements whose resource the adapter has checked, or has seen unchanged since its last check."""
    timed_out: set[tuple[str, str]] = field(default_factory=set)
    """The entries of `failed` that report a backend timeout."""
    unreached: dict[str, str] = field(default_factory=dict)
    """Why each provider cannot connect to its hosted server."""
    unreachable: set[str] = field(default_factory=set)
    """The providers that are not contacted again in this pull."""
    unfinished: set[str] = field(default_factory=set)
    """Those of them that reached the time limit."""
    checked: set[str] = field(default_factory=set)
    """The `check_mark` of each consumer that the next pull need not test."""
    steady: dict[tuple[str, str], tuple[Backend, str]] = field(default_factory=dict)
    """The backends that need no work while they keep this `observation.server_state`."""

    def count_messages(self) -> int:
        return len(self.failed) + len(self.waiting) + len(self.remarks) + len(self.changes)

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
    *,
    before: PreviousProvision,
    to_vault: VaultSealer,
    enter: AssignmentShellOpener | None = None,
    now: int = 0,
    urgent: Collection[str] = (),
    root: Path = Path("/"),
    down: Collection[str] = (),
    progress: Callable[[str], None] = lambda _: None,
    deploy: Deploy | None = None,
) -> ProvisionResult:
    """Ensure and confirm each consumer's resource, with only its delivered credentials enabled.

    A credential confirmed `before` is tested first, and set again only if the backend rejects it. Secrets
    that a backend issues are sealed with `to_vault` (C5). A lost resource is not recreated until an operator
    restores it or requests a fresh start. Old logins and sessions of `urgent` secrets end immediately.

    `running` lists the applied assignments. Those that are `down` are not contacted, because another program
    may be using their ports. `now` is a Unix time and `root` is the node's root directory.
    """
    admin = rotate_admin_secrets(declaration, {*running} - {*down}, applying, enter=enter, root=root)
    applying, has_many = admin.applying, len(before.served) > observation.MANY_CONSUMERS
    provision_result = ProvisionResult(confirms=admin.confirms, waiting=admin.waiting, failed=admin.failed)
    for id_, spec in sorted(declaration.assignments.items()):
        for contract, provision in spec.provides.items():
            if provision.adapter is None or provision.adapter in _BUILT_IN_ADAPTERS or id_ not in running:
                continue
            try:
                adapter = adapter_of(provision, enter)
            except NoAdapterError:
                provision_result.not_run.append(
                    f"{id_}: skipped because this node cannot run it: adapter {provision.adapter} of "
                    f"{contract}"
                )
                continue
            backend = backend_of(declaration, id_, provision, applying=applying, enter=enter, root=root)
            if backend is not None:
                at = _Provision(
                    id=id_,
                    contract=contract,
                    spec=provision,
                    adapter=adapter,
                    backend=replace(backend, deploy=deploy),
                    provided=provision_result,
                    progress=progress,
                    container=spec.containers.get(str(provision.options.get("in"))),
                    unreachable=id_ in down,
                )
                if not at.unreachable:
                    at.load_inventory()
                serving = [
                    _ProvisionedConsumer(
                        provision=at,
                        consumer=each,
                        secret=None if each.secret is None else declaration.secrets[each.secret],
                        value=None if each.secret is None else applying.get(each.secret),
                        schemas=answer_schemas(declaration, each),
                        before=before,
                        to_vault=to_vault,
                        now=now,
                        urgent=each.secret in urgent,
                    )
                    for each in provision.consumers
                ]
                beside = identities_sharing_backend(declaration, provision)
                if has_many and isinstance(adapter, ObservingAdapter) and id_ not in down:
                    at.serve_changed(adapter, serving, beside, before.checked)
                else:
                    at.serve_all(serving, at.ensure_batch(serving, beside))
                if at.unreachable:
                    provision_result.unreachable.add(id_)
    return provision_result


class _Provision(Struct):
    """The state of one provision's backend during a pull.

    An `unreachable` backend is not contacted again. `inventory` is None if the backend cannot list its
    contents. `container` runs the module's own provisioner, if it has one.
    """

    id: str
    contract: str
    spec: ProvisionSpec
    adapter: Adapter
    backend: Backend
    provided: ProvisionResult
    progress: Callable[[str], None]
    container: ContainerSpec | None
    inventory: Inventory | None = None
    unreachable: bool = False
    admin_rejected: bool = False
    _unanswered: int = 0

    def load_inventory(self) -> None:
        """Fetch the backend's inventory, recording a backend-wide failure once."""
        try:
            self.inventory = self.adapter.inventory(self.backend)
        except BackendDownError as down:
            self._mark_unreachable(down)
        except BackendTimeoutError:
            self.unreachable = True
            self.provided.add_timeout(self.id, describe_backend(self.spec))
        except RejectedError as rejected:
            self.mark_rejected(rejected)
        else:
            if self.inventory is not None:
                self.provided.inventories[self.id, self.contract] = self.inventory
                self.provided.remarks += [f"{self.id}: {each}" for each in self.inventory.remarks]
                self.provided.failed += [(self.id, each) for each in self.inventory.failures]
            elif isinstance(self.adapter, OpaqueAdapter):
                self.provided.unlisted[self.id, self.contract] = self.adapter.now_and_then()

    def mark_rejected(self, rejected: RejectedError) -> None:
        """Record a rejected administrator login once, unless a failed password change reported it."""
        changed = self.provided.confirms.get(self.spec.admin or "")
        if not self.admin_rejected and (changed is None or not changed.wrong):
            self.provided.failed.append((self.id, rejection_message(self.spec, rejected)))
        self.admin_rejected = True

    def serve_changed(
        self,
        adapter: ObservingAdapter,
        serving: Sequence[_ProvisionedConsumer],
        beside: Collection[str],
        checked: Collection[str],
    ) -> None:
        """Serve the consumers that changed, in git or at the server, since they were `checked`."""
        seen = {} if self.inventory is None else observation.observe(adapter, self.backend)
        marks = {as_: each.check_mark(seen[as_]) for each in serving if (as_ := each.consumer.as_) in seen}
        unchanged = {as_ for as_, mark in marks.items() if mark in checked}
        self.provided.passed.update(each.consumer.to for each in serving if each.consumer.as_ in unchanged)
        changed = [each for each in serving if each.consumer.as_ not in unchanged and not each.lacks_value()]
        for each in serving:
            if each.consumer.as_ in unchanged and (last := each.before.confirms.get(each.consumer.to)):
                self.provided.confirms[each.consumer.to] = replace(last, authenticated=None)
        done = self.ensure_batch(changed, {*beside, *(each.consumer.as_ for each in serving)})
        tested = observation.observe(adapter, self.backend) if done else seen
        passed = self.serve_all(changed, done)
        # A test proves nothing about a fingerprint that changed meanwhile, as it does in a repair.
        after = observation.observe(adapter, self.backend) if passed else tested
        lingering = {each.as_ for each in self.inventory.lingering} if self.inventory else set()
        stable = {as_ for as_ in passed & tested.keys() if tested[as_] == after.get(as_)} - lingering
        self.provided.checked.update(
            (marks[as_] for as_ in unchanged),
            (each.check_mark(tested[each.consumer.as_]) for each in changed if each.consumer.as_ in stable),
        )
        if self.inventory is not None and len(stable) == len(changed) and after == seen:
            self.provided.steady[self.id, self.contract] = (self.backend, fingerprint(self.inventory, seen))
        elif self.unreachable and self.inventory is None and self.id not in self.provided.busy:
            self.provided.steady[self.id, self.contract] = (self.backend, observation.DOWN)

    def serve_all(
        self, serving: Sequence[_ProvisionedConsumer], done: Mapping[str, Callable[[], None]]
    ) -> set[str]:
        """Serve the consumers until the time limit, and return the identities that had nothing to report."""
        deadline, passed = time.monotonic() + SERVE_SECONDS, set()
        if len(serving) > observation.MANY_CONSUMERS and not self.unreachable:
            serving = sorted(serving, key=_ProvisionedConsumer.priority)
        for number, each in enumerate(serving, 1):
            self.progress(f"{self.id}: provisioning consumer {number} of {len(serving)}")
            before = self.provided.count_messages()
            if time.monotonic() > deadline and not self.unreachable:
                self.unreachable = True
                self.provided.unfinished.add(self.id)
            if each.serve(done) and self.provided.count_messages() == before:
                passed.add(each.consumer.as_)
        return passed

    def ensure_batch(
        self, serving: Sequence[_ProvisionedConsumer], beside: Collection[str]
    ) -> Mapping[str, Callable[[], None]]:
        """Provision consumers in one batch and return the result of `ensure_all`; empty if impossible."""
        if not isinstance(self.adapter, BatchAdapter) or self.unreachable or self.admin_rejected:
            return {}
        self.progress(f"{self.id}: provisioning {len(serving)} consumers")
        try:
            return self.adapter.ensure_all(self.backend, [each.for_adapter() for each in serving], beside)
        except (BackendDownError, BackendTimeoutError, RejectedError):
            return {}  # each consumer is retried and gets its own error

    def has_login(self, consumer: Consumer, slot: Slot) -> bool | None:
        """Return whether the consumer's login in `slot` is enabled, or None without an inventory."""
        return None if self.inventory is None else Login(consumer.as_, slot) in self.inventory.logins

    def is_reachable(self) -> bool:
        """Probe the backend again and update `unreachable`. Always False if it has no inventory."""
        if self.inventory is None:
            self._unanswered += 1
            self.unreachable = self._unanswered >= _MAX_UNANSWERED
            return False
        try:
            self.adapter.inventory(self.backend)
        except (BackendDownError, BackendTimeoutError, RejectedError) as error:
            self._mark_unreachable(error)
        return not self.unreachable

    def _mark_unreachable(self, error: Exception) -> None:
        """Skip the backend for the rest of this pull, and record any reason that it gave."""
        self.unreachable = True
        if isinstance(error, BackendFullError):
            self.mark_full(error)
        elif isinstance(error, BackendBusyError):
            self.provided.busy[self.id] = str(error)
        elif self.backend.hosted:
            self.provided.unreached[self.id] = str(error)

    def mark_full(self, error: BackendFullError) -> None:
        """Record once that the backend is full. Its administrator may still be able to set a limit."""
        if self.id not in self.provided.busy:
            self.provided.busy[self.id] = str(error)
            why = describe_full_server(self.backend, self.spec, error)
            self.provided.failed.append((self.id, why))


class _ProvisionedConsumer(Struct, frozen=True):
    """One consumer of a provision, with its declared `secret` and, once delivered, the `value`."""

    provision: _Provision
    consumer: ConsumerSpec
    secret: SecretSpec | None
    value: SecretValue | None
    schemas: Mapping[str, Schema]
    before: PreviousProvision
    to_vault: VaultSealer
    now: int
    urgent: bool

    def for_adapter(self) -> Consumer:
        return replace(
            declared_consumer(self.consumer),
            answered=valid_fields(self.schemas, self._latest_answers()),
            issues=self.secret.field if self.secret is not None and self._is_issued() else "",
            begins=self._stored_record().may_create(
                self.consumer.begun, self.consumer.moved or self.consumer.awaits
            ),
            arrives=(self.consumer.moved or self.consumer.awaits) and not self._stored_record().mark,
            connections=self.consumer.connections,
            applied_connections=self._stored_record().connections,
        )

    def priority(self) -> tuple[bool, bool]:
        """Return a sort key that puts cut-offs first and routine checks last, in case time runs out."""
        is_rotating = self.value is not None and self.value.phase is not Phase.CURRENT
        return not self.urgent, self.was_provisioned(self.value) and not is_rotating

    def lacks_value(self) -> bool:
        """Return whether the vault has yet to deliver the consumer's credential."""
        return self.secret is not None and self.value is None and not self._is_issued()

    def check_mark(self, observed: str) -> str:
        """Return a fingerprint of everything that `serve` depends on, given the `observed` resource."""
        to, values = self.consumer.to, (self.value, self.value and self.value.beside)
        return fingerprint(
            (__version__, observed, observation.recheck_period(to, self.now), self.urgent),
            (self._resource_key(), self.provision.spec.options, self.consumer, self.secret),
            self.provision.spec.name_of(self.consumer.as_),
            [(each.slot, each.version, each.phase) for each in values if each],
            self.provision.provided.served.get(self._resource_key()) or self._stored_record(),
            (self.before.confirms.get(to), self.before.answers.get(to)),
        )

    def serve(self, done: Mapping[str, Callable[[], None]]) -> bool:
        """Create or confirm the resource and its credential, unless a batch has `done` so.

        Return whether that succeeded and leaves nothing for the next pull to change. Errors are
        recorded against this consumer, unless the whole backend is failing.
        """
        issued, consumer = self._is_issued(), self.for_adapter()
        if consumer.as_ in done:
            self.provision.provided.served[self._resource_key()] = self._new_record()
        elif self.lacks_value():
            return False
        try:
            if self.provision.unreachable:
                raise BackendDownError("the server did not respond earlier in this pull")
            if consumer.as_ in done:
                done[consumer.as_]()
            elif issued:
                self._ensure_issued(consumer)
            elif self.value is None:
                self._reconcile(consumer, None, None)
            else:
                self._rotate(consumer, self.value)
        except BackendFullError as full:
            self._keep_last_confirm()
            self.provision.mark_full(full)
            self._record_wait()
        except BackendDownError as down:
            self._keep_last_confirm()
            if (
                self.provision.unreachable
                or self.provision.admin_rejected
                or not self.provision.is_reachable()
            ):
                self._record_wait()
            else:
                self._record_failure(f"failed to provision this consumer: {down}")
        except BackendTimeoutError as slow:
            self._keep_last_confirm()
            if not isinstance(slow, HungBeforeError) and self.provision.is_reachable():
                self._record_failure(f"timed out provisioning this consumer: {slow}")
            else:
                self.provision.provided.add_timeout(self.provision.id, describe_backend(self.provision.spec))
        except NotReadyError as unfinished:
            self._record_wait(str(unfinished))
        except AdministratorError as refused:
            self._keep_last_confirm()
            self.provision.mark_rejected(refused)
            self._record_wait()
        except ResourceGoneError as gone:
            answers = self._latest_answers()
            if answers != consumer.answered:  # the program may need a withheld field to find the resource
                self._reject_answer(answer_problem(self.schemas, answers) or "it has unlisted fields", {})
            else:
                self._record_missing(str(gone))
        except RejectedError as rejected:
            self._record_failure(
                f"refused {'this consumer' if self.secret is None else 'the login'}: {rejected}"
            )
            if self.value is not None and self.value.phase is not Phase.CURRENT:
                rejection = Confirm(
                    self.value.slot, self.value.version, wrong=str(rejected)[:MAX_ERROR_LENGTH]
                )
                self.provision.provided.confirms[consumer.to] = rejection
        else:
            self.provision.provided.passed.add(consumer.to)
            return consumer.as_ in done or self._is_unchanged()
        return False

    def _is_unchanged(self) -> bool:
        """Return whether this pull stores and confirms the same for the consumer as the last pull."""
        provided, last = self.provision.provided, self.before.confirms.get(self.consumer.to)
        confirm = last and replace(last, authenticated=None)  # a local consumer signs in later in the pull
        record = provided.served.get(self._resource_key())
        return record == self._stored_record() and provided.confirms.get(self.consumer.to) == confirm

    def _record_failure(self, why: str) -> None:
        self.provision.provided.failed.append(
            (self.consumer.to, format_provider_failure(self.provision.id, why))
        )

    def _record_wait(self, on: str = "") -> None:
        """Record that serving this consumer waits for `on` (default: the backend)."""
        wait = Dependency(self.provision.id, on or describe_backend(self.provision.spec), self.consumer.to)
        self.provision.provided.waiting.append(wait)

    def _is_issued(self) -> bool:
        """Return whether the backend generates this consumer's secret."""
        return self.secret is not None and self.secret.field in self.consumer.answers

    def _record_missing(self, resource: str) -> None:
        """Record that `resource` is missing and since when, with recovery instructions."""
        known = self._stored_record()
        since, arrives = known.gone or self.now, self.consumer.moved and not known.mark
        self.provision.provided.served[self._resource_key()] = replace(known, gone=since)
        to, adapter = self.consumer.to, self.provision.spec.adapter
        self._record_failure(describe_missing_resource(resource, to, adapter, since, arrives=arrives))

    def _record_reached_limit(self, full: SessionLimitError) -> None:
        """Record a failure if the mesh sets the limit. A manual limit may be meant to be reached."""
        if self.consumer.connections:
            provision = self.provision
            self._record_failure(describe_reached_limit(provision.backend, provision.spec, self.consumer))
        else:
            self.provision.provided.remarks.append(f"{self.provision.id}: {self.consumer.to}: {full}")

    def _stored_record(self) -> ServedRequirement:
        """Return the consumer's stored record, or a blank record."""
        return self.before.served.get(self._resource_key()) or ServedRequirement(self.consumer.to)

    def _login(self, slot: Slot) -> str:
        """Return the consumer's login name for rotation slot a or b, defaulting to its identity."""
        login = None if self.secret is None else self.secret.login(slot)
        return login or self.consumer.as_

    def _credential(self, value: SecretValue) -> Credential:
        """Return the credential for `value`. A single login is changed in place, always in slot a."""
        single = (
            self.secret is not None and self.secret.logins is not None and len({*self.secret.logins}) == 1
        )
        slot: Slot = "a" if single else value.slot
        return Credential(slot, self._login(slot), value.value)

    def _rotate(self, consumer: Consumer, value: SecretValue) -> None:
        """Enable `value` and any overlapping value, and retire the old login when due (D2, D3)."""
        if value.beside is not None and value.phase is not Phase.CHANGE:
            self._reconcile(consumer, self._credential(value.beside), value.beside)
        self._reconcile(consumer, self._credential(value), value)
        if isinstance(self.provision.adapter, OpaqueAdapter) and self._replaces_slot_b_in_place(value):
            # Login b is left if the contract had two logins, and a program cannot list it.
            self._retire_again(self.provision.adapter, consumer, "b")
            self._reconcile(consumer, self._credential(value), value)  # in case it ignores the login's name
        if value.phase in (Phase.RETIRE, Phase.CURRENT):
            self._retire_other_login(consumer, value)

    def _replaces_slot_b_in_place(self, value: SecretValue) -> bool:
        if value.phase in (Phase.ENSURE, Phase.MOVE, Phase.BACK):
            return False  # the rotation began with two logins, and readers may still use b
        last = self.before.confirms.get(self.consumer.to)
        is_single = self.secret is not None and len({*(self.secret.logins or ())}) == 1
        return is_single and value.slot == "a" and last is not None and last.slot == "b"

    def _retire_other_login(self, consumer: Consumer, value: SecretValue) -> None:
        """Disable the consumer's other login, now that `value` is the only valid credential."""
        last, confirms = self.before.confirms.get(consumer.to), self.provision.provided.confirms
        retired = Confirm(value.slot, value.version, applied=True, stopped=True)
        stopped = last is not None and last.stopped and confirms_value(last, value)
        other: Slot = "a" if self._credential(value).slot == "b" else "b"
        other_enabled = self.provision.has_login(consumer, other)
        same_login = self._login("a") == self._login("b")  # the other slot may be the login in use
        two_slots = (
            not same_login or self.provision.spec.options.get("rotation") == "two"
        )  # tokens have no login names
        if other_enabled is None:
            # After an abandoned rotation, the vault may not know that the new login was set.
            other_enabled = last is not None and last.slot != value.slot and not same_login
        if self._may_be_in_use(consumer, value, other, other_enabled):
            if value.phase is Phase.RETIRE:
                confirms[consumer.to] = retired  # the previous value's login now has `value`
            return
        # A manually changed login may be missing from the inventory and still work.
        if other_enabled or (value.phase is Phase.RETIRE and not stopped):
            self.provision.adapter.retire(self.provision.backend, consumer, other, at_once=self.urgent)
            if stopped:
                self.provision.provided.changes.append(
                    f"{self.provision.id}: disabled an old login of {consumer.to} that had reappeared"
                )
        elif (
            self.provision.inventory is not None
            and Login(consumer.as_, other) in self.provision.inventory.lingering
        ):
            self._expire_sessions(consumer, other)
        elif isinstance(self.provision.adapter, OpaqueAdapter) and value.version > 1 and two_slots:
            self._retire_again(self.provision.adapter.now_and_then(), consumer, other)
        if other_enabled or stopped or value.phase is Phase.RETIRE:
            confirms[consumer.to] = retired

    def _may_be_in_use(self, consumer: Consumer, value: SecretValue, other: Slot, is_enabled: bool) -> bool:
        """Return whether the consumer may use the `other` login, because its rotation mode has changed.

        A value in slot b belongs to login b if there are two logins, and to login a if there is one. The
        consumer's node may not know the new mode yet, so both logins stay until a rotation ends the value.
        """
        if value.slot != "b" or self.secret is None or self.secret.logins is None:
            return False
        if other == "b":
            return not is_enabled or self._accepts(consumer, other, login_of(consumer, other), value)
        last = self.before.confirms.get(consumer.to)
        if value.phase is Phase.RETIRE or last is None or last.stopped or not confirms_value(last, value):
            return False  # only a rotation in place leaves a value without a retirement
        may_exist = is_enabled or isinstance(self.provision.adapter, OpaqueAdapter)
        return may_exist and self._accepts(consumer, other, self._login(other), value)

    def _accepts(self, consumer: Consumer, slot: Slot, login: str, value: SecretValue) -> bool:
        """Return whether `login` has `value`. One that a backup brought back has an older value."""
        adapter = self.provision.adapter
        if isinstance(adapter, OpaqueAdapter):
            adapter = adapter.now_and_then()
        try:
            adapter.confirm(self.provision.backend, consumer, Credential(slot, login, value.value))
        except RejectedError as error:
            return isinstance(error, SessionLimitError | BrokenResourceError)
        return True

    def _retire_again(self, adapter: Adapter, consumer: Consumer, slot: Slot) -> None:
        """Retire an old login again in case a backup restored it. A rejection is only a remark."""
        try:
            adapter.retire(self.provision.backend, consumer, slot)
        except RejectedError as error:
            self.provision.provided.remarks.append(
                f"{self.provision.id}: an old login of {consumer.to} may have reappeared: {error}"
            )

    def _expire_sessions(self, consumer: Consumer, slot: Slot) -> None:
        """End a retired login's sessions after the grace period, or immediately if urgent."""
        since = self._stored_record().lingers or self.now
        late = self.urgent or self.now - since >= SESSION_GRACE_SECONDS
        self.provision.adapter.retire(self.provision.backend, consumer, slot, at_once=late)
        served = self.provision.provided.served.get(self._resource_key(), self._stored_record())
        self.provision.provided.served[self._resource_key()] = replace(served, lingers=0 if late else since)

    def _keep_last_confirm(self) -> None:
        """Keep the last confirmation of this version while the backend is unavailable."""
        last = self.before.confirms.get(self.consumer.to)
        if last is not None and self.value is not None and confirms_value(last, self.value):
            self.provision.provided.confirms[self.consumer.to] = last

    def _reconcile(
        self, consumer: Consumer, credential: Credential | None, value: SecretValue | None
    ) -> None:
        """Confirm the resource and credential, creating or repairing them if needed and noting repairs."""
        known = self.was_provisioned(value)
        problem = self._find_problem(consumer, credential) if known else None
        if not known or problem is not None:
            if self.provision.admin_rejected:
                raise BackendDownError("the resource cannot be created without administrator access")
            try:
                if self._ensure_resource(consumer, credential) and problem is not None:
                    self.provision.provided.changes.append(
                        f"{self.provision.id}: repaired {consumer.to}: {problem}"
                    )
            except ResourceGoneError:
                if not self.consumer.awaits:
                    raise  # otherwise the login exists, and the resource arrives with the data
        if value is not None:
            self.provision.provided.confirms[consumer.to] = Confirm(value.slot, value.version, applied=True)

    def _find_problem(self, consumer: Consumer, credential: Credential | None) -> str | None:
        """Test the login and resource at the backend. Return the error, or mark served and return None."""
        if credential is not None and self.provision.has_login(consumer, credential.slot) is False:
            return f"{credential.login} was not allowed to sign in"
        try:
            self.provision.adapter.confirm(self.provision.backend, consumer, credential)
        except SessionLimitError as full:
            self._record_reached_limit(full)
        except RejectedError as rejected:
            return str(rejected)
        self.provision.provided.served[self._resource_key()] = self._new_record()
        return None

    def _ensure_resource(self, consumer: Consumer, credential: Credential | None) -> bool:
        """Create or update the resource, and return whether there was no problem.

        For an existing consumer whose credential works, other problems are recorded instead of raised.
        """
        problem: BackendTimeoutError | RejectedError | None = None
        try:
            ensured = self.provision.adapter.ensure(self.provision.backend, consumer, credential)
        except (AdministratorError, ResourceGoneError):
            raise
        except (BackendTimeoutError, RejectedError) as error:
            if not self._stored_record().mark:
                raise
            problem = error
        else:
            self._record_provisioned(consumer, ensured)
        try:
            self.provision.adapter.confirm(self.provision.backend, consumer, credential)
        except SessionLimitError as full:
            self._record_reached_limit(full)
        except BrokenResourceError as amiss:
            problem = problem or amiss
        except RejectedError as rejected:
            raise problem or rejected from None
        if problem is not None:
            self._record_failure(f"serves this consumer, but found a problem: {problem}")
        return problem is None

    def _record_provisioned(self, consumer: Consumer, ensured: EnsureResult | IssuedSecret) -> None:
        """Record the resource with its answers, or a failure of the provider if they are invalid."""
        provided, to = self.provision.provided, consumer.to
        if ensured.made:
            name = self.provision.spec.name_of(consumer.as_)
            provided.changes.append(f"{self.provision.id}: created {name} for {to}")
        answers = ensured.answers or self._latest_answers()
        if problem := answer_problem(self.schemas, answers):
            self._reject_answer(problem, answers)
            return
        if ensured.answers or self.schemas:
            provided.answers[to] = dict(answers)
        provided.served[self._resource_key()] = self._new_record()

    def _reject_answer(self, problem: str, answers: Answers) -> None:
        """Withdraw the answer, but store the valid fields of `answers`, which may identify the resource."""
        merged = {**self._latest_answers(), **valid_fields(self.schemas, answers)}
        record = self._rejected_record(merged)
        if self.value is None or not self._is_issued():
            # The consumer has not used a new resource, so a fixed program may create it again.
            record = replace(record, begun=record.begun - self.for_adapter().begins)
        self.provision.provided.served[self._resource_key()] = record
        self._report_invalid_answer(problem)

    def _report_invalid_answer(self, problem: str) -> None:
        provided, to = self.provision.provided, self.consumer.to
        if to not in provided.invalid_answers:
            provided.failed.append((self.provision.id, f"its answer for {to} is invalid: {problem}"))
        provided.invalid_answers.add(to)

    def _needs_answer(self) -> bool:
        """Return whether the consumer reads an answer, and the published one is missing or invalid."""
        return bool(answer_problem(self.schemas, self.before.answers.get(self.consumer.to, {})))

    def was_provisioned(self, value: SecretValue | None) -> bool:
        """Return whether an earlier pull provisioned the same parameters and set `value`."""
        last, to = self.before.confirms.get(self.consumer.to), self.consumer.to
        known = self._stored_record()
        if known.gone or known.mark != self._new_record().mark:
            return False
        if self._needs_answer() or (self.consumer.answers and to not in self.before.answers):
            return False
        if value is None:
            return True
        if last is None or not last.applied:
            return False
        # The last confirmation is for the newest version, so older versions were set earlier.
        return confirms_value(last, value) or last.version > value.version

    def _resource_key(self) -> str:
        return resource_key(self.provision.id, self.provision.contract, self.consumer.as_)

    def _new_record(self, *also: Json) -> ServedRequirement:
        """Return the record to store. Its mark covers `also` and all parameters except the credential."""
        mark = parameter_mark(self.provision.spec, self.consumer, *also)
        served = ServedRequirement(self.consumer.to, mark, self.secret is not None, begun=self.consumer.begun)
        served = replace(served, connections=self.consumer.connections)
        # Other adapters find resources by name, and may reassign an answer after the consumer leaves.
        by_answers = isinstance(self.provision.adapter, OpaqueAdapter)
        return replace(served, answered=self._latest_answers()) if by_answers else served

    def _rejected_record(self, answered: Answers) -> ServedRequirement:
        """Return the record for an invalid answer. Its mark changes when another attempt could succeed.

        That needs other parameters, another provisioner, or schemas that now accept the stored answer.
        """
        container, is_valid = self.provision.container, not answer_problem(self.schemas, answered)
        record = self._new_record(container and encode(container), is_valid)
        by_answers = isinstance(self.provision.adapter, OpaqueAdapter)
        return replace(record, answered=answered) if by_answers else record

    def _latest_answers(self) -> Answers:
        """Return the consumer's latest answers, even if invalid or from before a move or unassignment."""
        provided, to = self.provision.provided, self.consumer.to
        if to in provided.invalid_answers:
            return provided.served.get(self._resource_key(), self._stored_record()).answered
        return provided.answers.get(to) or self.before.answers.get(to) or self._stored_record().answered

    def _ensure_issued(self, consumer: Consumer) -> None:
        """Confirm the backend-issued secret, or have the backend issue a new one.

        A secret is issued if the vault's value is missing or rejected, for a rotation, or to replace an
        answer. The same sealed text is resent until the vault delivers it, because no other copy exists.
        """
        value, adapter, backend = self.value, self.provision.adapter, self.provision.backend
        slot: Slot = "a" if value is None else value.slot
        confirms, last = self.provision.provided.confirms, self.before.confirms.get(consumer.to)
        given = value is not None and bool(value.value.reveal())
        version = 1 if value is None else value.version + given
        if last is not None and last.issued is not None and last.version >= version:
            confirms[consumer.to] = last
            if self._needs_answer():
                self._report_invalid_answer(self._stored_problem())
            return
        if value is not None and given and not self._should_replace_answer() and self._confirm_issued(value):
            return
        if not isinstance(adapter, IssuingAdapter):
            raise RejectedError("the provider's adapter cannot issue secrets")
        issued = adapter.issue(backend, consumer, slot, self._login(slot))
        self._record_provisioned(consumer, issued)
        if value is None and consumer.to in self.provision.provided.invalid_answers:
            return  # no secret is in use, so the next pull can try again
        try:
            sealed = self.to_vault(consumer.to, issued.secret)
        except ValueError:
            raise RejectedError("the provider issued a value that is too long") from None
        confirms[consumer.to] = Confirm(slot, version, issued=sealed)

    def _should_replace_answer(self) -> bool:
        """Return whether to replace a secret in use, which is the only way to get another answer."""
        mark = self._stored_record().mark
        if not self._needs_answer() or mark == self._rejected_record(self._latest_answers()).mark:
            return False
        # If only the schemas changed since the answer was published, the program would repeat it.
        return mark != self._new_record().mark or self.consumer.to not in self.before.answers

    def _confirm_issued(self, value: SecretValue) -> bool:
        """Return whether the backend accepts the issued secret. If so, record the consumer as served."""
        provided, to = self.provision.provided, self.consumer.to
        # A program that cannot find its resource without a rejected field would reject a working secret.
        consumer = replace(self.for_adapter(), answered=self._latest_answers())
        credential = Credential(value.slot, self._login(value.slot), value.value)
        try:
            self.provision.adapter.confirm(self.provision.backend, consumer, credential)
        except (SessionLimitError, BrokenResourceError) as error:
            provided.remarks.append(f"{self.provision.id}: {to}: {error}")
        except RejectedError:
            return False
        if self._needs_answer():
            self._reject_answer(self._stored_problem(), {})
        else:
            provided.served[self._resource_key()] = self._new_record()
        provided.confirms[to] = Confirm(value.slot, value.version, applied=True)
        if value.phase in (Phase.RETIRE, Phase.CURRENT):
            self._retire_other_login(consumer, value)
        return True

    def _stored_problem(self) -> str:
        """Return the problem of an earlier pull's answer, with the ways to have it replaced."""
        problem = answer_problem(self.schemas, self._latest_answers()) or "it had invalid or unlisted fields"
        return f"{problem}; to replace the answer, fix the provisioner, then rotate {self.consumer.to}"


def confirms_value(confirm: Confirm, value: SecretValue) -> bool:
    """Return whether `confirm` is for the slot and version of `value`."""
    return (confirm.slot, confirm.version) == (value.slot, value.version)
