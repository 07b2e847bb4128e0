"""Check that a service's providers are ready for its release jobs, whose failures are not retried."""

from __future__ import annotations

from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError, SessionLimitError
from gitmesh.host.fill.holes import Filler, UnfilledHoleError
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.providers.login_checks import NoCheckError
from gitmesh.host.providers.sign_in import sign_in
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.steps.admit import earlier_bundles


class ProviderReadiness:
    """Create this before the apply step, so that it notices the local providers that the step changes."""

    def __init__(self, node: LocalNode, bundle: OpenedBundle) -> None:
        self._node, self._bundle = node, bundle
        self._applied = node.state.applied().assignments

    def problem(self, version: FilledAssignment) -> str:
        """Return why a provider is not ready, or ""."""
        for provider in version.spec.needs:
            if self._has_new_requests(provider):
                return f"{provider} is applying its changes"
        declaration, values = self._bundle.declaration, self._bundle.values
        for name, check in version.spec.checks.items():
            if check.secret not in values.secrets:
                continue
            try:
                sign_in(Filler(declaration, values), version.id, check, values.secrets[check.secret])
            except (NoCheckError, SessionLimitError):
                continue
            except (BackendDownError, BackendTimeoutError, RejectedError, UnfilledHoleError) as error:
                return f"the sign-in for `{name}` failed: {error}"
        return ""

    def _has_new_requests(self, provider: str) -> bool:
        """Return whether this pull has yet to provision a change, such as a database extension."""
        state, declared = self._node.state, self._bundle.declaration.assignments.get(provider)
        before, after = self._applied.get(provider), state.applied().assignments.get(provider)
        if not (declared and before and after) or before.bundle in ("", after.bundle):
            return False
        earlier = earlier_bundles(self._node, self._bundle).assignment(before.bundle, provider)
        return earlier is not None and earlier.spec.provides != declared.provides
