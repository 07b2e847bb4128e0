"""Look up assignments in previously accepted bundles, for rollbacks and boots."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.state import StateStore
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.root import TrustedRoot
from gitmesh.trust.verify import Bundle, verify_earlier


class EarlierBundles(Struct, frozen=True):
    """A cache of the node's earlier declarations, verified against the newest trust root.

    `fill` uses current values, so a rollback never restores an old secret (G6).
    """

    state: StateStore
    trusted: TrustedRoot
    node: str
    fill: Callable[[Declaration], FilledDeclaration]
    _cache: dict[str, Declaration | None] = field(default_factory=dict)

    def assignment(self, bundle: str, id_: str) -> FilledAssignment | None:
        """Return the filled assignment `id_` from the named bundle.

        Return None if the bundle is missing, damaged or no longer approved, if it lacks the assignment, or if
        a required value is no longer delivered.
        """
        if bundle not in self._cache:
            self._cache[bundle] = self._load_verified_declaration(bundle)
        declared = self._cache[bundle]
        if declared is None or id_ not in declared.assignments:
            return None
        only = replace(declared, assignments={id_: declared.assignments[id_]})
        return self.fill(only).assignments.get(id_)

    def _load_verified_declaration(self, bundle: str) -> Declaration | None:
        try:
            files = self.state.accepted(bundle)
            if files is None:
                return None
            return read_declaration(verify_earlier(Bundle.from_files(files), self.trusted, self.node), files)
        except (DamagedStateError, VerificationError):
            return None
