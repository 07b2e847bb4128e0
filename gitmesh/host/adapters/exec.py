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

LIMIT = 60.0
AFTER_A_HANG = 10.0
"""The timeout once another container's program hung in this pull. After two hangs, no program is called."""
AGAIN = 900
"""The delay before a hung call is retried, so that not every pull waits for the timeout."""
REPEAT = 86400
"""The interval for revoking a credential again, as a database can be restored while its service runs."""
NOT_READY = 75
"""EX_TEMPFAIL from sysexits.h: the program's server cannot respond yet."""
LOST = 66
"""EX_NOINPUT: the consumer's resource no longer exists."""
LOCKED_OUT = 77
"""EX_NOPERM: the server rejects the administrator's secret."""

_LONGEST = 1 << 16
_HUNG = "the provisioner program timed out"
_NO_TIME = "this pull has no time left to run the provisioner program"
_SHOWN = 200
_DEEPEST = 8
"""A limit on cleanup after a call, because the container can nest directories arbitrarily."""
_PODMANS_OWN = 125
_ERRORS = {NOT_READY: BackendDownError, _PODMANS_OWN: BackendDownError, LOCKED_OUT: AdministratorError}
"""The error for each exit status that is not a plain rejection."""

_Given = Mapping[str, str | Secret]


class Exec:
    """The `exec` adapter. `limit` is the timeout per call in seconds.

    With `once`, a successful call is skipped for `REPEAT_SECONDS` or until the container restarts. Use it
    only for verbs without answers.
    """

    rotation: Rotation = "two"

    def __init__(self, limit: float = LIMIT, *, once: bool = False) -> None:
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
            self._call(backend, "apply", _administrator(backend, backend.admin, Secret(first)))
        try:
            known = _given(backend, replace(consumer, begins=False), credential)
            return EnsureResult(self._call(backend, "ensure", known))
        except ResourceGoneError:
            if not consumer.begins:
                raise
        return EnsureResult(self._call(backend, "ensure", _given(backend, consumer, credential)), made=True)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        """Run the program's `confirm` verb."""
        self._call(backend, "confirm", _given(backend, consumer, credential))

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
        self._call(backend, "retire", _given(backend, consumer, gone))

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """Retire both logins, then run the program's `remove` verb."""
        self.retire(backend, consumer, "a")
        self.retire(backend, consumer, "b")
        self._call(backend, "remove", _given(backend, consumer, None))

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """Remove the consumer, then run the program's `purge` verb."""
        self.remove(backend, consumer)
        self._call(backend, "purge", _given(backend, consumer, None))

    def apply(self, backend: Backend, value: Secret) -> None:
        """Run the program's `apply` verb to change the administrator's secret to `value`."""
        self._call(backend, "apply", _administrator(backend, value, backend.admin or Secret("")))

    def _call(self, backend: Backend, verb: str, given: _Given) -> Answers:
        container, command = backend.options.get("in"), backend.options.get("command")
        if backend.enter is None:
            raise BackendDownError("this node does not run containers")
        if not isinstance(container, str) or not isinstance(command, list) or not command:
            raise RejectedError("the adapter exec needs `in:` (a container) and `command:`")
        try:
            with backend.enter(container) as inside:
                call = _Call(inside, backend.reads_as, self._limit, self._once)
                return call.run([*map(str, command), verb], given)
        except NotRunningError as wrong:
            raise BackendDownError(str(wrong)) from None
        except OSError as wrong:
            raise RejectedError(f"{wrong.filename}: {wrong.strerror}") from None


class _Call(Struct, frozen=True):
    """One call of a program `inside` its container, whose files belong to `owner`."""

    inside: ContainerShell
    owner: tuple[int, int]
    limit: float
    once: bool

    def run(self, command: list[str], given: _Given) -> Answers:
        """Write `inputs` to files, run `command` on them and return its answers.

        Raises `BackendDownError`, `BackendTimeoutError`, `RejectedError` and OSError.
        """
        root, folder = self.inside.root, f"{self.inside.memory}/gitmesh-call"
        # The hang is recorded in the container, so a restarted or fixed program is tried immediately.
        hung = f"{self.inside.memory}/gitmesh-hung.{given.get('as', '')}.{command[-1]}"
        call = repr((command, given.get("as"), given.get("slot")))
        done, hangs = f"{self.inside.memory}/gitmesh-done.{zlib.crc32(call.encode())}", hung_containers()
        if self.once and _is_younger(root, done, REPEAT):
            return {}
        if self.inside.command in hangs or _is_younger(root, hung, AGAIN):
            raise HungBeforeError(f"{_HUNG}: {command[-1]}")
        if len(hangs) > 1:
            raise BackendDownError(_NO_TIME)
        limit = min(self.limit, AFTER_A_HANG) if hangs else self.limit
        _clear(root, folder)  # left by an interrupted call
        try:
            root.make_directory(folder, 0o700, self.owner)
            root.make_directory(f"{folder}/answer", 0o700, self.owner)
            for name, value in given.items():
                content = value.reveal() if isinstance(value, Secret) else value.encode()
                root.write(f"{folder}/{name}", content, 0o600, self.owner)
            secrets = tuple(each for each in given.values() if isinstance(each, Secret))
            self._start([*command, folder], secrets, limit)
            if self.once:
                root.write(done, b"")
            return _answers(root, folder)
        except BackendTimeoutError:
            hangs.add(self.inside.command)
            if limit < self.limit:
                raise BackendDownError(_NO_TIME) from None  # it may only be slow
            root.write(hung, b"")
            raise
        finally:
            _clear(root, folder)

    def _start(self, command: list[str], secrets: tuple[Secret, ...], limit: float) -> None:
        """Run `command` in the container, and raise an adapter error for a timeout or failure."""
        verb = command[-2]
        try:
            done = subprocess.run(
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
        if done.returncode:
            detail = _last_line(redact(secrets, done.stderr.decode(errors="replace")))
            if verb == "ensure" and done.returncode == LOST:
                raise ResourceGoneError(detail or "a resource")
            why = f"{verb} exited with status {done.returncode}" + (f": {detail}" if detail else "")
            raise _ERRORS.get(done.returncode, RejectedError)(why)


def _is_younger(root: RootDir, path: str, seconds: int) -> bool:
    found = root.stat(path)
    return found is not None and 0 <= time.time() - found.st_mtime < seconds


def _given(backend: Backend, consumer: Consumer, credential: Credential | None) -> _Given:
    """Return the input files for a call about a consumer, by name. An unset value is an empty file."""
    given: dict[str, str | Secret] = {"as": consumer.as_, "slot": "", "login": "", "secret": ""}
    if credential is not None:
        given |= {"slot": credential.slot, "login": credential.login, "secret": credential.secret}
    given["begins"] = "yes" if consumer.begins else "no"
    given |= {f"asks/{name}": _text(value) for name, value in consumer.asks.items()}
    given |= {f"answered/{name}": _text(value) for name, value in consumer.answered.items()}
    given |= {f"serves/{name}": text for name, text in consumer.serves.items()}
    if backend.admin is not None:
        given |= _administrator(backend, backend.admin, Secret(""))
    return given


def _administrator(backend: Backend, value: Secret, previous: Secret) -> _Given:
    return {"admin/login": backend.login or "", "admin/value": value, "admin/previous": previous}


def _text(value: Json) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def _answers(root: RootDir, folder: str) -> Answers:
    """Return the fields in `answer/`: `<field>` holds text, and `<field>.json` any other value."""
    answers: dict[str, Json] = {}
    for name in root.entries(f"{folder}/answer"):
        try:
            text = root.read(f"{folder}/answer/{name}", _LONGEST).decode().removesuffix("\n")
            answers[name.removesuffix(".json")] = json.loads(text) if name.endswith(".json") else text
        except (ValueError, RecursionError):
            raise RejectedError(
                f"the provisioner program wrote invalid text or JSON to answer/{name}"
            ) from None
    return answers


def _clear(root: RootDir, path: str, depth: int = 0) -> None:
    """Remove a directory recursively, failing if it is nested deeper than `_MAX_CLEANUP_DEPTH`."""
    found = root.stat(path)
    if found is None:
        return
    if stat.S_ISDIR(found.st_mode) and depth < _DEEPEST:
        for name in root.entries(path):
            _clear(root, f"{path}/{name}", depth + 1)
        root.remove_directory(path)
    else:
        root.remove(path)


def _last_line(text: str) -> str:
    """Return the last line of `text`, truncated and without control characters."""
    lines = text.strip().splitlines()
    return "".join(each for each in lines[-1] if each.isprintable())[:_SHOWN] if lines else ""
