"""Pin the trust roots that a clone or controller has seen, and reject substitutes.

A node receives its first root's sha256 out of band. A person has only a clone, so anyone with push access to
origin could show them a different chain of roots, and with it different approvers, a plan against a different
record, and a different vault to encrypt to. A root is therefore pinned on first use.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.trust import canonical
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.root import TrustedRoot, next_root, open_root, root_version_of


def root_chain(files: Mapping[str, bytes]) -> tuple[TrustedRoot, ...]:
    """Return the trust roots in `files`, oldest first, each verified against its predecessor.

    The result is empty if root 1 is missing. Raises `VerificationError`.
    """
    roots = {version: files[path] for path in files if (version := root_version_of(path))}
    chain: list[TrustedRoot] = []
    while (blob := roots.get(len(chain) + 1)) is not None:
        chain.append(next_root(chain[-1], blob) if chain else open_root(blob))
    return tuple(chain)


class Anchor(Struct, frozen=True):
    """A local file with the digests of the trust roots seen so far."""

    file: Path

    def check(self, chain: Sequence[TrustedRoot]) -> None:
        """Raise `VerificationError` if a root differs from its pinned digest or the pin file is damaged."""
        for root, seen in zip(chain, self._load_digests(), strict=False):
            if root.digest == seen:
                continue
            version = root.root.version
            fix = (
                "If the mesh was recreated, and the person who recreated it confirms that its new trust "
                f"root is {root.digest}, run: rm {self._quoted_path}"
                if version == 1
                else "Nodes keep the deployed trust root: restore it on main, "
                f"then repeat your change (git log -- trust/{version}.root.json). "
                f"Only if the trust root seen earlier was never deployed, run: rm {self._quoted_path}"
            )
            raise VerificationError(
                VerificationReason.ROOT,
                f"trust root {version} differs from the one seen earlier on this machine. {fix}",
            )

    def pin_chain(self, chain: Sequence[TrustedRoot], *, restored: bool) -> None:
        """Check `chain` and pin its new roots. A shortened chain is allowed only if origin was `restored`.

        Raises `VerificationError`: root, rollback, malformed.
        """
        self.check(chain)
        seen = self._load_digests()
        if len(chain) < len(seen) and not restored:
            raise VerificationError(
                VerificationReason.ROLLBACK,
                f"trust root {len(seen)} was seen earlier, but the repository's latest is {len(chain)}",
            )
        if len(chain) > len(seen):
            self._save_digests(chain)

    def pin_first(self, chain: Sequence[TrustedRoot]) -> None:
        """Check `chain` and pin its first root if none is pinned. Later roots may not be pushed yet.

        Raises `VerificationError`: root, malformed.
        """
        self.check(chain)
        if chain and not self._load_digests():
            self._save_digests(chain[:1])

    def count(self) -> int:
        """Return the number of pinned roots. Raises `VerificationError`: malformed."""
        return len(self._load_digests())

    def _save_digests(self, chain: Sequence[TrustedRoot]) -> None:
        if not self.file.parent.is_dir():  # an existing directory keeps its mode
            fsops.make_directory(self.file.parent)
        fsops.write(self.file, canonical.encode({"v": 1, "roots": [each.digest for each in chain]}), 0o600)

    def _load_digests(self) -> tuple[str, ...]:
        try:
            value = json.loads(self.file.read_bytes())
            return tuple(str(each) for each in value["roots"])
        except FileNotFoundError:
            return ()
        except (ValueError, KeyError, TypeError, RecursionError):
            raise VerificationError(
                VerificationReason.MALFORMED,
                f"{self.file}: the list of previously seen trust roots is damaged; reset it with: "
                f"rm {self._quoted_path}",
            ) from None

    @property
    def _quoted_path(self) -> str:
        return shlex.quote(str(self.file))
