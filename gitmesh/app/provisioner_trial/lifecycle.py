"""Take one consumer through its life with the node's own provisioning code, acting as the vault."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial

from msgspec.structs import replace

from gitmesh.app.provisioner_trial.consumer import ADDRESS, NODE
from gitmesh.core.contract.values import check_value
from gitmesh.core.model.declaration import AssignmentSpec, Declaration, ProvisionSpec, SecretSpec
from gitmesh.core.model.identity import logins
from gitmesh.core.model.mesh import Contract
from gitmesh.core.model.rotation import Phase, Slot
from gitmesh.host.adapters.base import Backend, Consumer, Credential, RejectedError, ResourceGoneError
from gitmesh.host.adapters.exec import EXIT_NOT_READY, EXIT_RESOURCE_GONE, Exec
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.providers.backends import declared_consumer
from gitmesh.host.providers.provision import PreviousProvision, provide
from gitmesh.host.runtimes.container_exec import ContainerShell
from gitmesh.trust.secret import Secret
from gitmesh.vault.generate import generate_secret

_PROVIDER = f"provider@{NODE}"
ADMIN = f"{_PROVIDER}.admin"


class ProtocolBreachError(Exception):
    """The program did not behave as the `exec` protocol requires."""


class ConsumerLifecycle:
    """The steps of a trial. Each raises `ProtocolBreachError` or an adapter's error."""

    def __init__(self, contract: Contract, spec: ProvisionSpec, shell: ContainerShell, admin: Secret) -> None:
        self.warnings: list[str] = []
        self._contract, self._spec, self._shell = contract, spec, shell
        (self._consumer,) = spec.consumers
        self._admin = SecretValue("a", 1, admin)
        self._value: SecretValue | None = None
        self._issued: Secret | None = None
        self._before = PreviousProvision()
        self._rotation, self._secret = "never", None
        if (credential := contract.credential) and self._consumer.secret:
            if credential.rotation != "never":
                self._rotation = str(spec.options.get("rotation", credential.rotation))
            first, second = logins(self._consumer.as_)
            both = (first, first if self._rotation == "in-place" else second) if credential.login else None
            schema = contract.fields[credential.secret].schema
            self._secret = SecretSpec(_PROVIDER, credential.secret, schema, "apply", "start", logins=both)

    def steps(
        self, neighbour: ConsumerLifecycle, *, rotates_admin: bool
    ) -> Iterator[tuple[str, Callable[[], None]]]:
        """Yield the steps that apply to this provision, by name. None may harm the `neighbour`."""
        yield "create", self._create
        if not self._issues():
            yield "repeat", self._repeat
        if self._rotation != "never":
            yield "rotate", self._rotate
        if rotates_admin:
            yield "rotate-admin", self._rotate_admin
        yield "remove", partial(self._remove, neighbour)
        yield "purge", partial(self._purge, neighbour)

    def delete_consumer(self) -> None:
        Exec().purge(self._backend(), self._current_consumer())

    def _create(self) -> None:
        if self._secret is not None and not self._issues():
            self._value = SecretValue("a", 1, self._generate())
        self._pull()
        if self._value is not None and self._confirms(replace(self._value, value=self._generate())):
            self.warnings.append("`confirm` accepts a wrong secret, so nodes cannot repair a lost login")

    def _repeat(self) -> None:
        answers = self._before.answers
        stale = {key: replace(each, mark="stale") for key, each in self._before.served.items()}
        self._before = replace(self._before, served=stale)
        self._pull()
        _require(self._before.answers == answers, "`ensure` changed its answer for the same consumer")

    def _rotate(self) -> None:
        old, is_in_place = self._value, self._rotation == "in-place"
        secret = Secret("") if self._issues() else self._generate()
        phase = Phase.CHANGE if is_in_place else Phase.ENSURE
        self._value = SecretValue("b", 2, secret, phase=phase, beside=old)
        self._pull()
        if not is_in_place:
            _require(self._confirms(old), "`ensure` disabled the old secret before it was retired")
        self._value = replace(self._value, phase=Phase.CURRENT if is_in_place else Phase.RETIRE, beside=None)
        self._pull()
        _require(self._confirms(self._value), "`retire` also disabled the new secret")
        # A `confirm` that ignores the secret already has a warning, and cannot tell the two secrets apart.
        is_blind = is_in_place and bool(self.warnings)
        _require(is_blind or not self._confirms(old), "`confirm` still accepts the old secret")

    def _rotate_admin(self) -> None:
        original = self._admin.value
        for password in (Secret(f"{original.text()}-rotated"), original):
            previous = self._backend()
            Exec().apply(previous, password)
            self._admin = replace(self._admin, value=password)
            Exec().apply(previous, password)  # a pull repeats the change until the vault acknowledges it
            self._pull()

    def _remove(self, neighbour: ConsumerLifecycle) -> None:
        neighbour._create()  # only now, so that a fault of an earlier step is not taken for one of `remove`
        for _ in range(2):
            Exec().remove(self._backend(), replace(self._current_consumer(), answered={}))
        _require(neighbour._confirms(neighbour._value), "`retire` or `remove` harmed another consumer")
        if self._value is not None:
            _require(not self._confirms(self._value), "`confirm` still accepts the secret after `remove`")
            _require(self._exists(), "`remove` deleted the resource, which must stay until `purge`")

    def _purge(self, neighbour: ConsumerLifecycle) -> None:
        self.delete_consumer()
        is_intact = neighbour._confirms(neighbour._value) and neighbour._exists()
        _require(is_intact, "`purge` harmed another consumer")
        neighbour.delete_consumer()
        _require(not self._confirms(self._value), "`confirm` succeeds after `purge`")
        if self._exists():
            problem = f"after `purge`, `ensure` must exit with {EXIT_RESOURCE_GONE} if `begins` is `no`"
            _require(not self._contract.supports_fresh, problem)
            self.warnings.append(f"{problem}, unless consumers have no data to lose")
        self.delete_consumer()

    def _pull(self) -> None:
        """Provision the consumer as a pull does, and again with any secret that the program issued."""
        to, assignment = self._consumer.to, AssignmentSpec(NODE, provides={self._contract.name: self._spec})
        secrets = {to: self._secret} if self._secret else {}
        declaration = Declaration("", NODE, NODE, ADDRESS, "/", assignments={_PROVIDER: assignment})
        result = provide(
            replace(declaration, secrets=secrets),
            {_PROVIDER},
            {ADMIN: self._admin} | ({to: self._value} if self._value else {}),
            before=self._before,
            to_vault=self._receive_issued,
            enter=lambda _assignment, _container: nullcontext(self._shell),
        )
        if result.waiting:
            self._exists()  # raises the program's own error, which a node does not report while it waits
        _require(not result.failed, "; ".join(why.removeprefix(f"{_PROVIDER} ") for _, why in result.failed))
        _require(not result.waiting, f"the program's server is not ready (exit status {EXIT_NOT_READY})")
        answers, served = {**self._before.answers, **result.answers}, {**self._before.served, **result.served}
        self._before = PreviousProvision(result.confirms, answers, served)
        if self._issued is not None:
            issued, self._issued = self._issued, None
            _require(
                self._value is None or not self._value.value.reveal(), "`confirm` rejects a valid secret"
            )
            self._value = replace(self._value or SecretValue("a", 1, issued), value=issued)
            self._pull()

    def _receive_issued(self, _id: str, secret: Secret) -> str:
        if self._secret is not None and (problem := check_value(self._secret.schema, secret.text())):
            raise ProtocolBreachError(f"the answer `{self._secret.field}` is invalid: {problem}")
        self._issued = secret
        return "received"

    def _confirms(self, value: SecretValue | None) -> bool:
        try:
            Exec().confirm(self._backend(), self._current_consumer(), self._credential(value))
        except RejectedError:
            return False
        return True

    def _exists(self) -> bool:
        """Return whether `ensure` finds the resource without permission to create it."""
        value = self._value and (replace(self._value, value=Secret("")) if self._issues() else self._value)
        try:
            Exec().ensure(self._backend(), self._current_consumer(), self._credential(value))
        except ResourceGoneError:
            return False
        return True

    def _issues(self) -> bool:
        return self._secret is not None and self._secret.field in self._consumer.answers

    def _generate(self) -> Secret:
        field = self._contract.fields[self._secret.field if self._secret else ""]
        return generate_secret(field.form or "alnum", None, {} if self._issues() else field.schema)

    def _credential(self, value: SecretValue | None) -> Credential | None:
        if value is None or self._secret is None:
            return None
        slot: Slot = "a" if self._secret.logins and self._rotation == "in-place" else value.slot
        return Credential(slot, self._secret.login(slot) or self._consumer.as_, value.value)

    def _backend(self) -> Backend:
        admin = self._admin.value if self._spec.admin else None
        return Backend(
            login=self._spec.login,
            admin=admin,
            options=self._spec.options,
            enter=lambda _: nullcontext(self._shell),
        )

    def _current_consumer(self) -> Consumer:
        answered = self._before.answers.get(self._consumer.to, {})
        return replace(declared_consumer(self._consumer), answered=answered, begins=False)


def _require(condition: bool, problem: str) -> None:
    if not condition:
        raise ProtocolBreachError(problem)
