"""Schedule the pulls that the timer does not start: one at boot, and follow-ups while a service waits.

Both work with the unit files of every release, and neither happens while the timer is off.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.restarts import ContainerRestarts, has_just_restarted
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.enrolment import SERVICE, TIMER, UNITS
from gitmesh.host.node.outbox import load_outbox, mailbox_ref
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.runtimes.units import description_lines
from gitmesh.trust.root import is_vault

_UNIT_PREFIX = "gitmesh-follow-up-"
_MAX_DELAY_SECONDS = 30
"""A longer delay gains little over the timer."""
_SLOW_WAITS = (Reason.AWAITS_TAKE_OVER, Reason.AWAITS_ROLLOUT, Reason.TRANSFERRING)
"""Waits for an operator, for other nodes' trial period, or for a worker that starts its own pulls."""
_CRASHES = (Reason.CONTAINER_ENDED, Reason.START_FAILED)
"""Failures that a later pull may roll back."""
_RESTART_WATCH_SECONDS = 20
"""How soon a pull looks for the next restart of a container, which may confirm a loop."""


def follow_up_delay(
    conditions: Iterable[Condition], now: int, restarts: Iterable[ContainerRestarts] = ()
) -> int | None:
    """Return the seconds until the next pull, or None for the timer.

    It follows after a quarter of the newest wait's age, or soon if a restart may be the start of a loop.
    """
    waits = (each for each in conditions if each.severity is Severity.WAITING or each.reason in _CRASHES)
    delays = (max(1, (now - each.since) // 4) for each in waits if each.reason not in _SLOW_WAITS)
    soon = [each for each in delays if each <= _MAX_DELAY_SECONDS]
    if any(has_just_restarted(each.restarts, now) for each in restarts if not each.is_loop):
        soon.append(_RESTART_WATCH_SECONDS)
    return min(soon, default=None)


def has_confirmed_to_own_vault(node: LocalNode, newest: OpenedBundle | None) -> bool:
    """Return whether this pull confirmed a login, which the local vault relays only in the next pull."""
    if newest is None or not is_vault(newest.verified.trusted.root, node.name):
        return False
    sent = load_outbox(node.root).last_sent(mailbox_ref("confirms", node.name))
    return sent.pushed and sent.when == node.now


def schedule_extra_pulls(delay: int | None) -> None:
    """Ensure a pull at boot, and one `delay` seconds after this one. On errors, the timer still pulls."""
    with suppress(ContainerError):
        if not os.path.lexists(f"/{UNITS}/{TIMER}.wants/{SERVICE}"):
            # OnBootSec would be postponed by the timer's random delay.
            run("systemctl", "add-wants", TIMER, SERVICE)
        if delay is None:
            return
        run("systemctl", "stop", f"{_UNIT_PREFIX}*")
        # No shell script: systemd 252 garbles the semicolons of a transient unit when it reloads.
        properties = (
            *description_lines("the next pull"),
            ("After", SERVICE),
            ("PartOf", TIMER),
            ("LogLevelMax", "notice"),
            ("ExecCondition", f"systemctl --quiet is-active {TIMER}"),
            ("ExecStartPre", f"-sleep {delay}"),
            ("ExecStartPre", f"systemctl reset-failed {SERVICE}"),  # resets the start rate limit
        )
        run(
            *("systemd-run", "--quiet", "--collect", "--no-block", f"--unit={_UNIT_PREFIX}{os.getpid()}"),
            *(f"--property={key}={value}" for key, value in properties),
            *("systemctl", "start", "--no-block", SERVICE),
        )
