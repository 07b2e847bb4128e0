"""Hanging jobs and provisioners share one time budget per pull."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.adapters.exec import Exec
from gitmesh.host.apply import start_rounds
from gitmesh.host.runtimes.container_exec import ContainerShell
from gitmesh.host.runtimes.files import FilesRuntime
from tests.host.settled_mesh import copy_of
from tests.world import World

pytestmark = pytest.mark.rule("G9")
IMAGE = f"image: 'docker.io/library/app:1@sha256:{'0' * 64}'"


@pytest.mark.integration
def test_hanging_consumer_does_not_starve_the_others(
    settled: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, calls, program = copy_of(settled, tmp_path / "world"), tmp_path / "calls", tmp_path / "program"
    program.write_text(f'echo "$(cat "$2/as")" >> {calls}\ngrep -q ^hangs "$2/as" && exec sleep 60\nexit 0\n')
    for provider, consumers in {"one": ("hangs1", "hangs2", "well1"), "two": ("well2",)}.items():
        world.write(
            f"contracts/{provider}-site.yaml", f"contract: {provider}-site\nabout: A site.\nfields: {{}}\n"
        )
        provisioner = f"provisioner: {{adapter: exec, in: app, command: [sh, {program}]}}"
        sections = {provider: f"provides: {{{provider}-site: {{{provisioner}}}}}"}
        sections |= dict.fromkeys(consumers, f"requires: {{site: {{module: {provider}-site}}}}")
        for name, text in sections.items():
            world.write(
                f"modules/{name}/module.yaml", f"module: {name}\n{text}\ncontainers: {{app: {{{IMAGE}}}}}\n"
            )
            world.write(f"assignments/athens/{name}.yaml", "")
    world.commit_push()
    world.deploy()

    @contextmanager
    def enter(assignment: str, _: str) -> Iterator[ContainerShell]:
        (tmp_path / assignment).mkdir(exist_ok=True)
        with RootDir(Path("/")) as root:
            yield ContainerShell(root, ("env", f"IN={assignment}"), str(tmp_path / assignment))

    def pull() -> set[str]:
        calls.write_text("")
        assert "one@athens" in {each.subject for each in world.pull("athens").failed}
        return {each.partition("_")[0] for each in calls.read_text().split()}

    monkeypatch.setattr(FilesRuntime, "enter", staticmethod(enter))
    monkeypatch.setattr(Exec.__init__, "__defaults__", (1.5,))
    assert pull() == {"hangs1", "well2"}
    assert pull() == {"hangs2", "well2"}
    assert pull() == {"well1", "well2"}

    for mark in tmp_path.glob("one@athens/gitmesh-hung.*"):
        mark.unlink()
    program.write_text(f'cat "$2/as" >> {calls}; echo >> {calls}; exec sleep 60')
    monkeypatch.setattr("gitmesh.host.adapters.exec.TIMEOUT_AFTER_HANG_SECONDS", 0.5)
    assert pull() == {"hangs1", "well2"}
    assert not list(tmp_path.glob("two@athens/*")), "what had less than its time is not held against it"


def test_init_jobs_share_one_wait_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    slept, started = [], {}

    def assignment(name: str, job: int, *needs: str) -> SimpleNamespace:
        def start(*, patient: bool) -> None:
            if not patient or sum(slept) >= job:
                started[to_start.pop()] = sum(slept)

        to_start = [name]
        return SimpleNamespace(id=name, needs=needs, to_start=to_start, start=start)

    clock = SimpleNamespace(sleep=slept.append, monotonic=lambda: sum(slept))
    monkeypatch.setattr(start_rounds, "time", clock)
    hanging = [assignment(name, 9999) for name in "abc"]
    others = [assignment("db", 5), assignment("app", 0, "db"), assignment("web", 0)]
    start_rounds.start_in_rounds([*hanging, *others])
    seconds = [(id_, int(at)) for id_, at in started.items()]
    assert seconds == [("web", 0), ("db", 5), ("app", 5), ("a", 30), ("b", 30), ("c", 30)]
