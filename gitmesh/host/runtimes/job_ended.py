"""What systemd runs when a job has ended: a few lines of shell, which keep that it failed, or had to leave
its turn out.

systemd forgets that at a boot, and as soon as the job starts again. One that hangs each time would seem to be
at work for ever.
"""

from __future__ import annotations

from collections.abc import Collection

from gitmesh.fsops import Root
from gitmesh.host.home import HOME
from gitmesh.host.runtimes.inside import END_INSIDE

SCRIPT = f"{HOME}/job-ended"
_FAILED = f"{HOME}/failed-jobs"
_SKIPPED = f"{HOME}/skipped-jobs"
TIMEOUT = "timeout"
"""What systemd calls the end of a service whose time was up."""
TEXT = f"""\
# gitmesh writes this file. systemd runs it with the name of a job that has ended.
failed=/{_FAILED}/$1 skipped=/{_SKIPPED}/$1
test "$SERVICE_RESULT" = exec-condition && mkdir -p /{_SKIPPED} && exec touch "$skipped"
rm -f "$skipped"
test "${{SERVICE_RESULT:-success}}" = success && exec rm -f "$failed"
{END_INSIDE}
mkdir -p /{_FAILED}
test "$(cat "$failed" 2> /dev/null)" = "$SERVICE_RESULT" || printf %s "$SERVICE_RESULT" > "$failed"
"""


def how_it_failed(root: Root, unit: str) -> str | None:
    """In systemd's word, how the last run of a job that is over ended; None where that went well."""
    try:
        return root.read(f"{_FAILED}/{unit}").decode()
    except FileNotFoundError:
        return None


def was_skipped(root: Root, unit: str) -> bool:
    """Whether a job has not run since it left a turn out."""
    return root.exists(f"{_SKIPPED}/{unit}")


def forget_others(root: Root, units: Collection[str]) -> None:
    """Keep nothing of jobs that are no more."""
    for folder in (_FAILED, _SKIPPED):
        for each in set(root.entries(folder)).difference(units):
            root.remove(f"{folder}/{each}")
