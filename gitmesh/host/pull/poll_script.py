"""Write the shell script that polls git between two pulls, and starts a pull or the controller on news.

A poll only lists refs, which costs a fraction of starting Python. It trusts nothing: whatever it starts
fetches and verifies as usual. What must outlast a script is in files, because each pull replaces the script.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.controller_job import CONTROLLER_POLL, CONTROLLER_TIMERS, CONTROLLER_UNITS
from gitmesh.host.node.home import CACHE, CONTROLLER_CACHE, HOME, SERVICE
from gitmesh.host.pull.glance import GLANCE_FILE
from gitmesh.repo.git.ref_listing import END_OF_LIST, LISTED_REF, listing_arguments
from gitmesh.repo.git.run import Access, ResourceLimits, git_invocation

FOLDER = "run/gitmesh/polls"
LAST_POLL = f"{FOLDER}/last"
"""An empty file whose modification time is the end of the last poll."""
_TIMEOUT_SECONDS = 10
_CONTROLLER_WAIT_SECONDS = 5
_FILES = {
    "last_poll": LAST_POLL,
    "quick_polls": f"{FOLDER}/quick",
    "glance": GLANCE_FILE,
    "controller_poll": f"{HOME}/{CONTROLLER_POLL}",
    "published": f"{CONTROLLER_CACHE}/refs/gitmesh/fresh",
}

_FUNCTIONS = f"""\
cd /
# Prints the refs in the trace $1 that grep's options select, on one line.
select_refs() {{
    trace=$1
    shift
    printf '%s\\n' "$trace" | grep -Eq '{END_OF_LIST}' || return
    printf '%s\\n' "$trace" | sed -En 's,{LISTED_REF},\\2\\t\\3,p' | sort -uk 2 | grep "$@" | paste -sd ,
}}
is_seen() {{
    test -e "$1" && IFS= read -r seen < "$1" && test "$refs" = "$seen"
}}
pull() {{
    test -z "$pulled" || return
    pulled=1
    systemctl reset-failed {SERVICE}  # resets the start rate limit
    systemctl start --no-block {SERVICE}
}}
pull_news() {{
    rm -f "$quick_polls" "$glance"  # a glance would only ask git again
    pull
}}
# A running controller may have fetched before the change, so a later poll starts it again.
wake_controller() {{
    systemctl --quiet is-active '{CONTROLLER_TIMERS}' || return
    systemctl is-active '{CONTROLLER_UNITS}' | grep -qx activating && return
    echo "$refs" > "$1"
    rm -f "$controller_poll"  # or `deploy --if-changed` would overlook new reports
    timeout {_CONTROLLER_WAIT_SECONDS} systemctl start --all ${{2:+"$2"}} '{CONTROLLER_UNITS}' &
    # The controller posts to the forge after it has published, and the vault must not wait for that.
    while kill -0 $! 2> /dev/null && ! test "$published" -nt "$1"; do sleep 0.05; done
    test -n "$2" || forget  # it may have published
}}
expect_deploy() {{
    echo "$refs" > "$1"
    echo "$2 $3" > "$quick_polls"
}}
# Sleeps for $1 seconds, but polls in between while a deploy is expected.
pause() {{
    left=$1
    while test -s "$quick_polls" && read -r count gap < "$quick_polls" && test "$left" -gt "$gap"; do
        if test "$count" -gt 1; then echo "$((count - 1)) $gap"; fi > "$quick_polls"
        sleep "$gap"
        left=$((left - gap))
        poll
    done
    sleep "$left"
}}
poll() {{
    test -z "$failed" || return
    forget
    compare
    : > "$last_poll"
}}
# Merges must not wait for a pull that outlasts the steps.
poll_while_pulling() {{
    while systemctl is-active {SERVICE} | grep -qx activating; do pulled=1; sleep "$1"; poll; done
}}
"""


class PollStep(Struct, frozen=True):
    """A poll or a pull, `at` seconds after the last pull."""

    at: int
    is_pull: bool = False


class QuickPolls(Struct, frozen=True):
    """Up to `count` further polls, `gap` seconds apart."""

    count: int
    gap: int


class WatchedRefs(Struct, frozen=True):
    """The refs of a remote that match `patterns`, with the `commits` that the last pull saw.

    The controller's inputs have no `commits`. They are compared with their state at their last change.
    """

    url: str
    ssh: tuple[str, ...]
    credentials: str | None
    patterns: tuple[str, ...]
    commits: Mapping[str, str] | None = None
    is_awaited: bool = False
    """Whether the poll waits for the woken controller, in order to see what it publishes."""
    quick_polls: QuickPolls | None = None
    """The polls that await the controller's deploy after a change, instead of waking it."""

    @property
    def remote(self) -> tuple[str, tuple[str, ...], str | None]:
        return self.url, self.ssh, self.credentials


def poll_script(root: Path, steps: Sequence[PollStep], watched: Sequence[WatchedRefs]) -> str:
    """Return a script that takes the `steps`. A poll lists each remote once, and none after a failure."""
    lines = [f"{name}={shlex.quote(str(root / path))}" for name, path in _FILES.items()]
    lines.append(_FUNCTIONS)
    watched = [each for each in watched if each.patterns]
    remotes = list(dict.fromkeys(each.remote for each in watched))
    for number, remote in enumerate(remotes):
        patterns = [pattern for each in watched if each.remote == remote for pattern in each.patterns]
        lines += [f"list_{number}() (", *_list_commands(root, *remote, patterns), ")"]
    listings = " ".join(f"listing_{number}" for number in range(len(remotes)))
    lines += [f"forget() {{ unset refs {listings}; }}", "compare() {", "    :"]
    for number, each in enumerate(watched):
        lines += _compare_commands(root, number, each, remotes.index(each.remote))
    lines.append("}")
    lines += _step_commands(steps, has_controller=any(each.is_awaited for each in watched))
    return "\n".join([*lines, "exit 0", ""])


def _step_commands(steps: Sequence[PollStep], *, has_controller: bool) -> Iterator[str]:
    elapsed = 0
    for step in steps:
        yield f"pause {step.at - elapsed}; {'pull' if step.is_pull else 'poll'}"
        elapsed = step.at
    polls = [each.at for each in steps if not each.is_pull]
    if has_controller and len(polls) > 1:
        yield f"poll_while_pulling {polls[-1] - polls[-2]}"


def _list_commands(
    root: Path, url: str, ssh: tuple[str, ...], credentials: str | None, patterns: Sequence[str]
) -> Iterator[str]:
    """Yield the commands that print git's trace of a listing. They only read the cache."""
    access = Access(ssh, None if credentials is None else Path(credentials))
    arguments = listing_arguments(url, patterns)
    command, environment = git_invocation(arguments, url, root / CACHE, ResourceLimits(), access)
    for name, value in environment.items():  # not as arguments, because a proxy's URL may hold a password
        if name.isascii() and name.isidentifier():
            yield f"    export {name}={shlex.quote(value)}"
    yield f"    exec timeout {_TIMEOUT_SECONDS} {shlex.join(command)} 2>&1"


def _compare_commands(root: Path, number: int, refs: WatchedRefs, remote: int) -> Iterator[str]:
    """Yield the commands that act on a change. They start no process for an unchanged listing."""
    if not (refs.is_awaited or refs.quick_polls):  # only merges are more urgent than the node's own pull
        yield '    test -z "$pulled" || return'
    selection = shlex.join(word for each in refs.patterns for word in ("-e", _line_pattern(each)))
    listing, parsed, selected = f"listing_{remote}", f"parsed_{number}", f"refs_{number}"
    yield f'    test "${{{listing}+set}}" || {listing}=$(list_{remote}) || {{ failed=1; return; }}'
    parse = f'{selected}=$(select_refs "${listing}" {selection})'
    yield f'    test "${listing}" = "${{{parsed}-none}}" || {parse} || {{ failed=1; return; }}'
    yield f"    {parsed}=${listing} refs=${selected}"
    if refs.commits is not None:
        expected = ",".join(f"{commit}\t{ref}" for ref, commit in sorted(refs.commits.items()))
        yield f'    test "$refs" = {shlex.quote(expected)} || pull_news'
        return
    seen = shlex.quote(str(root / FOLDER / f"controller-{number}"))
    if refs.quick_polls is not None:
        action = f"expect_deploy {seen} {refs.quick_polls.count} {refs.quick_polls.gap}"
    else:
        action = f"wake_controller {seen}{'' if refs.is_awaited else ' --no-block'}"
    yield f"    is_seen {seen} || {action}"


def _line_pattern(ref_pattern: str) -> str:
    """Return the basic regular expression for the lines of a listing whose whole ref matches."""
    return "\t" + ref_pattern.replace(".", "[.]").replace("*", ".*") + "$"
