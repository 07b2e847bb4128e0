"""Compare the node's data decisions with those of another revision, over seeded histories.

Usage: python -m tests.host.data.compare_admission REVISION [HISTORIES]

Both revisions replay the same commits, manual copies and accidents. After every pull, their decisions,
messages, markers and state files must be identical.
"""

from __future__ import annotations

import errno
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, CheckSpec, StampSpec
from gitmesh.core.model.frozen_text import EXPECT_MOUNTED
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import BackendDownError, ResourceGoneError, SessionLimitError
from gitmesh.host.apply import placement
from gitmesh.host.apply.phases import directories_of
from gitmesh.host.fill.holes import fill
from gitmesh.host.fill.result import FilledAssignment, FilledDirectory, Marker, UnconfirmedStop
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.providers import sign_in
from gitmesh.host.providers.login_checks import MissingStampError, NoCheckError
from gitmesh.host.pull.steps import admit
from gitmesh.trust.documents import Confirm
from tests.host.sample_declaration import DATABASE, DECLARATION, VALUES, with_assignment

APP, PLACES, PULLS = "app@athens", ("/srv/a", "/srv/b", "/mnt"), 20
STATE = "var/lib/gitmesh/content/app_athens/data"
WRITERS = [None] * 10 + [UnconfirmedStop("app@sparta", seen) for seen in (True, False)]


class Disk(RootDir):
    rejects_markers = False

    def write(self, relative, *arguments):
        if self.rejects_markers and relative.endswith("/.gitmesh"):
            raise OSError(errno.EROFS, "read-only")
        return super().write(relative, *arguments)


def commit(rng, old):
    own, here = old.marker, DataOrigin("athens", old.location)
    other = rng.choice([each for each in PLACES if each != old.location])
    settled = FilledDirectory(old.location, old.owner, old.mode, old.subs, marker=own, fresh=old.fresh)
    confirmed = replace(old, moving=None, left=old.moving.location if old.moving else old.left)
    if old.moving and old.moving.node != "athens":
        counted = own and replace(own, moves=own.moves + rng.choice((1, 2)))
        confirmed = replace(old, moving=None, moved=True, came=old.moving, marker=counted)
    remote = replace(settled, moving=DataOrigin("sparta", "/srv/a"), lost=rng.random() < 0.2)
    return rng.choice([
        settled, confirmed, confirmed, confirmed, remote,
        replace(remote, earlier="15"),
        replace(settled, location=other, moving=here, unconfirmed=(old.moving,) if old.moving else ()),
        replace(settled, location=other, moving=here, earlier="15"),
        replace(old, location=other) if old.moving and old.moving.location != other else old,
        replace(settled, location=other, left=old.location),
        replace(confirmed, marker=own and replace(own, begun=own.begun + 1)),
    ])  # fmt: skip


def disturb(rng, top, directory):
    target, other = (top / each[1:] for each in (directory.location, rng.choice(PLACES)))
    source = top / (directory.moving.location if directory.moving else directory.left or "/srv/a")[1:]
    marker = {"mesh": "m", "as": rng.choice(["app_athens"] * 4 + ["other"]), "directory": "data"}
    marker |= {key: rng.randrange(1, 3) for key in ("begun", "arrived", "moves") if rng.random() < 0.5}
    actions = [
        lambda: shutil.copytree(source, target, dirs_exist_ok=True),
        lambda: shutil.copytree(target, other, dirs_exist_ok=True),
        lambda: source.rename(target),
        lambda: source == target or shutil.copytree(source, target / "nested"),
        lambda: shutil.rmtree(other),
        lambda: other.mkdir(parents=True),
        lambda: (target / "rows").touch(),
        lambda: (other / "rows").unlink(),
        lambda: (other / ".gitmesh").unlink(),
        lambda: (target / ".gitmesh").write_text(json.dumps(marker)),
        lambda: (top / STATE / "meant").touch(),
        lambda: rng.random() < 0.2 and shutil.rmtree(top / STATE),
        lambda: rng.random() < 0.2 and (top / STATE / "expected").write_text(mounted_elsewhere()),
    ]
    with suppress(OSError):
        rng.choice(actions)()


def mounted_elsewhere():
    return f"{EXPECT_MOUNTED}/elsewhere\n"


def set_times(rng, top, directory):
    """Make the timestamp heuristics independent of how fast the history runs."""
    for each in top.rglob("*"):
        os.utime(each, (1, 1))
    if rng.random() < 0.1:
        with suppress(OSError):  # as an interrupted restic leaves it
            (marker := top / directory.location[1:] / ".gitmesh").chmod(0o600)
            os.utime(marker)


def directory_history(rng, root, start):
    own = Marker("m", "app_athens", "data") if rng.random() < 0.95 else None
    subs, fresh = rng.choice([(), ("sub",)]), rng.choice(["FRESH", "FRESH", ""])
    directory = FilledDirectory(PLACES[0], (os.getuid(), os.getgid()), 0o755, subs, marker=own, fresh=fresh)
    before, root.rejects_markers = AppliedAssignment("applied"), rng.random() < 0.05
    for pull in range(PULLS):
        while pull and rng.random() < 0.3:
            directory = commit(rng, directory)
        while pull and rng.random() < 0.5:
            disturb(rng, root.path, directory)
        set_times(rng, root.path, directory)
        writer = rng.choice(WRITERS) if directory.moving or directory.moved else None
        filled = FilledAssignment(
            APP, AssignmentSpec(""), {"data": replace(directory, unstopped=writer)}, {}, {}, ""
        )
        running = {each for each in PLACES if rng.random() < 0.15 and root.exists(each)}
        runtime = SimpleNamespace(
            runs_on=lambda _, at, on=running: at in on, starts_containers=rng.random() < 0.2
        )
        observer, result = directories_of(root, runtime, filled, start + pull), placement.Placement()
        if not placement.awaits_upgrade(observer, before, result, True):
            placement.place_directories(root, runtime, observer, before, result)
        before = replace(
            before, directories={**before.directories, **result.directories} if rng.random() < 0.95 else {}
        )
        if not result.failed and rng.random() < 0.8:
            root.write(f"{directory.location}/rows", b"")
            if hasattr(observer, "mark_working"):
                observer.mark_working()
            else:
                placement.apply_updates(root, observer.initialised_folders())
        yield (
            "stop" if result.outdated else "hold" if result.failed else "start",
            repr(result),
            repr(filled.directories),
        )


def database_history(rng, root, _start):
    providers, node, verified = ["store@athens", "store@sparta"], MagicMock(root=root), MagicMock()
    node.policy.vetoed.return_value = node.state.applied().assignments = {}
    admit.withhold_mismatched_keys = lambda _state, bundle, _reports: (bundle, [])
    confirms_reader = sys.modules.get("gitmesh.host.data.provider_moves", sign_in)
    errors = [
        None,
        None,
        NoCheckError,
        ResourceGoneError,
        SessionLimitError,
        BackendDownError,
    ]
    for _ in range(PULLS):

        def sometimes(chance, value, key="database"):
            return {key: value} if rng.random() < chance else {}

        by = rng.choice(providers)
        declared = with_assignment(
            DECLARATION,
            APP,
            moving=sometimes(0.3, rng.choice([*providers, "outside"])),
            bring=sometimes(0.9, rng.choice(["COPY", ""])),
            stamps=sometimes(0.5, StampSpec(rng.choice(["o1", "o2"]), "STAMP")),
            checks=sometimes(0.9, CheckSpec("postgres", DATABASE)),
        )
        declared = replace(
            declared, secrets={**declared.secrets, DATABASE: replace(declared.secrets[DATABASE], by=by)}
        )
        secrets = dict(VALUES.secrets)
        login = replace(secrets.pop(DATABASE), by=rng.choice([by, by, None, *providers]))
        values = replace(VALUES, secrets=secrets | sometimes(0.9, login, DATABASE))
        confirms = sometimes(0.2, Confirm(login.slot, login.version, authenticated=True), DATABASE)
        confirms_reader.last_confirms = returning(confirms)
        admit.PeerReports = returning(SimpleNamespace(first_unconfirmed_stop=returning(rng.choice(WRITERS))))
        error = rng.choice(errors + [MissingStampError] * len(declared.assignments[APP].stamps))
        sign_in.authenticate = MagicMock(side_effect=error and error("cause"))
        root.write(f"var/lib/gitmesh/stamps/{DATABASE}", rng.choice([b"", b"o1"]))
        bundle = SimpleNamespace(declaration=declared, values=values, verified=verified)
        pulled = admit.admit(
            node, SimpleNamespace(bundle=bundle, declaration=fill(declared, values))
        ).declaration
        results = [
            (list(each.assignments), each.waiting, each.awaiting_data)
            for each in (pulled, admit.fill_allowed(node, bundle))
        ]
        kind = "start" if APP in pulled.assignments else "stop" if pulled.awaiting_data else "hold"
        yield kind, repr(results), repr(sign_in.authenticate.call_args_list)


def returning(value):
    return lambda *_: value


def trace(top, histories, start):
    for history in (directory_history, database_history):
        for seed in range(histories):
            top.mkdir()
            with Disk(top) as root:
                rng = random.Random(seed)
                for kind, *result in history(rng, root, start):
                    files = {
                        str(each.relative_to(top)): each.is_file() and each.read_text()
                        for each in sorted(top.rglob("*"))
                    }
                    print(json.dumps([history.__name__, seed, kind, *result, files]))
            shutil.rmtree(top)


def compare(revision, histories="500"):
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", revision, "gitmesh", "tests", "schemas"])
        subprocess.run(["tar", "-xC", folder], input=archive, check=True)
        command = [
            sys.executable,
            "-P",
            __file__,
            "--trace",
            f"{folder}/node",
            histories,
            str(int(time.time())),
        ]
        old, new = (
            subprocess.check_output(command, env={**os.environ, "PYTHONPATH": path}, text=True).splitlines()
            for path in (folder, ".")
        )
    counts, differing = Counter(), set()
    for before, after in zip(old, new, strict=True):
        history, seed, kind, *_ = json.loads(before)
        counts[f"{history}: {kind}"] += 1
        if before != after and (history, seed) not in differing:
            differing.add((history, seed))
            print(f"- {before}\n+ {after}")
    print(f"{len(old)} pulls, {len(differing)} differing histories: {dict(sorted(counts.items()))}")
    return bool(differing)


if __name__ == "__main__":
    if sys.argv[1] == "--trace":
        trace(Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]))
    else:
        sys.exit(compare(*sys.argv[1:]))
