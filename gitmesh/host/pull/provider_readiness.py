"""Check that a service's providers accept it, before its release jobs and after a failed health check."""

from __future__ import annotations

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError, SessionLimitError
from gitmesh.host.fill.holes import Filler, UnfilledHoleError, Values
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.providers.login_checks import NoCheckError
from gitmesh.host.providers.sign_in import sign_in


def provider_problem(declaration: Declaration, values: Values, version: FilledAssignment) -> str:
    """Return why a provider is not ready, or ""."""
    filler = Filler(declaration, values)
    for name, check in version.spec.checks.items():
        if check.secret not in values.secrets:
            continue
        try:
            sign_in(filler, version.id, check, values.secrets[check.secret], with_extensions=True)
        except NoCheckError:
            continue
        except SessionLimitError as error:
            return f"`{name}` is at its connection limit: {error}"
        except (BackendDownError, BackendTimeoutError, RejectedError, UnfilledHoleError) as error:
            return f"`{name}` is not ready: {error}"
    return ""
