"""Start the pull or the controller's job on nodes now, over the operator's SSH login.

This starts the same units as the timers, so nodes fetch and verify everything as usual.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Hashable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen
from tempfile import TemporaryFile
from threading import Event, Lock, Thread
from time import monotonic
from typing import IO

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import Route, route_in
from gitmesh.app.remote.demo import await_pulls
from gitmesh.app.remote.ssh import (
    MAX_CONNECTIONS,
    NO_PROMPTS,
    SshError,
    check_early_login,
    check_login,
    root_command,
)
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.controller_job import CONTROLLER_UNITS
from gitmesh.host.node.enrolment import START_PULL
from gitmesh.host.node.home import DOWNLOAD_ATTEMPTS, PULL_GATE, REPORT_REQUEST, SERVICE, SWITCHED
from gitmesh.repo.git.run import SSH_KEEPALIVE
from gitmesh.repo.git.shared_login import has_shared_login

START_DEPLOY = f"systemctl start --all '{CONTROLLER_UNITS}'"
_JOIN_PULL = f'[ "$(systemctl is-active {SERVICE})" != activating ] || systemctl start {SERVICE}'
START_NEW_PULL = f"{_JOIN_PULL}; {START_PULL}"
"""`START_PULL` joins a running pull, which may have fetched too early. This script lets it end first."""
_REQUEST_REPORT = f"rm -f /{DOWNLOAD_ATTEMPTS}/*; touch /{REPORT_REQUEST} 2>/dev/null"
START_REPORTING_PULL = f"{_REQUEST_REPORT}; {START_NEW_PULL}"
"""The pull also retries failed downloads and reports blocked connections, which could take an hour."""
FOLLOW_PREPARED_PULL = f"if rm /{PULL_GATE} 2>/dev/null; then {_JOIN_PULL}; else {START_REPORTING_PULL}; fi"
"""Waits for the pull of `pull_after_push`, or starts one. Only its report shows whether it ran too early."""
_GATE_SECONDS = 4
"""How long a pull waits for a push, which a hardware key can delay, and then for its hook."""
_FOLLOW_SWITCHES = f"tail -n +1 -F -s 0.02 --pid=$! /{SWITCHED} 2>/dev/null; wait"
"""Prints the assignments that switch until the background job ends."""


def _await_hook_script(repo: str, seconds: int) -> str:
    # Given a path, flock would create a missing file for root, which the hook could not open.
    return f"flock --shared --wait {seconds} 0 < {shlex.quote(f'{repo}/gitmesh/lock')}"


def pull_after_push(route: Route, repo: str, pushed: Event) -> None:
    """Start a pull that waits until `pushed`, and then for the hook of the bare `repo`.

    Errors are left to the `Waker`.
    """
    start = f"{_REQUEST_REPORT}; systemctl reset-failed {SERVICE}; systemctl start --no-block {SERVICE}"
    hold = f"timeout {_GATE_SECONDS} cat; {_await_hook_script(repo, _GATE_SECONDS)}"
    script = f"umask 077; exec 8>/{PULL_GATE}; flock --nonblock 8 || exit; ({start}) 8>&-; {hold}"
    with suppress(SshError, OSError):
        command = root_command(route, ["sh", "-c", script], (*NO_PROMPTS, *SSH_KEEPALIVE))
        if has_shared_login(route.host) and not pushed.is_set():  # another login might ask for the key again
            with Popen(command, stdin=PIPE, stdout=DEVNULL, stderr=DEVNULL, start_new_session=True):
                pushed.wait()


class Waker:
    """Runs scripts on nodes in the background. Closing it disconnects, and systemd finishes the work.

    A tag is the caller's identifier for a run. `finished` has the tag of each node's last completed run, and
    `unreachable` has the error of each node on which SSH or sudo failed. `switched` lists the assignments
    whose traffic has switched since their node was first woken.
    """

    def __init__(self, checkout: Checkout) -> None:
        self.finished: dict[str, Hashable] = {}
        self.unreachable: dict[str, str] = {}
        self.busy: set[str] = set()
        self.switched: list[str] = []
        self._followed: set[str] = set()
        self._hook_errors: dict[str, SshError] = {}
        self._route = cache(partial(route_in, checkout))
        self._ended: dict[tuple[str, str, Hashable], float] = {}
        self._children: dict[str, Popen[bytes]] = {}
        self._pool = ThreadPoolExecutor(MAX_CONNECTIONS)
        self._changed, self._lock, self._is_closed = Event(), Lock(), False

    def wake(self, node: str, script: str = START_PULL, tag: Hashable = None, every: float = 3) -> None:
        """Run `script` on the node, unless it is busy or ended that `tag` in the last `every` seconds."""
        if node in self.busy or node in self.unreachable:
            return
        if monotonic() - self._ended.get((node, script, tag), -every) >= every:
            self.busy.add(node)
            self._pool.submit(self._run, node, script, tag)

    def await_hook(self, node: str, repo: str, seconds: int) -> bool:
        """Return whether the hook of the node's bare repository ends its deployment within `seconds`."""
        try:
            self._run_as_root(node, _await_hook_script(repo, seconds))
        except SshError as error:
            self._hook_errors[node] = error  # reported only if the node is woken
            return False
        except OSError:
            return False
        return True

    def wait(self, seconds: float) -> None:
        """Sleep for `seconds`, or until a script ends or traffic switches."""
        self._changed.wait(seconds)
        self._changed.clear()

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for child in self._children.values():
                child.terminate()
        self._pool.shutdown(cancel_futures=True)

    def _run(self, node: str, script: str, tag: Hashable) -> None:
        forget = "" if node in self._followed else f"rm -f /{SWITCHED}; "
        self._followed.add(node)
        try:
            # The exit code is dropped, because the node's report explains a failed unit.
            self._run_as_root(node, f"{forget}({script}) >/dev/null & {_FOLLOW_SWITCHES}")
            self.finished[node] = tag
        except SshError as error:
            self.unreachable[node] = error.reason
        except (CommandError, OSError) as error:
            self.unreachable[node] = str(error)
        finally:
            self._ended[node, script, tag] = monotonic()
            self.busy.discard(node)
            self._changed.set()

    def _run_as_root(self, node: str, script: str) -> None:
        if node in self._hook_errors:
            raise self._hook_errors[node]
        route = self._route(node)
        if route.demo:
            await_pulls(Path(route.demo), lambda: self._is_closed)
            return
        command = root_command(route, ["sh", "-c", script], (*NO_PROMPTS, *SSH_KEEPALIVE))
        check_early_login(route)
        # A shared connection would keep a pipe open after the client is terminated.
        with TemporaryFile() as errors:
            with self._lock:
                if self._is_closed:
                    return
                # BatchMode does not apply to a jump host, but without a terminal it cannot prompt either.
                child = self._children[node] = Popen(
                    command, stdin=DEVNULL, stdout=PIPE, stderr=errors, start_new_session=True
                )
            Thread(target=self._read_switches, args=(node, child.stdout), daemon=True).start()
            if child.wait():
                errors.seek(0)
                check_login(route, child.returncode, errors.read())
                raise ConnectionError(f"exit code {child.returncode}")

    def _read_switches(self, node: str, output: IO[bytes]) -> None:
        """Collect the node's assignments from `output`, to which login scripts may print too."""
        with output:
            for line in output:
                id_ = line.decode(errors="replace").strip()
                if re.fullmatch(rf"[a-z0-9-]+@{re.escape(node)}", id_) and id_ not in self.switched:
                    self.switched.append(id_)
                    self._changed.set()
