"""A node's record of the release jobs that have run on each service's data."""

from __future__ import annotations

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.ids import module_of
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME, DamagedStateError

LEDGERS = f"{HOME}/release-jobs"
"""One file per module, because an assignment's ID changes when its node is renamed."""


class JobAttempt(Struct, frozen=True):
    """One run of a job. `release`, `settings` and `version` are digests of increasing scope."""

    assignment: str
    job: str
    release: str
    settings: str
    version: str
    error: str = ""


class ReleaseLedger(Struct):
    """What is known about the data of one service.

    - `images`: digests of the images that the service has run, oldest first.
    - `done`: the `release` of each successful attempt.
    - `outdated`: by job, how many of the first `images` may be too old to migrate the data.
    - `attempt`: the running or failed attempt.
    - `rejected`: the `release` whose failure kept the previous version serving.
    - `has_no_version`: no version may use the data until the jobs have run.
    - `is_foreign`: the data came from elsewhere, so a failed job does not keep the service down.
    - `restores`, `generation`: the restores and fresh starts that are already accounted for.
    """

    identity: str = ""
    images: tuple[str, ...] = ()
    done: frozenset[str] = frozenset()
    outdated: dict[str, int] = field(default_factory=dict)
    attempt: JobAttempt | None = None
    rejected: str = ""
    has_no_version: bool = False
    is_foreign: bool = False
    restores: tuple[str, ...] = ()
    generation: int | None = None

    @property
    def running(self) -> JobAttempt | None:
        return None if self.attempt is None or self.attempt.error else self.attempt

    def forget_data(self) -> None:
        """Make every job due again. The result of a running job no longer counts."""
        self.done, self.outdated = frozenset(), {}
        self.attempt = replace(self.running, release="", settings="") if self.running else None
        self.has_no_version = self.is_foreign = True


def load_ledger(root: RootDir, assignment: str) -> ReleaseLedger:
    """Raises `DamagedStateError`."""
    path = f"{LEDGERS}/{module_of(assignment)}"
    try:
        return msgspec.json.decode(root.read_if_there(path) or b"{}", type=ReleaseLedger)
    except msgspec.DecodeError:
        fix = "remove the file and run `gitmesh pull`, which repeats the service's release jobs"
        raise DamagedStateError(root.shown(path), "is damaged", fix) from None


def save_ledger(root: RootDir, assignment: str, ledger: ReleaseLedger) -> None:
    blob = msgspec.json.encode(ledger, order="deterministic")
    root.update(f"{LEDGERS}/{module_of(assignment)}", blob, 0o600)


def recorded_modules(root: RootDir) -> list[str]:
    """Return the modules that have a ledger, ignoring the temporary files of a killed pull."""
    return [name for name in root.entries(LEDGERS) if "." not in name]


def record_restore(root: RootDir, assignment: str, restore: str) -> None:
    """Make the release jobs due, once for each `restore`. The caller must hold the node's lock."""
    ledger = load_ledger(root, assignment)
    if restore not in ledger.restores:
        ledger.forget_data()
        ledger.restores += (restore,)
        save_ledger(root, assignment, ledger)


def forget_job_failures(root: RootDir) -> None:
    for module in recorded_modules(root):
        ledger = load_ledger(root, module)
        save_ledger(root, module, replace(ledger, attempt=ledger.running))
