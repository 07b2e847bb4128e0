"""Detect leaked secrets by the canary prefix that all test secrets share (S53).

Generated secrets and private keys have the prefix too. The search covers test output, logs and failures, the
arguments and environment of subprocesses, and gitmesh's output. At the end it also covers every file and
decompressed git object in the temporary directory.
"""

from __future__ import annotations

import os
import re
import stat
import subprocess
import traceback
import zlib
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from io import FileIO
from itertools import chain
from pathlib import Path
from typing import Any

from gitmesh.core.contract.values import check_value
from gitmesh.core.model.mesh import Schema
from gitmesh.trust.secret import Secret

CANARY = "GMCANARY"
_RAW = CANARY.encode()
_LARGEST = 256 << 20
_LARGEST_CACHED = 64 << 10
_LOOSE_FOLDER = re.compile(r"/objects/[0-9a-f]{2}$")


def _base64(shift: int) -> bytes:
    """Return the base64 characters of the canary at this offset that are independent of its context."""
    encoded = b64encode(bytes(shift) + _RAW + bytes(2))
    return encoded[-(-shift * 8 // 6) : (shift + len(_RAW)) * 8 // 6]


SPELLINGS = {
    "raw": (_RAW,),
    "base64": tuple(_base64(shift) for shift in range(3)),
    "hex": (_RAW.hex().encode(), _RAW.hex().upper().encode()),
    "quoted for a URL": tuple(b"".join(form % each for each in _RAW) for form in (b"%%%02X", b"%%%02x")),
}
"""The substrings to search for, by encoding."""


def encodings(blob: bytes) -> list[str]:
    """Return the encodings in which `blob` contains the canary."""
    return [name for name, encoded in SPELLINGS.items() if any(each in blob for each in encoded)]


@dataclass(frozen=True, slots=True)
class Leak:
    """The location and encodings of a match, without the rest of the secret."""

    where: str
    encodings: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.where}: {', '.join(self.encodings)}"


# --- Allowed locations ---

_SECRET_FILE = re.compile(r"/run/gitmesh/secrets/[^/]+@[^/]+/")
_KEY_FILE = re.compile(rb"(?:(?:ed25519|x25519)-private|gitmesh-enrol-[12]:[a-z0-9-]+):[A-Za-z0-9+/=]{44}\n?")


def allowed_reason(path: str, mode: int, blob: bytes) -> str | None:
    """Return why the file may contain a secret, or None if it may not.

    Only containers' secret files and private key files qualify, and only if other users have no access. The
    vault's store, the mailbox, accepted deploys and reports do not.
    """
    if mode & stat.S_IRWXO:
        return None
    if _SECRET_FILE.search(path):
        return "what a container reads, on the memory file system of a node's secrets"
    if mode & 0o077 == 0 and _KEY_FILE.fullmatch(blob):
        return "a private key, alone in its file"
    return None


PLANTED = {
    "a file outside the mesh that a link points to": (
        "test_row_29_a_link_is_refused_",
        "test_c79_symlink_swapped_in_af",
    ),
    "a tree with a name or an entry that is refused before it is read": (
        "test_row_61_a_name_outside_the",
        "test_row_29_a_hostile_entry_is",
        "test_row_29_unsafe_entry_rejec",
    ),
    "a file of the mesh with a secret in the clear, which is not to be shown": (
        "test_a_password_in_a_pin_is_re",
        "test_a_password_in_a_url_is_no",
        "test_a_plan_shows_free_text_wi",
        "test_a_plan_does_not_show_it",
        "test_a_typed_password_is_warne",
        "test_an_edit_warns_by_the_name",
        "test_each_gate_warns_of_one_wr",
        "test_no_refusal_of_its_line_sh",
        "test_one_for_many_is_warned_of",
        "test_what_is_handed_over_anew_",
        "test_a_root_key_that_is_not_th",
        "test_a_root_file_that_is_broke",
    ),
    "what somebody ran before, whose compose files have its passwords in the clear": ("composefile",),
    "what was read of such a file, private to whoever reads it": (
        "home0/.cache/gitmesh/",
        "test_cases_load_identically_un",
    ),
    "a key or a secret's file that others may read, which is refused": (
        "test_a_key_that_others_may_rea",
        "test_a_root_key_that_others_ma",
        "test_missing_or_invalid_key_fi",
        "test_a_postgresql_that_does_no",
    ),
    "what `fsops` is made to write, which tells no secret from other bytes": (
        "test_owners_are_set_by_root",
        "test_row_55_a_secret_is_privat",
        "test_row_55_another_user_never",
        "test_row_55_modes_do_not_depen",
        "test_row_57_a_private_file_is_",
    ),
    "a node's secrets, whose memory file system a test sets aside as a reboot would": (
        "test_on_a_node_that_has_nothin",
    ),
    "the file from which a forge's runner takes the secrets of a workflow": (
        "test_main_is_deployed",
        "test_row_62_no_key_is_in_the_r",
        "test_row_62_what_the_check_sai",
        "test_a_main_that_does_not_reso",
    ),
}
"""The temporary folder prefixes of tests that write secrets on purpose, by reason."""


def planted_reason(path: str) -> str | None:
    """Return why a test put the canary in `path`, relative to the temporary directory, or None."""
    return next((why for why, names in PLANTED.items() if path.startswith(names)), None)


# --- Files and repositories ---


def search(folder: Path, parts: Iterable[Path] | None = None) -> list[Leak]:
    """Return the leaks in all files and git objects under `folder`, or only under these `parts` of it.

    A run leaves thousands of copies of a few meshes, so results are cached by content, and paths are strings.
    """
    found: list[Leak] = []
    clean_objects: set[int] = set()
    clean_packs: set[int] = set()
    for where, names, files in chain.from_iterable(map(os.walk, [folder] if parts is None else parts)):
        names.sort()
        if _LOOSE_FOLDER.search(where):
            found += _in_loose_objects(folder, where, files, clean_objects)
            continue
        for name in sorted(files):
            found += _in_file(folder, f"{where}/{name}")
        if "objects" in names and "HEAD" in files:
            found += _in_packs(folder, Path(where), clean_packs)
    return found


_cached_encodings = lru_cache(maxsize=8192)(encodings)


def _stored_encodings(blob: bytes) -> list[str]:
    return _cached_encodings(blob) if len(blob) <= _LARGEST_CACHED else encodings(blob)


def _in_file(folder: Path, path: str) -> list[Leak]:
    try:
        about = os.lstat(path)
        if not stat.S_ISREG(about.st_mode) or about.st_size > _LARGEST:
            return []
        with FileIO(path) as file:
            blob = file.readall()
    except OSError:
        return []
    seen = _stored_encodings(blob)
    if not seen or allowed_reason(path, about.st_mode, blob):
        return []
    shown = os.path.relpath(path, folder)
    return [] if planted_reason(shown) else [Leak(shown, tuple(seen))]


def _in_loose_objects(folder: Path, where: str, names: list[str], clean: set[int]) -> Iterator[Leak]:
    """Search one folder of loose objects, except those whose content has its hash in `clean`."""
    for name in names:
        path = f"{where}/{name}"
        try:
            with FileIO(path) as file:
                stored = file.readall()
            seen = [] if hash(stored) in clean else encodings(stored + zlib.decompress(stored))
        except (OSError, zlib.error):
            yield from _in_file(folder, path)
            continue
        if seen:
            yield from _object_leaks(folder, Path(where).parents[1], seen)
        else:
            clean.add(hash(stored))


def _in_packs(folder: Path, repo: Path, clean: set[int]) -> list[Leak]:
    """Search a repository's packs, unless the hash of these packs and their indexes is in `clean`."""
    files = sorted(each for each in repo.glob("objects/pack/*") if each.is_file())
    if not any(each.suffix == ".pack" for each in files):
        return []
    key = hash(tuple((each.name, hash(each.read_bytes())) for each in files if os.access(each, os.R_OK)))
    if key in clean:
        return []
    command = ["git", f"--git-dir={repo}", "cat-file", "--batch-all-objects", "--batch", "--unordered"]
    done = subprocess.run(command, capture_output=True, check=False)
    seen = _stored_encodings(done.stdout)
    if not seen and not done.returncode:
        clean.add(key)
    return _object_leaks(folder, repo, seen)


def _object_leaks(folder: Path, repo: Path, seen: list[str]) -> list[Leak]:
    shown = str(repo.relative_to(folder))
    return [Leak(f"the objects of {shown}", tuple(seen))] if seen and not planted_reason(shown) else []


# --- Output and subprocesses ---

REVEALING_COMMANDS = frozenset({"reveal"})
TOKEN_COMMANDS = (["node", "add"], ["node", "replace"])
"""The commands that print a one-time token on its own line, or as a JSON value."""
_TOKEN = re.compile(r'^gitmesh-enrol-[12]:\S+$|"token": "gitmesh-enrol-[12]:[^"]+"', re.MULTILINE)
SUBPROCESS_EXEMPTIONS = {
    "tests/repo/git/test_transport.py::test_credentials_are_not_told": "a remote's URL with a password in it",
}
"""The reasons why tests may pass the canary to subprocesses, by test id prefix."""
PROCESS_EVENTS = frozenset({"subprocess.Popen", "os.exec", "os.posix_spawn"})
_PYTEST_VARIABLES = ("PYTEST_CURRENT_TEST",)
"""Ignored variables, because test ids include parameter values."""


@dataclass
class LeakDetector:
    """The leaks `found` during the current test, and those `left` in `folder` at the end."""

    test: str = ""
    folder: Path | None = None
    found: list[Leak] = field(default_factory=list)
    left: list[str] = field(default_factory=list)

    def look(self, where: str, text: str | bytes) -> None:
        """Record a leak if `text` contains the canary."""
        blob = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text
        seen = encodings(blob)
        if seen:
            self.found.append(Leak(where, tuple(seen)))

    def taken(self) -> list[Leak]:
        """Return and clear the recorded leaks."""
        found, self.found = self.found, []
        return found

    def heard(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Search the arguments and environment of every new process, as an audit hook (S58)."""
        if event not in PROCESS_EVENTS:
            return
        if any(self.test.startswith(name) for name in SUBPROCESS_EXEMPTIONS):
            return
        program, argv, environment = arguments[0], arguments[1], arguments[-1]
        shown = os.path.basename(os.fsdecode(program))  # noqa: PTH119 - may be bytes
        self.look(f"the arguments of {shown}", b"\0".join(map(_bytes, _flat(argv))))
        held = os.environ if environment is None else environment
        values = [item for item in held.items() if item[0] not in _PYTEST_VARIABLES]
        self.look(f"the environment of {shown}", repr(values))

    def invoked(self, command: Sequence[str], output: str, error: BaseException | None) -> None:
        """Search a command's output and its traceback, including locals."""
        name = command[0] if command else ""
        if list(command[:2]) in TOKEN_COMMANDS:
            output = _TOKEN.sub("", output)
        if name not in REVEALING_COMMANDS:
            self.look(f"the output of gitmesh {name}", output)
        if error is not None and not isinstance(error, SystemExit):
            shown = traceback.TracebackException.from_exception(error, capture_locals=True)
            self.look(f"the traceback of gitmesh {name}", "".join(shown.format()))

    def ran(self, arguments: Any, *said: str | bytes | None) -> None:
        """Search the output of a gitmesh subprocess."""
        argv = [os.fsdecode(_bytes(each)) for each in _flat(arguments)] if isinstance(arguments, list) else []
        place = next((at for at, each in enumerate(argv) if each.rpartition("/")[2] == "gitmesh"), None)
        if place is None or REVEALING_COMMANDS & set(argv):
            return
        for each in said:
            self.look(f"the output of gitmesh {' '.join(argv[place + 1 : place + 2])}", each or b"")


def _flat(values: Iterable[Any]) -> Iterator[Any]:
    for each in values:
        if isinstance(each, tuple):
            yield from each
        else:
            yield each


def _bytes(each: Any) -> bytes:
    return os.fsencode(each) if isinstance(each, (str, bytes, os.PathLike)) else b""


# --- Secrets with the canary prefix ---

_START = {"hex": _RAW.hex()}
_TRIES = 20


def marked(make: Callable[[str, int | None, Schema], Secret]) -> Callable[[str, int | None, Schema], Secret]:
    """Wrap the vault's generator so that values start with the canary if form and length allow."""

    def made(form: str, length: int | None, schema: Schema) -> Secret:
        start = _START.get(form, CANARY)
        for _ in range(_TRIES):
            value = make(form, length, schema)
            text = start + value.text()[len(start) :]
            if len(text) >= 2 * len(start) and check_value(schema, text) is None and _fits(form, text):
                return Secret(text)
        return value

    return made


def _fits(form: str, text: str) -> bool:
    """Return False if the prefix removed a character class that a mixed value requires."""
    kinds = (str.islower, str.isdigit, lambda each: not each.isalnum())
    return form != "mixed" or all(any(map(kind, text)) for kind in kinds)


def seed() -> bytes:
    """Return a private key seed of the canary and 24 random bytes."""
    return _RAW + os.urandom(24)
