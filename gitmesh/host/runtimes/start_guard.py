"""A shell script that checks directory markers before systemd starts a service. Pure.

It works without gitmesh; see `core.data.marker` and `host.node.markers`. A refused service is retried
every few seconds, so it starts automatically once its disk is back.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from gitmesh.core.model.frozen_text import (
    EXPECT_AWAITED,
    EXPECT_MOUNTED,
    GUARD_EXPECTED,
    GUARD_INTERRUPTED,
    GUARD_MISSING,
    GUARD_RESTORING,
)
from gitmesh.host.node.home import HOME
from gitmesh.host.node.markers import MARKER, NEXT_PLACE, QUIET
from gitmesh.host.runtimes.unit_text import quote_command

SCRIPT = f"{HOME}/may-start"
"""The root-relative path of the script."""
TEXT = f"""\
# gitmesh writes this file. Before a service starts, systemd runs it with each of its directories and
# the folder of what is expected there. It works without gitmesh.
refuse() {{
    test -s "$kept/since" || date +%s > "$kept/since"
    since=$(date --utc --date="@$(cat "$kept/since")" '+%Y-%m-%d %H:%M UTC')
    whose=${{kept%/*}}
    echo "Error: $folder: $1 since $since, and \\`${{kept##*/}}\\` of ${{whose##*/}} {GUARD_EXPECTED}" \\
        "{GUARD_MISSING}; what else helps is said by: gitmesh pull"
    exit 1
}} 2> /dev/null
# The marker was copied in during the wait, and more is still coming.
restoring() {{
    test -n "$(find "$marker" -cnewer "$kept/since")" || return
    # Here and below every file is looked at. That gets an hour: in 90 seconds each try might end unfinished.
    systemd-notify --no-block EXTEND_TIMEOUT_USEC=3600000000
    test -n "$(find "$folder/" -newerct '{QUIET} seconds ago' ! -newerct '1 hour' -print -quit)"
}} 2> /dev/null
# The copy gave the marker its old time, and ended before it gave something later its own.
# Or it gives times and modes last, as restic does, and did not get through with that.
broken_off() {{
    test -n "$(find "$marker" -cnewer "$kept/since")" && came=$(stat --format=%z "$marker") || return
    if test "$(stat --format=%y "$marker")" = "$came"; then
        test "$(stat --format=%a "$marker")" = 600
    else
        {{
            find "$folder/" -mindepth 1 -newermt "$came" -printf '%T@ %C@\\n'
            find "$folder/" -maxdepth 0 -newermt "$came + 1 second" -printf '%T@ %C@\\n'
            test "$marker" -nt "$kept/since" ||
                find "$folder/" -type f -uid 0 -perm 600 -newer "$kept/since" -printf '%T@ %C@\\n'
        }} | grep -qx '\\(.*\\) \\1'
    fi
}} 2> /dev/null
# Like the pull, compare device numbers. With Rust coreutils, stat's %m differs for bind mounts.
mount_point() {{
    # Without the slash, stat accepts an automount point whose disk cannot be mounted.
    path=$(readlink -e "$folder") && device=$(stat --format=%d "$path/") || return
    while test -n "$path" && test "$(stat --format=%d "${{path%/*}}/")" = "$device"; do
        path=${{path%/*}}
    done
    printf '%s\\n' "${{path:-/}}"
}} 2> /dev/null
while test $# -ge 2; do
    folder=$1 kept=$2 marker=$1/{MARKER}
    shift 2
    test -e "$kept/expected" || continue
    case $(cat "$kept/expected") in
    '{EXPECT_AWAITED}'*) refuse 'not brought here' ;;
    '{EXPECT_MOUNTED}'*)
        test "{EXPECT_MOUNTED}$(mount_point)" = "$(cat "$kept/expected")" ||
            refuse 'not mounted'
        ;;
    *)
        if test -f "$marker" && ! test -L "$marker"; then
            cmp --quiet "$marker" "$kept/expected" || refuse "holds another's content"
            if test -f "$kept/{NEXT_PLACE}"; then
                next=$(cat "$kept/{NEXT_PLACE}")
                ! cmp --quiet "$marker" "$next/{MARKER}" || refuse "brought over to $next"
            fi
            if restoring; then
                echo "Error: $folder: {GUARD_RESTORING}" \\
                    "it starts once nothing was written there for {QUIET} seconds"
                exit 1
            elif broken_off; then
                echo "Error: $folder: {GUARD_INTERRUPTED} off: run it again;" \\
                    "if everything is there: chmod 444 $marker && touch $marker"
                exit 1
            fi
        elif test -s "$kept/expected"; then
            test -d "$folder" || refuse 'not there'
            test -n "$(ls -A "$folder" | grep -vx lost+found)" || refuse 'empty'
            refuse 'holds something without a marker'
        fi
        ;;
    esac
    rm -f "$kept/since"
done
"""

_PLAIN = re.compile(rb"[A-Za-z0-9:_.]")


def start_condition_lines(folders: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the service line that runs the guard. `folders` maps directories to expectation folders."""
    if folders:
        arguments = quote_command(part for pair in folders.items() for part in (pair[0], f"/{pair[1]}"))
        # `+` runs the script as root, regardless of the service's user.
        yield "ExecStartPre", f"+/bin/sh /{SCRIPT} {arguments}"


def mount_dependency_lines(locations: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield unit lines that first mount every file system at or above `locations`.

    `RequiresMountsFor=` is unusable: a service that fails because of it is not retried.
    """
    ancestors = {"/".join(parts[:end]) for each in locations for parts in (each.strip("/").split("/"),)
             for end in range(1, len(parts) + 1)}  # fmt: skip
    for path in sorted(ancestors):
        yield "Wants", mount_unit(path)
        yield "After", mount_unit(path)


def mount_unit(path: str) -> str:
    """Return the name of a path's mount unit, like `systemd-escape --path --suffix=mount`."""
    escaped = "".join(
        "-" if each == "/" else each if _PLAIN.fullmatch(each.encode()) else _hex_escape(each)
        for each in path.strip("/")
    )
    if escaped.startswith("."):
        escaped = _hex_escape(".") + escaped[1:]
    return f"{escaped}.mount"


def _hex_escape(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode())
