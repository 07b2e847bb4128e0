"""The `exec` adapter: a module's own program manages resources from inside its container.

The program receives a verb and a temporary directory with one file per value. The directory is in the
container's memory and belongs to the user that reads secrets there, so no secret reaches an argument, an
environment variable or a disk (C10).
"""

from __future__ import annotations

import json
import stat
import subprocess
import time
import zlib
from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Slot
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import (
    UNKNOWN_VALUE,
    AdministratorError,
    Answers,
    Backend,
    BackendDownError,
    BackendTimeoutError,
    Consumer,
    Credential,
    EnsureResult,
    HungBeforeError,
    Inventory,
    IssuedSecret,
    RejectedError,
    ResourceGoneError,
    Rotation,
    login_of,
    redact,
)
from gitmesh.host.adapters.hangs import hung_containers
from gitmesh.host.runtimes.container_exec import ContainerShell, NotRunningError
from gitmesh.trust.secret import Secret

CALL_TIMEOUT_SECONDS = 60.0
TIMEOUT_AFTER_HANG_SECONDS = 10.0
"""The timeout once another container's program hung in this pull. After two hangs, no program is called."""
HANG_RETRY_SECONDS = 900
"""The delay before a hung call is retried, so that not every pull waits for the timeout."""
REPEAT_SECONDS = 86400
"""The interval for revoking a credential again, as a database can be restored while its service runs."""
EXIT_NOT_READY = 75
"""EX_TEMPFAIL from sysexits.h: the program's server cannot respond yet."""
EXIT_RESOURCE_GONE = 66
"""EX_NOINPUT: the consumer's resource no longer exists."""
EXIT_LOCKED_OUT = 77
"""EX_NOPERM: the server rejects the administrator's secret."""

_MAX_ANSWER_BYTES = 1 << 16
_HUNG = "the provisioner program timed out"
_NO_TIME = "this pull has no time left to run the provisioner program"
_MAX_MESSAGE_CHARS = 200
_MAX_CLEANUP_DEPTH = 8
"""A limit on cleanup after a call, because the container can nest directories arbitrarily."""
_EXIT_PODMAN_FAILED = 125
_ERRORS = {
    EXIT_NOT_READY: BackendDownError,
    _EXIT_PODMAN_FAILED: BackendDownError,
    EXIT_LOCKED_OUT: AdministratorError,
}
"""The error for each exit status that is not a plain rejection."""

_Inputs = Mapping[str, str | Secret]


class Exec:
    """The `exec` adapter. `limit` is the timeout per call in seconds.

    With `once`, a successful call is skipped for `REPEAT_SECONDS` or until the container restarts. Use it
    only for verbs without answers.
    """

    rotation: Rotation = "two"

    def __init__(self, limit: float = CALL_TIMEOUT_SECONDS, *, once: bool = False) -> None:
        self._limit = limit
        self._once = once

    def now_and_then(self) -> Exec:
        """Return an adapter that skips recently successful calls."""
        return Exec(self._limit, once=True)

    def inventory(self, backend: Backend) -> Inventory | None:
        """Return None: programs do not list their logins."""
        return None

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """Run the program's `ensure` verb, after replacing the administrator's `first` secret if it is set.

        The first call forbids creation, which reveals whether the resource already existed.
        """
        first = backend.options.get("first")
        if isinstance(first, str) and backend.admin is not None:
            self._call_program(backend, "apply", _admin_inputs(backend, backend.admin, Secret(first)))
        try:
            known = _consumer_inputs(backend, replace(consumer, begins=False), credential)
            return EnsureResult(self._call_program(backend, "ensure", known))
        except ResourceGoneError:
            if not consumer.begins:
                raise
        return EnsureResult(
            self._call_program(backend, "ensure", _consumer_inputs(backend, consumer, credential)), made=True
        )

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """Run the program's `confirm` verb."""
        self._call_program(backend, "confirm", _consumer_inputs(backend, consumer, credential))

    def issue(self, backend: Backend, consumer: Consumer, slot: Slot, login: str) -> IssuedSecret:
        """Run the program's `ensure` verb, and take the issued secret from its answers."""
        ensured = self.ensure(backend, consumer, Credential(slot, login, Secret("")))
        answers = dict(ensured.answers)
        secret = answers.pop(consumer.issues, None)
        if not isinstance(secret, str) or not secret:
            raise RejectedError(f"{consumer.to}: the provisioner program wrote no answer/{consumer.issues}")
        return IssuedSecret(Secret(secret), answers, ensured.made)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """Run the program's `retire` verb for the login in `slot`."""
        gone = Credential(slot, login_of(consumer, slot), Secret(""))
        self._call_program(backend, "retire", _consumer_inputs(backend, consumer, gone))

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """Retire both logins, then run the program's `remove` verb."""
        self.retire(backend, consumer, "a")
        self.retire(backend, consumer, "b")
        self._call_program(backend, "remove", _consumer_inputs(backend, consumer, None))

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """Remove the consumer, then run the program's `purge` verb, unless that may lack a name."""
        self.remove(backend, consumer)
        if consumer.purge_obstacle:
            raise RejectedError(consumer.purge_obstacle)
        self._call_program(backend, "purge", _consumer_inputs(backend, consumer, None))

    def apply(self, backend: Backend, value: Secret) -> None:
        """Run the program's `apply` verb to change the administrator's secret to `value`."""
        self._call_program(backend, "apply", _admin_inputs(backend, value, backend.admin or Secret("")))

    def _call_program(self, backend: Backend, verb: str, inputs: _Inputs) -> Answers:
        """Run the module's provisioner program with `verb` in its container, and return its answers."""
        container, command = backend.options.get("in"), backend.options.get("command")
        if backend.enter is None:
            raise BackendDownError("this node does not run containers")
        if not isinstance(container, str) or not isinstance(command, list) or not command:
            raise RejectedError("the adapter exec needs `in:` (a container) and `command:`")
        try:
            with backend.enter(container) as inside:
                call = _Call(inside, backend.reads_as, self._limit, self._once)
                return call.run([*map(str, command), verb], inputs)
        except NotRunningError as error:
            raise BackendDownError(str(error)) from None
        except OSError as error:
            raise RejectedError(f"{error.filename}: {error.strerror}") from None


class _Call(Struct, frozen=True):
    """One call of a program `inside` its container, whose files belong to `owner`."""

    inside: ContainerShell
    owner: tuple[int, int]
    limit: float
    once: bool

    def run(self, command: list[str], inputs: _Inputs) -> Answers:
        """Write `inputs` to files, run `command` on them and return its answers.

        Nothing runs after a recent hang (an error) or, with `once`, a recent success (no answers). Raises
        `BackendDownError`, `BackendTimeoutError`, `RejectedError` and OSError.
        """
        root, folder = self.inside.root, f"{self.inside.memory}/gitmesh-call"
        # The hang is recorded in the container, so a restarted or fixed program is tried immediately.
        hung = f"{self.inside.memory}/gitmesh-hung.{inputs.get('as', '')}.{command[-1]}"
        call = repr((command, inputs.get("as"), inputs.get("slot")))
        done, hangs = f"{self.inside.memory}/gitmesh-done.{zlib.crc32(call.encode())}", hung_containers()
        if self.once and _modified_within(root, done, REPEAT_SECONDS):
            return {}
        if self.inside.command in hangs or _modified_within(root, hung, HANG_RETRY_SECONDS):
            raise HungBeforeError(f"{_HUNG}: {command[-1]}")
        if len(hangs) > 1:
            raise BackendDownError(_NO_TIME)
        limit = min(self.limit, TIMEOUT_AFTER_HANG_SECONDS) if hangs else self.limit
        _remove_tree(root, folder)  # left by an interrupted call
        try:
            root.make_directory(folder, 0o700, self.owner)
            root.make_directory(f"{folder}/answer", 0o700, self.owner)
            for name, value in inputs.items():
                content = value.reveal() if isinstance(value, Secret) else value.encode()
                root.write(f"{folder}/{name}", content, 0o600, self.owner)
            secrets = tuple(each for each in inputs.values() if isinstance(each, Secret))
            self._run_process([*command, folder], secrets, limit)
            if self.once:
                root.write(done, b"")
            return _read_answers(root, folder)
        except BackendTimeoutError:
            hangs.add(self.inside.command)
            if limit < self.limit:
                raise BackendDownError(_NO_TIME) from None  # it may only be slow
            root.write(hung, b"")
            raise
        finally:
            _remove_tree(root, folder)

    def _run_process(self, command: list[str], secrets: tuple[Secret, ...], limit: float) -> None:
        """Run `command` in the container, and raise an adapter error for a timeout or failure."""
        verb = command[-2]
        try:
            result = subprocess.run(
                [*self.inside.command, *command],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                timeout=limit,
                check=False,
            )
        except subprocess.TimeoutExpired:
            subprocess.run(self.inside.end, check=False)
            raise BackendTimeoutError(f"{_HUNG}: {verb}") from None
        if result.returncode:
            detail = _last_line(redact(secrets, result.stderr.decode(errors="replace")))
            if verb == "ensure" and result.returncode == EXIT_RESOURCE_GONE:
                raise ResourceGoneError(detail or "a resource")
            why = f"{verb} exited with status {result.returncode}" + (f": {detail}" if detail else "")
            raise _ERRORS.get(result.returncode, RejectedError)(why)


def _modified_within(root: RootDir, path: str, seconds: int) -> bool:
    found = root.stat(path)
    return found is not None and 0 <= time.time() - found.st_mtime < seconds


def _consumer_inputs(backend: Backend, consumer: Consumer, credential: Credential | None) -> _Inputs:
    """Return the input files for a call about a consumer, by name. An unset value is an empty file."""
    inputs: dict[str, str | Secret] = {"as": consumer.as_, "slot": "", "login": "", "secret": ""}
    if credential is not None:
        inputs |= {"slot": credential.slot, "login": credential.login, "secret": credential.secret}
    inputs |= {
        "begins": "yes" if consumer.begins else "no",
        **{f"asks/{name}": _as_text(value) for name, value in consumer.asks.items()},
        **{f"answered/{name}": _as_text(value) for name, value in consumer.answered.items()},
        **{f"serves/{name}": text for name, text in consumer.serves.items()},
        **dict.fromkeys(consumer.unknown, UNKNOWN_VALUE),
    }
    # `retire` needs the real name, under which the removed consumer's login may be stored.
    inputs |= dict.fromkeys(consumer.taken if credential is None else (), UNKNOWN_VALUE)
    if backend.admin is not None:
        inputs |= _admin_inputs(backend, backend.admin, Secret(""))
    return inputs


def _admin_inputs(backend: Backend, value: Secret, previous: Secret) -> _Inputs:
    return {"admin/login": backend.login or "", "admin/value": value, "admin/previous": previous}


def _as_text(value: Json) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def _read_answers(root: RootDir, folder: str) -> Answers:
    """Return the fields in `answer/`: `<field>` holds text, and `<field>.json` any other value."""
    answers: dict[str, Json] = {}
    for name in root.entries(f"{folder}/answer"):
        try:
            text = root.read(f"{folder}/answer/{name}", _MAX_ANSWER_BYTES).decode().removesuffix("\n")
            answers[name.removesuffix(".json")] = json.loads(text) if name.endswith(".json") else text
        except (ValueError, RecursionError):
            raise RejectedError(
                f"the provisioner program wrote invalid text or JSON to answer/{name}"
            ) from None
    return answers


def _remove_tree(root: RootDir, path: str, depth: int = 0) -> None:
    """Remove a directory recursively, failing if it is nested deeper than `_MAX_CLEANUP_DEPTH`."""
    found = root.stat(path)
    if found is None:
        return
    if stat.S_ISDIR(found.st_mode) and depth < _MAX_CLEANUP_DEPTH:
        for name in root.entries(path):
            _remove_tree(root, f"{path}/{name}", depth + 1)
        root.remove_directory(path)
    else:
        root.remove(path)


def _last_line(text: str) -> str:
    """Return the last line of `text`, truncated and without control characters."""
    lines = text.strip().splitlines()
    return "".join(each for each in lines[-1] if each.isprintable())[:_MAX_MESSAGE_CHARS] if lines else ""
