"""A shell script that reruns init jobs when a container is started manually, as after a restore.

Jobs are not rerun after a crash, or if a pull or another container has run them since the container stopped.
`PartOf=` and `StopPropagatedFrom=` would propagate crashes too, and run migrations every five seconds.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.host.node.home import HOME

SCRIPT = f"{HOME}/jobs-again"
# `ExecStopPost=` is unusable: it does not run for a service that is stopped between two restarts.
TEXT = """\
# gitmesh writes this file. Before a container starts, systemd runs it with its service and the jobs that
# come first. It works without gitmesh.
of() { systemctl show --value --property="$2" "$1"; }
unit=$1 last=/run/$1.restarts
shift
# systemd counts its own restarts. Somebody's start leaves that number as it is, or makes it 0.
restarts=$(of "$unit" NRestarts) before=$(cat "$last" 2> /dev/null)
echo "$restarts" > "$last"
test "$restarts" = 0 || test "$restarts" = "$before" || exit 0
down=$(of "$unit" InactiveEnterTimestampMonotonic)
# All are stopped first: where this start runs out of time, the next try then runs those that are left.
# The lock keeps a neighbour that starts too from stopping one that has just begun anew.
(
    flock 9
    for job; do
        test "$(of "$job" ActiveState)" = active || continue
        test "$(of "$job" InactiveExitTimestampMonotonic)" -gt "$down" || systemctl stop "$job"
    done
) 9< "$0"
for job; do
    systemctl --quiet is-failed "$job" || systemctl start "$job" || exit 0
done
"""


def restart_count_file(unit: str) -> str:
    """Return the root-relative file in which the script stores a service's restart count."""
    return f"run/{unit}.restarts"


def rerun_init_job_lines(jobs: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the service line that reruns `jobs`. It never fails; later lines report a blocked start."""
    if jobs:
        yield "ExecStartPre", f"-+/bin/sh /{SCRIPT} %n {' '.join(jobs)}"
