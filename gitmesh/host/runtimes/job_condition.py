"""A shell script that skips a scheduled job while a container of its assignment is stopped or paused.

This protects restores, for example. A manual start of the job is not skipped.
"""

from __future__ import annotations

from gitmesh.host.node.home import HOME
from gitmesh.host.runtimes.units import PODMAN

SCRIPT = f"{HOME}/job-turn"
# $TRIGGER_UNIT is unusable: systemd 252 keeps setting it once the timer has started the service.
TEXT = f"""\
# gitmesh writes this file. systemd runs it with a job's timer and the containers beside the job.
timer=$1 last=/run/$1.turn
shift
turn=$(systemctl show --value --property=LastTriggerUSecMonotonic "$timer")
test "$turn" = "$(cat "$last" 2> /dev/null || echo 0)" && exit
echo "$turn" > "$last"
paused() {{
    names=$({PODMAN} ps --all --filter=status=paused --format='{{{{.Names}}}}')
    for each; do echo "$names" | grep -qxF "${{each%.service}}" && return; done
}}
systemctl is-active "$@" | grep -qxE 'inactive|failed' || paused "$@" || exit 0
echo "not now: a container of its assignment is stopped or paused"
exit 1
"""
