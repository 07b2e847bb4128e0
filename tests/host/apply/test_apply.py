"""Apply converges from any state, skips correct files and removes only files that it created."""

from __future__ import annotations

import errno
import json
import os
import stat
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.codec import decode, encode
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration, DirectorySpec, FileSpec
from gitmesh.host.apply.order import start_order
from gitmesh.host.apply.placement import Placement, prune
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes.base import RuntimeFile
from tests.host.fake_node import FILES, PASSWORD_FILE, SECRETS, FakeRuntime, Node, fail_on, record_operations
from tests.host.sample_declaration import (
    ADMIN,
    DATABASE,
    DECLARATION,
    VALUES,
    rotated,
    with_assignment,
    with_container,
)

# --- converging ----------------------------------------------------------------------------------------


@pytest.mark.rule("E1")
def test_second_apply_changes_nothing(node: Node) -> None:
    assert {each.result for each in node.apply().values()} == {"applied"}
    assert node.runtime.take() == ["start site", "start db", "start web"]
    outcomes: dict[str, ApplyResult] = {}
    assert record_operations(lambda: outcomes.update(node.apply(now=200))) == []
    assert node.runtime.take() == []
    for each in outcomes.values():
        assert (each.changed, each.drifted, each.started, each.removed) == ((), (), (), ())
    assert StateStore(node.root).applied().assignments["app@athens"].since == 100


def test_system_directory_mode_is_not_changed(node):
    home = node.path / "home"
    (home / "ada").mkdir(parents=True)
    home.chmod(0o755)
    spec = AssignmentSpec("", {"data": DirectorySpec("/home", f"{os.getuid()}:{os.getgid()}", "0700")})
    declared = replace(DECLARATION, assignments={"own@athens": spec})
    (why,) = node.apply(declared)["own@athens"].failed.values()
    assert "is a system directory" in why and stat.S_IMODE(home.stat().st_mode) == 0o755
    subprocess.run(why.partition("whole directory: ")[2], shell=True, check=True)
    assert node.apply(declared)["own@athens"].result == "applied"


def test_modes_and_owners(node: Node) -> None:
    node.apply()
    tree = node.tree()
    assert tree[PASSWORD_FILE][0] == 0o400
    assert tree[SECRETS][0] == 0o700
    assert tree[f"{SECRETS}/app@athens/web.env-file"][0] == 0o400
    assert tree[f"{FILES}/app@athens/web.environment"][0] == 0o400
    assert tree[f"{FILES}/store@athens/db.environment"][0] == 0o444
    assert tree[f"{FILES}/app@athens/web/opt/run.sh"][0] == 0o555
    assert tree["var/lib/mesh/store/data"][0] == tree["var/lib/mesh/store/data/wal"][0] == 0o700
    assert stat.S_IMODE((node.path / "var/lib/gitmesh/applied.json").stat().st_mode) == 0o600
    if os.geteuid() == 0:
        found = (node.path / PASSWORD_FILE).stat()
        assert (found.st_uid, found.st_gid) == (1000, 1000)
        assert (node.path / "var/lib/mesh/store/data/wal").stat().st_uid == 70


@pytest.mark.rule("C10")
def test_secrets_appear_only_in_secret_files(node: Node) -> None:
    node.apply()
    holding = {path for path, (_, content) in node.tree().items() if b"GMCANARY" in content}
    assert holding and all(path.startswith(f"{SECRETS}/") for path in holding)
    assert b"GMCANARY" not in (node.path / "var/lib/gitmesh/applied.json").read_bytes()


@pytest.mark.integration
@pytest.mark.rule("E2")
@pytest.mark.rule("S38")
def test_row_38_apply_converges_after_a_kill(tmp_path: Path) -> None:
    (tmp_path / "whole").mkdir()
    whole = Node(tmp_path / "whole")
    total = len(record_operations(whole.apply))
    left = DECLARATION.assignments["app@athens"]
    fewer = replace(DECLARATION, assignments={"app@athens": left})
    for number in [*range(1, 24), *range(24, total + 1, 11)]:
        folder = tmp_path / str(number)
        folder.mkdir()
        node = Node(folder)
        child = os.fork()
        if child == 0:
            seen = 0

            def fault(operation: str, path: str, number: int = number) -> None:
                nonlocal seen
                seen += 1
                if seen == number:
                    os._exit(77)

            fsops.fault = fault
            node.apply()
            os._exit(0)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 77
        if number % 2:
            # Files written by a killed run are tracked, so they are removed with their assignment.
            node.apply(fewer)
            assert not [path for path in node.tree() if "store@athens/" in path]
        node.apply()
        assert node.tree() == whole.tree()
        assert record_operations(node.apply) == []
        node.root.close()
    whole.root.close()


@pytest.mark.rule("S39")
def test_row_39_apply_converges_after_a_full_disk(tmp_path: Path) -> None:
    (tmp_path / "whole").mkdir()
    whole = Node(tmp_path / "whole")
    total = len(record_operations(whole.apply))
    for number in range(1, total + 1, 13):
        folder = tmp_path / str(number)
        folder.mkdir()
        node = Node(folder)
        seen = 0

        def fault(operation: str, path: str, number: int = number) -> None:
            nonlocal seen
            seen += 1
            if seen >= number:
                raise OSError(errno.ENOSPC, "No space left on device")

        fsops.fault = fault
        with pytest.raises(OSError, match="No space") as raised:
            node.apply()
        assert str(raised.value.filename).startswith(str(folder))
        fsops.fault = fsops._no_fault
        node.apply()
        assert node.tree() == whole.tree()
        node.root.close()
    whole.root.close()


# --- restarts ------------------------------------------------------------------------------------------


@pytest.mark.rule("D6")
def test_an_applied_secret_is_written_and_restarts_nothing(node: Node) -> None:
    node.apply()
    node.runtime.take()
    outcome = node.apply(values=rotated(ADMIN, "GMCANARYadmin2"))["store@athens"]
    assert outcome.changed == (node.shown(f"{SECRETS}/store@athens/db/run/secrets/admin"),)
    assert node.runtime.take() == [] and outcome.drifted == ()


@pytest.mark.rule("D6")
def test_c40_a_rotated_credential_recreates_its_reader_alone(node: Node) -> None:
    node.apply()
    node.runtime.take()
    outcomes = node.apply(values=rotated(DATABASE, "GMCANARYrotated"))
    assert node.runtime.take() == ["stop web", "start web"]
    assert outcomes["app@athens"].stopped == outcomes["app@athens"].started == ("web",)
    assert (node.path / PASSWORD_FILE).read_bytes() == b"GMCANARYrotated"


def test_file_only_change_reloads_the_container(node: Node) -> None:
    before = with_container(DECLARATION, "app@athens", "web", plain={"reload": {"signal": "HUP"}})
    node.apply(before)
    node.runtime.take()
    files = before.assignments["app@athens"].containers["web"].files
    script = replace(files["/opt/run.sh"], content="eA==")
    after = with_container(before, "app@athens", "web", files={**files, "/opt/run.sh": script})
    assert node.apply(after)["app@athens"].reloaded == ("web",)
    assert node.runtime.take() == ["reload web HUP"]
    node.apply(with_container(after, "app@athens", "web", command=("other",)))
    assert node.runtime.take() == ["stop web", "start web"]


def test_providers_start_first_and_stop_last(node: Node) -> None:
    assert start_order(fill(DECLARATION, VALUES).assignments) == ["site@athens", "store@athens", "app@athens"]
    node.apply()
    node.runtime.take()
    changed = with_container(DECLARATION, "store@athens", "db", command=("x",))
    node.apply(with_container(changed, "app@athens", "web", command=("x",)))
    assert node.runtime.take() == ["stop web", "stop db", "start db", "start web"]


def test_containers_start_after_their_dependencies(node: Node) -> None:
    web = DECLARATION.assignments["app@athens"].containers["web"]
    containers = {"a": replace(web, plain={"after": ["z"]}), "z": web}
    node.apply(with_assignment(DECLARATION, "app@athens", containers=containers))
    assert node.runtime.take()[-2:] == ["start z", "start a"]


@pytest.mark.integration
@pytest.mark.rule("E2")
@pytest.mark.parametrize("paths", [("/etc/a", "/etc/a/b"), ("/etc/a/b", "/etc/a")], ids=["folder", "file"])
def test_file_and_directory_swap_survives_interruption(node: Node, paths: tuple[str, str]) -> None:
    first, second = (
        with_container(
            DECLARATION, "app@athens", "web", files={path: FileSpec("text", "0:0", "0444", text=path)}
        )
        for path in paths
    )
    web = node.path / f"{FILES}/app@athens/web"
    node.apply(first)
    count = len(record_operations(lambda: node.apply(second)))
    assert (web / paths[1].lstrip("/")).read_text() == paths[1]
    for killed in range(count):
        node.apply(first)
        assert (web / paths[0].lstrip("/")).read_text() == paths[0]
        seen: list[str] = []

        def fault(operation: str, path: str, killed: int = killed, seen: list[str] = seen) -> None:
            seen.append(operation)
            if len(seen) > killed:
                raise KeyboardInterrupt

        fsops.fault = fault
        with pytest.raises(KeyboardInterrupt):
            node.apply(second)
        fsops.fault = fsops._no_fault
        done = node.apply(second)["app@athens"]
        assert (done.result, done.failed) == ("applied", {}), seen
        assert (web / paths[1].lstrip("/")).read_text() == paths[1]


# --- failing -------------------------------------------------------------------------------------------


@pytest.mark.rule("G9")
def test_failed_file_is_isolated_and_retried(node: Node) -> None:
    failing = node.shown(PASSWORD_FILE)
    fail_on(failing)
    outcomes = node.apply()
    fsops.fault = fsops._no_fault
    assert outcomes["app@athens"].result == "failed"
    assert outcomes["app@athens"].failed == {failing: "cannot be written: No space left on device"}
    assert failing not in outcomes["app@athens"].changed
    assert outcomes["store@athens"].result == outcomes["site@athens"].result == "applied"
    assert node.runtime.take() == ["start site", "start db"]
    record = StateStore(node.root).applied().assignments["app@athens"]
    assert (record.result, record.failed) == (
        "failed",
        {failing: "cannot be written: No space left on device"},
    )
    outcomes = node.apply()
    assert outcomes["app@athens"].changed == (failing,) and outcomes["app@athens"].result == "applied"
    assert node.runtime.take() == ["start web"] and outcomes["store@athens"].changed == ()


@pytest.mark.rule("G9")
def test_container_keeps_running_if_file_update_fails(node: Node) -> None:
    node.apply()
    node.runtime.take()
    fail_on(node.shown(PASSWORD_FILE))
    assert node.apply(values=rotated(DATABASE, "GMCANARYrotated"))["app@athens"].result == "failed"
    fsops.fault = fsops._no_fault
    assert node.runtime.take() == []
    node.apply(values=rotated(DATABASE, "GMCANARYrotated"))
    assert node.runtime.take() == ["stop web", "start web"]


@pytest.mark.rule("G9")
def test_failed_directory_blocks_containers_that_mount_it(node: Node) -> None:
    (node.path / "var/lib/mesh/app").mkdir(parents=True)
    (node.path / "var/lib/mesh/app/data").symlink_to("/etc")
    outcomes = node.apply()
    assert outcomes["app@athens"].failed == {
        node.shown("var/lib/mesh/app/data"): "the path contains a symbolic link, which gitmesh does not "
        "follow; mount the directory there, or specify its real path: gitmesh place app@athens data PATH"
    }
    assert node.runtime.take() == ["start site", "start db"]


def test_directory_error_names_the_operation(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    make, data = fsops.RootDir.make_directory, "var/lib/mesh/app/data"

    def refuses(root: fsops.RootDir, path: str, *more: Any, **named: Any) -> bool:
        if path.lstrip("/") == data:
            raise OSError(errno.EROFS, "Read-only file system")
        return make(root, path, *more, **named)

    monkeypatch.setattr(fsops.RootDir, "make_directory", refuses)
    assert node.apply()["app@athens"].failed == {node.shown(data): "cannot be created: Read-only file system"}


def test_removal_error_names_the_operation(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuses(*_: object) -> bool:
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(fsops.RootDir, "remove", refuses)
    placement = Placement()
    prune(node.root, {PASSWORD_FILE: "mark"}, placement)
    assert placement.failed == {node.shown(PASSWORD_FILE): "cannot be removed: Read-only file system"}


@pytest.mark.rule("G9")
def test_failed_start_is_reported_and_retried(node: Node) -> None:
    node.runtime.broken.add("db")
    outcomes = node.apply()
    assert outcomes["store@athens"].failed == {"container db": "the image could not be pulled"}
    assert outcomes["app@athens"].started == ("web",)
    node.runtime.broken.clear()
    node.runtime.take()
    node.apply()
    assert node.runtime.take() == ["start db"]


@pytest.mark.rule("S36")
@pytest.mark.parametrize("location", ["/../../outside", "/var/../../x"])
def test_row_36_a_placement_out_of_the_root_fails(node: Node, location: str) -> None:
    directories = {"data": DirectorySpec(location, "0:0", "0755")}
    outcome = node.apply(with_assignment(DECLARATION, "app@athens", directories=directories))["app@athens"]
    assert outcome.result == "failed" and not (node.path.parent / "outside").exists()


# --- units and images ----------------------------------------------------------------------------------


class WritingRuntime(FakeRuntime):
    """A runtime whose unit text depends on `release`. Images of `lacking` containers fail to fetch."""

    release = "1"
    lacking: frozenset[str] = frozenset()

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        return {
            f"etc/units/{filled.id}.{name}": RuntimeFile(
                self.release.encode(), 0o644, None, name, self.release
            )
            for name in filled.containers
        }

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        if container in self.lacking:
            raise ContainerError("no such image")


@pytest.mark.rule("E8")
def test_c103_changed_unit_text_recreates_no_container(node: Node) -> None:
    node.runtime = WritingRuntime(node.root)
    node.apply()
    node.runtime.take()
    node.runtime.release = "2"
    outcomes = node.apply()
    assert outcomes["app@athens"].changed == (node.shown("etc/units/app@athens.web"),)
    assert node.runtime.take() == []
    assert {each.drifted for each in outcomes.values()} == {()}


@pytest.mark.rule("G9")
def test_missing_image_leaves_the_assignment_unchanged(node: Node) -> None:
    node.runtime = WritingRuntime(node.root)
    node.apply()
    node.runtime.take()
    before = node.tree()
    node.runtime.lacking = frozenset({"web"})
    changed = with_container(DECLARATION, "app@athens", "web", image="docker.io/app:2@sha256:9")
    outcomes = node.apply(changed, now=200)
    assert outcomes["app@athens"].failed == {"container web": "no such image"}
    assert node.runtime.take() == [] and node.tree() == before
    assert StateStore(node.root).applied().assignments["app@athens"].result == "failed"
    node.runtime.lacking = frozenset()
    assert node.apply(changed)["app@athens"].started == ("web",)


@pytest.mark.rule("S69")
@pytest.mark.rule("G9")
def test_row_69_failed_assignment_is_reported_and_retried_alone(node: Node) -> None:
    def numbered(number: int) -> AssignmentSpec:
        return AssignmentSpec(
            f"a{number}", containers={f"c{number}": ContainerSpec("docker.io/app:1@sha256:2")}
        )

    many = replace(DECLARATION, assignments={f"a{number}@athens": numbered(number) for number in range(40)})
    node.runtime.broken = {"c7"}
    outcomes = node.apply(many)
    assert {id_ for id_, each in outcomes.items() if each.result != "applied"} == {"a7@athens"}
    assert outcomes["a7@athens"].failed == {"container c7": "the image could not be pulled"}
    assert len(node.runtime.take()) == 40
    node.runtime.broken = set()
    assert node.apply(many)["a7@athens"].started == ("c7",)
    assert node.runtime.take() == ["start c7"]


# --- node rename ---------------------------------------------------------------------------------------


class Units(FakeRuntime):
    """A runtime whose unit names omit the node name, as podman's do."""

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        module = filled.id.partition("@")[0]
        output = filled.id.encode()
        units = {
            f"etc/{module}.{name}": RuntimeFile(output, 0o644, None, name, filled.id)
            for name in filled.containers
        }
        return {**super().items(filled), **units}

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        if container in self.broken:
            raise ContainerError("the image could not be pulled")


def on_corinth(declaration: Declaration) -> Declaration:
    """Return the declaration after renaming athens to corinth."""
    text = json.dumps(encode(declaration)).replace("@athens", "@corinth")
    return replace(decode(Declaration, json.loads(text)), node="corinth")


CORINTH = Values(
    {id_.replace("athens", "corinth"): each for id_, each in VALUES.secrets.items()},
    {id_.replace("athens", "corinth"): each for id_, each in VALUES.answers.items()},
)


@pytest.mark.rule("G8", "E5")
def test_node_rename_replaces_containers_without_duplicates(node: Node) -> None:
    node.runtime = Units(node.root)
    node.apply()
    (node.path / "var/lib/mesh/app/data/kept").write_text("kept")
    units = sorted(node.path.glob("etc/*"))
    node.runtime.take()

    waits = node.apply(on_corinth(DECLARATION), Values())
    assert node.runtime.take() == [] and waits == {}, "the vault has sealed nothing for its new name yet"
    node.runtime.broken = {"web"}
    assert not node.apply(on_corinth(DECLARATION), CORINTH)["app@corinth"].started
    assert "web" in node.runtime.running["app@athens"], "nor ends what can't start again"
    node.runtime.broken = set()
    done = node.apply(on_corinth(DECLARATION), CORINTH)
    left = [path for each in done.values() for path in each.kept]
    assert done["app@athens"].result == "left" and left == [], "its data is in use under the new name"
    running = {id_: set(each) for id_, each in node.runtime.running.items() if each}
    assert running == {"app@corinth": {"web"}, "site@corinth": {"site"}, "store@corinth": {"db"}}
    asked = node.runtime.take()
    assert all(asked.index(f"stop {each}") < asked.index(f"start {each}") for each in ("web", "site", "db"))
    assert sorted(node.path.glob("etc/*")) == units and {each.read_text() for each in units} == set(running)
    assert (node.path / "var/lib/mesh/app/data/kept").read_text() == "kept"
    assert not list(node.path.rglob("*@athens"))
    node.apply(on_corinth(DECLARATION), CORINTH)
    assert node.runtime.take() == []
