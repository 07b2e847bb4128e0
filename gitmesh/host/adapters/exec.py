"""exec: a module's own program makes the resource, in its container, for software that no adapter knows.

It is called with a verb and a folder, which has a file for each value. The folder lies in the container's own
memory, is readable by whoever reads secrets there, and is gone afterwards: no secret is an argument, stands
in an environment or reaches a disk (C10).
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
"""Seconds that one call may take."""
AFTER_A_HANG = 10.0
"""The same in a pull in which another container's program hung. After a second one it calls none."""
AGAIN = 900
"""Seconds until a call that did not end is made again: until then it costs no pull its minute."""
REPEAT = 86400
"""Seconds until a credential is taken back again: a database can be restored while its application runs."""
NOT_READY = 75
"""What the program ends with where its server can't answer yet: EX_TEMPFAIL of sysexits.h."""
LOST = 66
"""What it ends with where the consumer had something there that is gone: EX_NOINPUT."""
LOCKED_OUT = 77
"""What it ends with where its server refuses the administrator's secret: EX_NOPERM."""

_LONGEST = 1 << 16
"""Of one answer, in bytes."""
_HUNG = "the provisioner program timed out"
_NO_TIME = "this pull has no time left to run the provisioner program"
_SHOWN = 200
"""Characters of the program's last line that go into a message."""
_DEEPEST = 8
"""Levels of folders that are cleared after a call: the container can nest them as deep as it likes."""
_PODMANS_OWN = 125
"""What `podman exec` ends with where it is podman that failed."""
_ERRORS = {NOT_READY: BackendDownError, _PODMANS_OWN: BackendDownError, LOCKED_OUT: AdministratorError}
"""By exit status, what is more than a refusal."""

_Given = Mapping[str, str | Secret]


class Exec:
    """The adapter. `limit` is in seconds, for each call of the program. With `once`, one that went well is
    not made again for `REPEAT` or until the container starts anew; that is for verbs that answer nothing."""

    rotation: Rotation = "two"

    def __init__(self, limit: float = LIMIT, *, once: bool = False) -> None:
        self._limit = limit
        self._once = once

    def now_and_then(self) -> Exec:
        """As `OpaqueAdapter.now_and_then`."""
        return Exec(self._limit, once=True)

    def inventory(self, backend: Backend) -> Inventory | None:
        """As `Adapter.inventory`: None, no program is asked who may sign in."""
        return None

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        """As `Adapter.ensure`. Where the module says the administrator's `first` secret, it is replaced.
        The program is first told to make nothing, which shows whether the resource was there."""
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
        """As `Adapter.confirm`."""
        self._call(backend, "confirm", _given(backend, consumer, credential))

    def issue(self, backend: Backend, consumer: Consumer, slot: Slot, login: str) -> IssuedSecret:
        """As `IssuingAdapter.issue`: the program writes the secret among its answers."""
        ensured = self.ensure(backend, consumer, Credential(slot, login, Secret("")))
        answers = dict(ensured.answers)
        secret = answers.pop(consumer.issues, None)
        if not isinstance(secret, str) or not secret:
            raise RejectedError(f"{consumer.to}: the provisioner program wrote no answer/{consumer.issues}")
        return IssuedSecret(Secret(secret), answers, ensured.made)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        """As `Adapter.retire`."""
        gone = Credential(slot, login_of(consumer, slot), Secret(""))
        self._call(backend, "retire", _given(backend, consumer, gone))

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.remove`."""
        self.retire(backend, consumer, "a")
        self.retire(backend, consumer, "b")
        self._call(backend, "remove", _given(backend, consumer, None))

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        """As `Adapter.purge`."""
        self.remove(backend, consumer)
        self._call(backend, "purge", _given(backend, consumer, None))

    def apply(self, backend: Backend, value: Secret) -> None:
        """As `Adapter.apply`."""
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
        """What it answered. Raises `BackendDownError`, `BackendTimeoutError`, `RejectedError` and OSError."""
        root, folder = self.inside.root, f"{self.inside.memory}/gitmesh-call"
        # In the container, so that a restart of it or a mended program is tried at once.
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
        _clear(root, folder)  # of a call that was killed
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
    """The files of a call about a consumer; one that has nothing to say is empty."""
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
    """What stands in `answer/`: text by the field's name, anything else as JSON in `<field>.json`."""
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
    """Remove a folder with everything in it; what a program piled up deeper than this stays, and fails."""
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
    """The last line that was printed, short, and with nothing that moves a terminal."""
    lines = text.strip().splitlines()
    return "".join(each for each in lines[-1] if each.isprintable())[:_SHOWN] if lines else ""
