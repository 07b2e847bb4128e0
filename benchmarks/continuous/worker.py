"""Run one of gitmesh's steps in a process without the tests' imports, and print its figures as JSON."""

from __future__ import annotations

import gc
import importlib
import json
import re
import sys
import time
from pathlib import Path

from gitmesh.cli import entry_point

DATABASE = "shop"


def upload(root: Path, identity: str) -> dict[str, float]:
    """Run the timer's command."""
    from gitmesh.core.model.wal import log_identity

    sys.argv[1:] = ["backup", "run", "--due", f"--root={root}", log_identity(identity)]
    try:
        entry_point.main()
    except SystemExit as ending:
        if ending.code:
            raise
    return {}


def base(root: Path, identity: str) -> dict[str, float]:
    from gitmesh.fsops import RootDir
    from gitmesh.host.backup.wal.base import take_base

    with RootDir(root) as files:
        take_base(files, identity)
    return {}


def restore(root: Path, identity: str, second: str) -> dict[str, float]:
    """Call a transfer's drivers in its order, and return each step's seconds."""
    from msgspec.structs import replace

    from gitmesh.core.data.copy_commands import DatabaseServer
    from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
    from gitmesh.core.model.wal import select_history
    from gitmesh.fsops import RootDir
    from gitmesh.host.backup.wal.replay import replayed_server
    from gitmesh.host.backup.wal.state import load_target
    from gitmesh.host.backup.wal.store import list_logs
    from gitmesh.host.data.drivers.base import DUMP, PartContext
    from gitmesh.host.data.drivers.database import Database
    from gitmesh.host.data.drivers.database_target import DatabaseTarget
    from gitmesh.host.data.drivers.postgres import export_dump

    started, scratch = time.monotonic(), root / "scratch"
    server = DatabaseServer("postgres", "", "live", "postgres", "")
    database = Database(
        to=DATABASE, name=DATABASE, provider=identity, server=server, neighbours=frozenset(), folder=None
    )
    part = Part("database", Endpoint(Storage.POINT, "", second), Endpoint(Storage.DATABASE, "", DATABASE))
    transfer = Transfer(id="restore", as_=DATABASE, assignment=DATABASE, parts=(part,))
    with RootDir(root) as files:
        context = PartContext(
            root=files, transfer=transfer, part=part, scratch=scratch, started=0, doing=lambda _: None
        )
        target, saved = DatabaseTarget(context, database), load_target(files, identity)
        assert saved is not None
        repository, dump = saved.repository(files), target.inbox() / DUMP
        history = select_history(list_logs(repository), int(second) + 1)
        assert history is not None
        with replayed_server(repository, history, int(second), scratch / "server", context.doing) as replayed:
            ready = time.monotonic()
            export_dump(replace(database, server=replayed), dump, final=True)
        dumped = time.monotonic()
        target.stage(final=True)
        target.promote()
    return {"replay": ready - started, "dump": dumped - ready, "load": time.monotonic() - dumped}


def main() -> None:
    step, root, *arguments = sys.argv[1:]
    gc.disable()  # as in every command
    if step != "upload":
        for each in ("gitmesh.cli.main", "gitmesh.app.backup.run"):
            importlib.import_module(each)
    steps = {"upload": upload, "base": base}
    figures = restore(Path(root), *arguments) if step == "restore" else steps[step](Path(root), *arguments)
    # `wait4` would report the peak of restic or PostgreSQL instead.
    peak = re.search(r"VmHWM:\s+(\d+)", Path("/proc/self/status").read_text())
    assert peak is not None and "pytest" not in sys.modules
    print(json.dumps({**figures, "memory": int(peak[1]) / 1024}))


if __name__ == "__main__":
    main()
