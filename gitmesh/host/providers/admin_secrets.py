"""Change the administrator passwords of backends, before their consumers are served."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.rotation import Phase
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, NoAdapterError, RejectedError
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.providers.backends import adapter_of, admin_password_hint, backend_of, describe_backend
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener
from gitmesh.trust.documents import Confirm

MAX_ERROR_LENGTH = 300
"""The number of characters of a backend error that are sent to the vault."""


class AdminChanges(Struct, frozen=True):
    """The secret values in effect after the changes, and the first entries of the `ProvisionResult`."""

    applying: dict[str, SecretValue]
    confirms: dict[str, Confirm] = field(default_factory=dict)
    waiting: list[Dependency] = field(default_factory=list)
    failed: list[tuple[str, str]] = field(default_factory=list)


def rotate_admin_secrets(
    declaration: Declaration,
    running: Collection[str],
    applying: Mapping[str, SecretValue],
    *,
    enter: AssignmentShellOpener | None,
    root: Path,
) -> AdminChanges:
    """Apply pending administrator password changes.

    The change is idempotent and repeats until the vault acknowledges it, because a pull may be killed (D4).
    """
    changes = AdminChanges(dict(applying))
    found = changes.applying
    for id_, spec in sorted(declaration.assignments.items()):
        for provision in spec.provides.values():
            name = provision.admin
            value = None if name is None else found.get(name)
            if name is None or value is None or id_ not in running or name in changes.confirms:
                continue
            if value.phase is not Phase.CHANGE or value.beside is None:
                continue
            found[name] = value.beside
            try:
                adapter = adapter_of(provision, enter)
                backend = backend_of(declaration, id_, provision, applying=found, enter=enter, root=root)
                if backend is not None:
                    adapter.apply(backend, value.value)
                    found[name] = replace(value, beside=None)
                    changes.confirms[name] = Confirm(value.slot, value.version, applied=True)
            except NoAdapterError:
                pass  # `provide` reports this
            except BackendDownError:
                changes.waiting.append(Dependency(id_, describe_backend(provision), name))
            except (BackendTimeoutError, RejectedError) as error:
                message = str(error) or "the server did not respond in time"
                changes.confirms[name] = Confirm(value.slot, value.version, wrong=message[:MAX_ERROR_LENGTH])
                message = (
                    f"{provision.adapter} did not accept the new value of {name}: "
                    f"{message}{admin_password_hint(name, error)}"
                )
                changes.failed.append((id_, message))
    return changes
