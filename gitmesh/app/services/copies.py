"""Run `logs` and `restart` on every copy of a replicated service, over the operator's SSH logins."""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import ExitStack, suppress
from queue import SimpleQueue
from subprocess import DEVNULL, PIPE, Popen
from tempfile import TemporaryFile
from threading import Thread
from typing import IO

import msgspec
from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.remote.access import Target, missing_ssh_errors
from gitmesh.app.remote.ssh import (
    NO_PROMPTS,
    SshError,
    check_login,
    gitmesh_words,
    program_errors,
    root_command,
    run_as_root,
)
from gitmesh.text.safe import safe

_NodeLine = tuple[str, str]


class _ReportedError(Struct, frozen=True):
    message: str
    command: str | None = None


class _RestartOutput(Struct, frozen=True):
    restarted: tuple[str, ...] = ()
    error: _ReportedError | None = None


def restart_copies(
    copies: Mapping[str, Target], options: Sequence[str], on_step: Callable[[str], None]
) -> dict[str, tuple[str, ...]]:
    """Restart one copy at a time, and return the restarted containers by ID.

    Raises `CommandError` at the first copy that fails, so that the others keep serving. An unreachable node
    raises it only after the others have restarted.
    """
    restarted: dict[str, tuple[str, ...]] = {}
    skipped: dict[str, SshError] = {}
    for target in copies.values():
        on_step(f"restarting {target.name}")
        try:
            restarted[target.name] = _restart(target, options)
        except SshError as error:
            skipped[target.name] = error
        except CommandError as error:
            raise CommandError(f"{error.message}\n{_progress(copies, restarted)}", error.command) from None
    if skipped:
        problems = "\n".join(f"{id_}: {error.message}" for id_, error in skipped.items())
        # Only a node that answers can tell whether the service is stopped.
        again = f"gitmesh {'restart' if restarted else 'status'} {min(skipped)}"
        raise CommandError(f"{problems}\n{_progress(copies, restarted)}", again)
    return restarted


def _restart(target: Target, options: Sequence[str]) -> tuple[str, ...]:
    done = run_as_root(target.route, gitmesh_words(["restart", *options, "--format=json", "--", target.name]))
    output = _RestartOutput()
    with suppress(msgspec.DecodeError):  # a login script may print something first
        output = msgspec.json.decode(done.stdout[done.stdout.rfind(b"\n{") + 1 :], type=_RestartOutput)
    if not done.returncode:
        return output.restarted
    why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
    error = output.error or _ReportedError(f"{target.name} was not restarted: {why}")
    message = "\n".join(map(safe, error.message.splitlines()))
    raise CommandError(message, safe(error.command or f"gitmesh status {target.name}"))


def _progress(copies: Mapping[str, Target], restarted: Mapping[str, object]) -> str:
    others = [each.name for each in copies.values() if each.name not in restarted]
    return f"restarted: {', '.join(restarted) or 'no copy'}; remaining: {', '.join(others)}"


def read_logs(copies: Mapping[str, Target], options: Sequence[str], *, follow: bool) -> Generator[_NodeLine]:
    """Yield (node, line) for `logs` on each of the nodes in `copies`: as it arrives, or else node by node.

    A failing node causes a warning at once, and `CommandError` after the other nodes' lines.
    """
    shared = SimpleQueue[_NodeLine | None]()
    queues = [shared if follow else SimpleQueue[_NodeLine | None]() for _ in copies]
    failed: list[str] = []
    with ExitStack() as stack, missing_ssh_errors():
        for (node, target), queue in zip(copies.items(), queues, strict=True):
            words = gitmesh_words(["logs", *options, "--", target.name])
            errors = stack.enter_context(TemporaryFile())  # a shared login would keep a pipe open
            command = root_command(target.route, words, NO_PROMPTS)
            child = Popen(command, stdin=DEVNULL, stdout=PIPE, stderr=errors)
            stack.callback(child.terminate)
            reader = _LogReader(node=node, target=target, child=child, errors=errors)
            Thread(target=reader.read, args=(queue, failed), daemon=True).start()
        for queue in queues:
            yield from iter(queue.get, None)
    if failed:
        raise CommandError(f"the logs on {', '.join(sorted(failed))} could not be read", "gitmesh status")


class _LogReader(Struct, frozen=True, kw_only=True):
    node: str
    target: Target
    child: Popen[bytes]
    errors: IO[bytes]

    def read(self, queue: SimpleQueue[_NodeLine | None], failed: list[str]) -> None:
        """Queue the node's lines and then None. Add the node to `failed` if its command fails."""
        try:
            with self.child:
                for line in self.child.stdout or ():
                    queue.put((self.node, line.decode(errors="replace").rstrip("\n")))
            if self.child.returncode and not self.errors.closed:
                failed.append(self.node)
                warn(safe(f"warning: {self.node}: {self._failure()}"))
        finally:
            queue.put(None)

    def _failure(self) -> str:
        self.errors.seek(0)
        stderr = self.errors.read()
        try:
            check_login(self.target.route, self.child.returncode, stderr)
        except SshError as error:
            return error.message
        return " ".join(program_errors(stderr).decode(errors="replace").split()) or "the command failed"
