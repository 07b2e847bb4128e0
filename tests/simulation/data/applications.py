"""The simulated applications. Each write stores its second, as a row or as an encrypted file."""

from __future__ import annotations

from contextlib import suppress

from nacl.exceptions import CryptoError

from gitmesh.host.adapters.base import BackendDownError, RejectedError
from tests.simulation.data.oracle import Part, Writes
from tests.years.simulated_containers import KEPT, Application

PARTS = (Part("notes", "database"), Part("notes", "files"), Part("orders", "database"))
SERVICES = ("notes", "orders")


def add_row(application: Application, now: int) -> Writes | None:
    """Return the earlier rows, or None if the write was not acknowledged."""
    with suppress(BackendDownError, RejectedError), application.session() as session:
        session.run(f"CREATE TABLE IF NOT EXISTS {KEPT} (second integer)")
        rows = session.run(f"WITH new AS (INSERT INTO {KEPT} VALUES ({now})) SELECT second FROM {KEPT}")
        return Writes(second for (second,) in rows)
    return None


def add_file(application: Application, now: int) -> Writes:
    """Return the earlier files that the application's key can decrypt."""
    folder, box, found = application.directory() / KEPT, application._box(), set()
    folder.mkdir(parents=True, exist_ok=True)
    for file in folder.iterdir():
        with suppress(CryptoError):
            found.add(int(box.decrypt(file.read_bytes())))
    (folder / str(now)).write_bytes(box.encrypt(b"%d" % now))
    return Writes(found)
