"""A machine that its mesh no longer has, or that git no longer lets in, asks ever more seldom.

A node that was removed by mistake so comes back by itself once that is reverted; after a month of the mesh's
signed word it asks no more; only a fetch that names it again ends that count. A pull that a person starts
always asks.
"""

from __future__ import annotations

import json
from contextlib import suppress

from msgspec import Struct

from gitmesh.core.model import codec
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.errors import VerificationError, VerificationReason

_BY_GIT = "run/gitmesh/turned-away.json"
"""It goes with a boot, after which the machine asks as often as ever."""
_BY_MESH = f"{HOME}/trust/turned-away.json"
"""It stays: once the node's account is gone, it can't read the mesh's word again."""
_DAY = 86_400
_MONTH = 30 * _DAY
"""So long a node that was removed goes on asking, in case the removal is reverted."""
NOT_A_NODE = (VerificationReason.NOT_IN_MESH, VerificationReason.NOT_MY_KEY)
"""Why documents are refused whose mesh does not have this machine under its name."""

_DENIED = ("Permission denied (", "Authentication failed", "could not read Username", "Repository not found")
"""What ssh, git and forges say to an account that they don't have."""


class Backoff(Struct, frozen=True):
    """Since when the `node` was, and when it asked last, in seconds. `certain`: a signed approval says so."""

    node: str
    why: str
    certain: bool
    since: int
    asked: int

    def rests(self, now: int) -> bool:
        """Whether it is not to ask yet. A git host that is only set up wrongly keeps nobody away for long:
        after a day of it they ask each hour."""
        lasted = self.asked - self.since
        pause = min(lasted if self.certain else lasted // 24, _DAY)
        return self.asked <= now and (self.has_ended or now < self.asked + pause)

    @property
    def has_ended(self) -> bool:
        """Whether it has given up."""
        return self.certain and self.asked - self.since >= _MONTH

    @property
    def remark(self) -> str:
        """What its owner can do."""
        cause = (
            "this machine is no longer in the mesh"
            if self.certain
            else "the git host denies this machine access"
        )
        when = "to uninstall gitmesh" if self.certain else "if it was removed from the mesh"
        asks = "only when you run `sudo gitmesh pull`" if self.has_ended else "at increasing intervals"
        return f"{cause}, so it pulls {asks}; {when}: sudo gitmesh leave"


def load_backoff(root: RootDir, node: str) -> Backoff | None:
    """How that stands; None where it was let in when it asked last."""
    for path in (_BY_MESH, _BY_GIT):
        with suppress(FileNotFoundError, ValueError, codec.DecodeError):
            if (found := codec.decode(Backoff, json.loads(root.read(path)))).node == node:
                return found
    return None


def update_backoff(
    root: RootDir, node: str, wrong: VerificationError | RepoError | None, now: int
) -> Backoff | None:
    """Keep how it was answered at `now`: with what was `wrong`, or None. Returns how that stands."""
    certain = isinstance(wrong, VerificationError) and wrong.why in NOT_A_NODE
    before = load_backoff(root, node)
    # Its account goes soon after its name, and no error says that it is named again.
    certain = certain or (wrong is not None and before is not None and before.certain)
    if not certain and not any(each in str(wrong) for each in _DENIED):
        for path in filter(root.exists, (_BY_MESH, _BY_GIT)):
            root.remove(path)
        return None
    away = Backoff(node, str(wrong), certain, now if before is None else min(before.since, now), now)
    with suppress(OSError):
        root.write(_BY_MESH if certain else _BY_GIT, json.dumps(codec.encode(away)).encode(), 0o600)
    return away
