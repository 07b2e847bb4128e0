"""Remove the logins of removed consumers. Their data is deleted only by a purge (D5)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, Declaration, ProvisionSpec
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.frozen_text import NOBODYS_LOGIN, PURGED_IS_BACK
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.host.adapters.base import (
    IDENTITY,
    REPLACED_DATABASE,
    Adapter,
    Backend,
    BackendDownError,
    BackendTimeoutError,
    Consumer,
    NoAdapterError,
    RejectedError,
)
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.node.consumers import (
    ProgramInputs,
    ServedConsumers,
    ServedRequirement,
    declared_keys,
    resource_key,
)
from gitmesh.host.providers.backends import adapter_of, backend_of, describe_backend, is_same_backend
from gitmesh.host.providers.program_inputs import with_stored_inputs
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener
from gitmesh.trust.documents import Deploy

StopCheck = Callable[[str, int], bool]
"""A test of whether an assignment removed in the given deploy has certainly stopped."""
_AdapterAction = Callable[[Adapter, Backend, Consumer], None]
_MANUAL_REMOVAL = {
    "postgres": "DROP DATABASE {1}; DROP ROLE IF EXISTS {0}_a, {0}_b, {0}",
    "mariadb": "DROP DATABASE {1}; DROP USER IF EXISTS {0}_a, {0}_b",
    "rabbitmq": "rabbitmqctl delete_vhost {1}",
    "redis": "UNLINK its keys {0}:*, or FLUSHDB its exclusive database; ACL DELUSER {0}_a {0}_b; "
    "HDEL gitmesh:databases {0}; SREM gitmesh:exclusive {0}",
}
"""Manual removal commands for a resource that has no orphan record, given its identity and name."""


class Deprovisioner(Struct, frozen=True):
    """The cleanup of removed consumers at this node's backends. Results are added to `provided`."""

    declaration: Declaration
    applying: Mapping[str, SecretValue]
    provided: ProvisionResult
    enter: AssignmentShellOpener | None = None
    root: Path = Path("/")
    down: Collection[str] = ()
    """The providers whose server is not running."""
    deploy: Deploy | None = None
    inputs: Mapping[str, ProgramInputs] = field(default_factory=dict)

    def clean_up(self, before: ServedConsumers, seq: int, stopped: StopCheck) -> ServedConsumers:
        """Clean up removed consumers as of deploy `seq`, and return the consumer records to store.

        The result includes removed consumers whose logins or data still exist.
        """
        declared = declared_keys(self.declaration)
        served = {key: each for key, each in before.consumers.items() if key in declared}
        purging = {
            resource_key(each.where, each.contract, each.as_) for each in self.declaration.purging.values()
        }
        kept = {}
        for key, each in sorted(before.consumers.items()):
            if key not in declared and (key in purging or not each.disposable):
                after = self._remove_consumer(key, replace(each, left=each.left or seq), each, stopped)
                if after is not None:
                    kept[key] = after
        purged = self._purge(before.purged, kept, seq)
        self._report_unknown_logins({*declared, *kept})
        return ServedConsumers({**served, **kept, **self.provided.served}, purged)

    def _remove_consumer(
        self, key: str, record: ServedRequirement, before: ServedRequirement, stopped: StopCheck
    ) -> ServedRequirement | None:
        """Remove a former consumer's logins once it has stopped; return its record, or None to forget it."""
        provider, contract, as_ = key.split("/")
        if provider not in self.declaration.assignments:
            # The backend is stopped, but its data still holds the logins if the provider returns.
            if not before.left:
                description = f"the login of {record.to}" if record.login else record.to
                self.provided.changes.append(
                    f"{provider}: was unassigned from this node, which leaves {description} as it is"
                )
            return record
        if record.closed:
            self._handle_reappeared(key, record)
            return record
        if record.login and not stopped(assignment_of(record.to), record.left):
            node = node_of(record.to)
            message = f"keeps the login of {record.to} until {node} reports that it has stopped"
            # Another server may have replaced the original provider under the same name.
            found = self.provided.inventories.get((provider, contract))
            has_login = found is None or any(login.as_ == as_ for login in found.logins)
            # A server that is down cannot show that a replaced database never had a login.
            if has_login and provider not in self.down:
                self.provided.kept.append(f"{provider}: {message}")
            return record
        if not self._run_action(
            _removal_message(record), provider, contract, Consumer(record.to, as_), _remove_at_backend
        ):
            return record
        return replace(record, closed=True) if record.login or record.answered else None

    def _handle_reappeared(self, key: str, record: ServedRequirement) -> None:
        """Remove a former consumer's logins, and report its purged data, if a backup restored them."""
        provider, contract, as_ = key.split("/")
        found = self.provided.inventories.get((provider, contract))
        if record.login and (again := self.provided.unlisted.get((provider, contract))):
            # This backend cannot list logins, so the removal counts as neither a change nor a failure.
            quiet, description = (
                replace(self, provided=ProvisionResult()),
                f"removed the login of {record.to} again",
            )
            quiet._run_action(
                description,
                provider,
                contract,
                Consumer(record.to, as_),
                lambda _, at, consumer: again.remove(at, consumer),
            )
            self.provided.remarks += [f"{provider}: {why}" for _, why in quiet.provided.failed]
        if found is None:
            return
        if any(login.as_ == as_ for login in found.logins):
            description = f"removed the login of {record.to} again after it reappeared"
            self._run_action(description, provider, contract, Consumer(record.to, as_), _remove_at_backend)
        if record.purged and as_ in found.resources:
            name = self.declaration.assignments[provider].provides[contract].name_of(as_)
            message = f"{name} of {record.to} {PURGED_IS_BACK}, with its data"
            fixes = (
                "assign its module again, or remove it from the "
                f"server{self._manual_removal_hint(provider, contract, as_)}"
            )
            self.provided.remarks.append(f"{provider}: {message}: {fixes}")

    def _manual_removal_hint(self, provider: str, contract: str, as_: str) -> str:
        """Return a suffix with the manual removal command; empty if unknown or `as_` is unsafe."""
        provision = self.declaration.assignments[provider].provides[contract]
        how = _MANUAL_REMOVAL.get(provision.adapter or "")
        return f": {how.format(as_, provision.name_of(as_))}" if how and IDENTITY.fullmatch(as_) else ""

    def _report_unknown_logins(self, known: Collection[str]) -> None:
        """Add a remark for each consumer-style login that this node never served and must not remove."""
        names = {key.rpartition("/")[2] for key in known}
        for (provider, contract), found in self.provided.inventories.items():
            for as_ in sorted({login.as_ for login in found.logins} - names):
                message = f"{as_} {NOBODYS_LOGIN}; remove the login if it and its data are no longer needed"
                self.provided.remarks.append(
                    f"{provider}: {message}{self._manual_removal_hint(provider, contract, as_)}"
                )

    def _purge(
        self, before: tuple[str, ...], kept: dict[str, ServedRequirement], seq: int
    ) -> tuple[str, ...]:
        """Delete the resources in purges.yaml not purged `before`, update `kept`, and return all ids."""
        done = []
        for id_, orphan in sorted(self.declaration.purging.items()):
            key = resource_key(orphan.where, orphan.contract, orphan.as_)
            if orphan.kind != "resource" or (id_ not in before and key in kept and not kept[key].closed):
                continue
            if orphan.where not in self.declaration.assignments:
                continue  # impossible until the provider returns or its directory is purged
            answered = kept[key].answered if key in kept else {}
            consumer = Consumer(f"{orphan.assignment}.{orphan.requirement}", orphan.as_, answered=answered)
            description = f"purged {orphan.name or orphan.as_}, the data of {consumer.to}"
            if id_ in before:
                done.append(id_)
            elif self._run_action(description, orphan.where, orphan.contract, consumer, _purge_at_backend):
                done.append(id_)
                kept[key] = ServedRequirement(
                    consumer.to, login=True, left=seq, closed=True, purged=True, disposable=orphan.disposable
                )
        return tuple(done)

    def _run_action(
        self, description: str, provider: str, contract: str, consumer: Consumer, action: _AdapterAction
    ) -> bool:
        """Run `action` at the backend and record the outcome. Return True if done or unnecessary."""
        spec = self.declaration.assignments.get(provider)
        provision = None if spec is None else spec.provides.get(contract)
        if spec is None or provision is None or _is_still_served(spec, provision, consumer.as_):
            return True
        try:
            adapter, doubtful = adapter_of(provision, self.enter), list[str]()
            if provision.adapter == "exec":
                accepted = {
                    key.rpartition("/")[2]: each
                    for key, each in self.inputs.items()
                    if key.startswith(resource_key(provider, contract, ""))
                }
                consumer, doubtful = with_stored_inputs(
                    consumer, spec, provision, accepted, purge=action is _purge_at_backend
                )
            backend = backend_of(
                self.declaration,
                provider,
                provision,
                applying=self.applying,
                enter=self.enter,
                root=self.root,
            )
            if backend is None:
                return False
            if provider in self.down:
                raise BackendDownError("the provider is not running")
            action(adapter, replace(backend, deploy=self.deploy), consumer)
        except NoAdapterError:
            return True
        except BackendDownError:
            self.provided.waiting.append(Dependency(provider, describe_backend(provision), consumer.to))
        except (BackendTimeoutError, RejectedError) as error:
            self.provided.failed.append((provider, f"has not {description}: {error}"))
        else:
            names = (
                f"; {name}: {text}"
                for name, text in consumer.serves.items()
                if provision.inputs and provision.inputs.get(f"serves/{name}")
            )
            if doubtful and action is _purge_at_backend:
                description += (
                    ", unless the program needed inputs that are unknown or in use again "
                    f"({', '.join(doubtful)}), so check the server"
                )
            self.provided.changes.append(f"{provider}: {description}{''.join(names)}")
            return True
        return False


def _is_still_served(spec: AssignmentSpec, provision: ProvisionSpec, as_: str) -> bool:
    """Return whether `as_` still uses this backend through another contract, so its logins must stay."""
    return any(
        each.as_ == as_
        for other in spec.provides.values()
        if is_same_backend(other, provision)
        for each in other.consumers
    )


def _removal_message(each: ServedRequirement) -> str:
    return f"removed the login of {each.to} (the data is kept)" if each.login else f"removed {each.to}"


def _remove_at_backend(adapter: Adapter, backend: Backend, consumer: Consumer) -> None:
    if not REPLACED_DATABASE.fullmatch(consumer.as_):
        adapter.remove(backend, consumer)


def _purge_at_backend(adapter: Adapter, backend: Backend, consumer: Consumer) -> None:
    adapter.purge(backend, consumer)
