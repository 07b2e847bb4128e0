"""Git host, vault and controller are restored together, so only nodes have newer state."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import Record, from_json
from gitmesh.trust.document_bytes import from_payload, sign_document
from gitmesh.trust.documents import Report
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.recipe_runner import recipes
from tests.soak import cases, keys_of
from tests.world import DAY, git
from tests.years.initial_mesh import AppModule
from tests.years.operated_mesh import StuckError
from tests.years.simulated_containers import Application
from tests.years.year import Year, with_manual_moves

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("S49"), with_manual_moves]
SECTION = "Recover newer secrets"


def notes(lived: Year, node: str) -> Application:
    return Application(lived.world.root(node), f"notes@{node}", "app", "APP__DB__", "APP__KEY__FILE", "/app")


def backed_up_paths(lived: Year) -> list[Path]:
    return [lived.world.bare, lived.world.store(), lived.world.root("delphi") / "var/lib/gitmesh"]


def back_up(lived: Year) -> None:
    for number, each in enumerate(backed_up_paths(lived)):
        subprocess.run(["cp", "-a", each, lived.world.folder / f"backup-{number}"], check=True)


def pull_rounds(lived: Year, rounds: int) -> None:
    for _ in range(rounds):
        lived.world.pass_time(60)
        for node in lived.house.nodes:
            lived.house.pull(node)
    lived.house.fetch()


def run_recipe(lived: Year, block: str) -> None:
    """Run a recipe in a mesh where delphi is the controller and the vault's node."""
    root = lived.world.root("delphi")
    for line in block.splitlines():
        words = line.replace("~/recovery.age", f"{root}/etc/gitmesh/recovery.age").split()
        match words:
            case ["#", *_]:
                pass
            case ["sudo", "gitmesh", "pull"]:
                lived.house.pull("delphi")
            case ["sudo", "gitmesh", "deploy", *rest]:
                cache = f"{root}/var/lib/gitmesh/controller.git"
                lived.house.run("deploy", *rest, "--root", str(root), "--cache", cache)
            case ["sudo", "gitmesh", *rest]:
                lived.house.run(*rest, "--root", str(root))
            case _:
                lived.house.type(line)


def restore(lived: Year) -> None:
    for number, each in enumerate(backed_up_paths(lived)):
        shutil.rmtree(each)
        subprocess.run(["cp", "-a", lived.world.folder / f"backup-{number}", each], check=True)
    git(lived.world.mesh, "branch", "--set-upstream-to", "origin/main")
    run_recipe(lived, recipes()["Resume deployments"][0])


def change(lived: Year, *lines: str) -> None:
    for line in lines:
        lived.house.run(*line.split())
    lived.house.merge(lines[0])


def status(lived: Year) -> str:
    return lived.house.run("status", expect=(0, 1))


def recover_newer_secrets(lived: Year) -> None:
    (block,) = recipes()[SECTION]
    run_recipe(lived, block)
    pull_rounds(lived, 1)
    lived.house.settle()
    assert "all services are healthy" in status(lived), status(lived)


def secrets(lived: Year, node: str) -> dict[Path, bytes]:
    found = (lived.world.root(node) / "run/gitmesh/secrets").rglob("*")
    return {each: each.read_bytes() for each in found if each.is_file()}


def test_vault_recovers_a_key_from_its_node(lived: Year) -> None:
    back_up(lived)
    change(lived, "assign notes sparta --pin database=postgres@sparta", "rotate notes@athens.database")
    notes(lived, "sparta").keep("x")
    had = secrets(lived, "sparta")
    restore(lived)
    pull_rounds(lived, 3)
    shutil.rmtree(lived.world.root("sparta") / "run")
    lived.house.live(1)
    pull_rounds(lived, 1)
    assert notes(lived, "sparta").kept() == {"x"} and notes(lived, "athens").kept()
    assert secrets(lived, "sparta") == had
    assert "try: gitmesh vault recover" in status(lived) and "recover-vault recover-newer-secrets" in status(
        lived
    )
    recover_newer_secrets(lived)
    assert notes(lived, "sparta").kept() == {"x"} and notes(lived, "athens").kept()
    # The vault can now deliver the key to a node that lost its state.
    for each in ("run", "var/lib/gitmesh/accepted"):
        shutil.rmtree(lived.world.root("sparta") / each)
    pull_rounds(lived, 1)
    assert notes(lived, "sparta").kept() == {"x"}


def test_immediate_recovery_with_a_server_newer_than_the_backup(lived: Year) -> None:
    back_up(lived)
    change(lived, "assign postgres athens", "rotate postgres@sparta.superuser")
    change(lived, "assign notes sparta --pin database=postgres@athens", "rotate notes@athens.database")
    change(lived, "rotate notes@athens.database")
    notes(lived, "sparta").keep("x")
    restore(lived)
    recover_newer_secrets(lived)
    change(lived, "rotate notes@sparta.database", "rotate notes@athens.database")
    assert notes(lived, "sparta").kept() == {"x"} and notes(lived, "athens").kept()
    assert "all services are healthy" in status(lived)


def test_plan_never_shows_an_empty_vault_store(lived: Year) -> None:
    lived.house.run("assign", "gitmesh-vault", "delphi", "--fresh", "store")
    assert "begin-empty" not in lived.house.run("plan", "--verbose")


def test_store_moves_without_the_recovery_key(lived: Year) -> None:
    lived.house.run("place", "gitmesh-vault@delphi", "store", "/srv/vault")
    lived.house.publish("it has a disk of its own")
    lived.house.settle()
    assert "mv -T" in status(lived) and "vault recover" not in status(lived), status(lived)
    lived.house.see_through()
    change(lived, "rotate notes@athens.database")
    lived.holds()
    assert "all services are healthy" in status(lived), status(lived)


# --- Outdated record ---

PIN, MOVE = "pin notes@athens database postgres@delphi", "move notes@athens delphi"
RESTORED = "sudo gitmesh deploy --restored"


def change_one_by_one(lived: Year, *lines: str) -> None:
    for line in lines:
        change(lived, line)
        if line.startswith(("move", "pin")):
            lived.house.live(1)


def lose_host(lived: Year) -> None:
    """Restore the git host from the backup, and delete the controller's state."""
    shutil.rmtree(lived.world.bare)
    subprocess.run(["cp", "-a", lived.world.folder / "backup-0", lived.world.bare], check=True)
    for each in (lived.world.root("delphi") / "var/lib/gitmesh").glob("controller.*"):
        shutil.rmtree(each) if each.is_dir() else each.unlink()


def push(lived: Year) -> None:
    git(lived.world.mesh, "push", "-q", "origin", "main")


def record(lived: Year) -> Record:
    return from_json(json.loads(lived.world.deployed()["record.json"]))


def assert_keeps_running(lived: Year, node: str, words: set[str]) -> None:
    """Assert that notes keeps its data and stays healthy over several pulls."""
    for _ in range(3):
        pull_rounds(lived, 1)
        assert notes(lived, node).kept() == words
    assert "all services are healthy" in status(lived), status(lived)


HISTORIES = {
    "a-move-that-moved-names-no-more": ("delphi", PIN, MOVE),
    "a-purge-that-stands": ("delphi", MOVE, "purge o1 --yes", "pin tasks@sparta database postgres@sparta"),
    "a-server-unassigned": (
        "athens", "pin tasks@sparta database postgres@sparta", "purge o1 --yes", "purge o1 --done",
        "remove postgres@delphi",
    ),
    "there-and-back": (
        "athens", PIN, MOVE, "pin notes@delphi database postgres@sparta", "move notes@delphi athens",
    ),
    "begun-anew-after-a-purge": (
        "athens", "remove tasks@sparta", "purge o1 o2 --yes", "purge o1 o2 --done",
        "assign tasks athens --pin database=postgres@sparta",
    ),
    "placed-twice": (
        "athens", "place notes@athens files /srv/one", "place notes@athens files /srv/two",
    ),
}  # fmt: skip


@pytest.mark.parametrize(
    "history", keys_of(HISTORIES, "a-move-that-moved-names-no-more", "begun-anew-after-a-purge")
)
def test_record_is_rebuilt_from_the_history_of_main(lived: Year, history: str) -> None:
    node, *lines = HISTORIES[history]
    back_up(lived)
    change_one_by_one(lived, *lines)
    notes(lived, node).keep("x")
    words, before = notes(lived, node).kept(), record(lived)
    lose_host(lived)
    push(lived)
    if history == "a-move-that-moved-names-no-more":
        lived.house.deploy()  # as the hook does
    run_recipe(lived, RESTORED)
    lived.house.run("audit")
    assert_keeps_running(lived, node, words)
    lived.house.live(1)
    assert_keeps_running(lived, node, words)
    assert {each.where for each in record(lived).orphans.values()} >= {
        each.where for each in before.orphans.values()
    }


def test_restore_publishes_nothing_until_a_purge_is_resolved(lived: Year) -> None:
    back_up(lived)
    change_one_by_one(lived, PIN, MOVE, "purge o2 --yes")
    notes(lived, "delphi").keep("x")
    words = notes(lived, "delphi").kept()
    lose_host(lived)
    push(lived)
    stood = lived.world.deployed()
    with pytest.raises(
        StuckError, match=r"(?s)gitmesh purge o2 --done.*nothing was published.*deploy --restored"
    ):
        run_recipe(lived, RESTORED)
    assert lived.world.deployed() == stood
    lived.house.run("purge", "o2", "--done")
    lived.world.commit_push()
    run_recipe(lived, RESTORED)
    assert_keeps_running(lived, "delphi", words)
    assert set(record(lived).orphans) == {"o1001", "o1002"}


def test_outdated_main_is_rejected_and_a_clone_restores_deploys(lived: Year) -> None:
    back_up(lived)
    change_one_by_one(lived, MOVE)
    words, before = notes(lived, "delphi").kept(), record(lived)
    lose_host(lived)
    for node in lived.house.nodes:
        lived.house.pull(node)
    with pytest.raises(StuckError, match="main comes from a backup"):
        run_recipe(lived, RESTORED)
    (line,) = re.findall(
        "`(git push --atomic .*)`",
        (Path(__file__).parents[2] / "docs/how-to/restore-git-host.md").read_text(),
    )
    run_recipe(lived, f"{line}\n{RESTORED}")
    assert_keeps_running(lived, "delphi", words)
    assert record(lived) == before


def test_older_database_is_not_copied_over_the_one_in_use(lived: Year) -> None:
    back_up(lived)
    base = git(lived.world.mesh, "rev-parse", "HEAD").strip()
    change_one_by_one(lived, PIN, MOVE)
    notes(lived, "delphi").keep("x")
    words = notes(lived, "delphi").kept()
    lose_host(lived)
    git(lived.world.mesh, "reset", "--soft", base)
    lived.world.commit_push("squashed")
    run_recipe(lived, RESTORED)
    pull_rounds(lived, 3)
    output = " ".join(lived.house.states()["notes@delphi"]["why"])
    assert "copy nothing" in output and "copy the data: " not in output, output
    lived.house.see_through()
    assert notes(lived, "delphi").kept() == words


def test_deploy_older_than_node_reports_is_not_renewed(lived: Year) -> None:
    back_up(lived)
    change_one_by_one(lived, MOVE)
    notes(lived, "delphi").keep("x")
    words = notes(lived, "delphi").kept()
    lose_host(lived)
    stood = lived.world.deployed()
    for node in lived.house.nodes:
        lived.house.pull(node)
    with pytest.raises(StuckError, match=r"(?s)accepted deploy.*restore-git-host.*deploy --restored"):
        lived.house.live(1)
    assert lived.world.deployed() == stood
    push(lived)
    run_recipe(lived, RESTORED)
    lived.house.live(1)
    assert_keeps_running(lived, "delphi", words)


@pytest.mark.parametrize("ahead", cases(10**9, soak=[0]))
def test_false_report_blocks_deploys_until_the_node_is_revoked(lived: Year, ahead: int) -> None:
    world, ref = lived.world, "refs/gitmesh/report/athens"
    report = from_payload(
        Report, read_unverified(world.files(ref)["report.json"], DocumentKind.REPORT).payload
    )
    lie = replace(report, deploy_seq=report.deploy_seq + ahead, deploy_sha256="0" * 64)
    world.send(ref, {"report.json": sign_document(lie, [world.installed("athens").sign()])})
    lived.house.deploy()  # with nothing to publish
    world.pass_time(DAY)
    stood = world.deployed()
    with pytest.raises(StuckError) as held:
        lived.house.deploy()
    lived.house.type(re.findall(r"gitmesh node revoke \w+", str(held.value))[0])
    lived.house.publish("it lies")
    lived.house.deploy()
    assert world.deployed() != stood


# --- A new origin that has only main ---


def keep_main_alone(lived: Year, *kept: str) -> None:
    for ref in lived.world.refs():
        if not ref.startswith(("refs/heads/main", *kept)):
            git(lived.world.bare, "update-ref", "-d", ref)
    for each in (lived.world.root("delphi") / "var/lib/gitmesh").glob("controller.*"):
        shutil.rmtree(each) if each.is_dir() else each.unlink()


@pytest.mark.parametrize("kept", cases((), soak=[("refs/gitmesh/fresh",)]), ids=len)
def test_lost_record_is_not_treated_as_empty(lived: Year, kept: tuple[str, ...]) -> None:
    for names, was in (({"key": "our-key"}, {"key": "key"}), ({"key": "our-key"}, {})):
        now = lived.definition(0)
        AppModule(now.module, names={**now.names, **names}, was=was).write(lived.world)
        lived.house.merge("its key is called otherwise")
    keep_main_alone(lived, *kept)
    with pytest.raises(StuckError, match="deploy --restored"):
        lived.house.deploy()
    run_recipe(lived, RESTORED)
    lived.house.run("audit")
    assert_keeps_running(lived, "athens", {"1"})


def test_restore_repairs_an_accidental_first_deploy(lived: Year) -> None:
    change(lived, "remove tasks@sparta")
    before = record(lived)
    keep_main_alone(lived)
    lived.house.deploy()  # as the hook does, before any node has reported
    pull_rounds(lived, 1)
    with pytest.raises(StuckError) as held:
        run_recipe(lived, RESTORED)
    lived.house.type(re.findall("try: (.*)", str(held.value))[0])
    run_recipe(lived, RESTORED)
    lived.house.run("audit")
    assert_keeps_running(lived, "athens", {"1"})
    assert list(record(lived).orphans.values()) == list(before.orphans.values())


def declare_first_deploy(lived: Year) -> None:
    with pytest.raises(StuckError) as held:
        run_recipe(lived, RESTORED)
    (line,) = re.findall(r"git commit --allow-empty -m 'First deployed: \w+' && git push", str(held.value))
    lived.house.type(f"{line} origin main")
    run_recipe(lived, RESTORED)
    lived.house.run("audit")


def test_drafts_that_were_never_deployed_can_be_left_out(lived: Year) -> None:
    world = lived.world
    ran = git(world.mesh, "rev-parse", "HEAD^{tree}")
    git(world.mesh, "update-ref", "-d", "HEAD")
    git(world.bare, "update-ref", "-d", "refs/heads/main")
    git(world.mesh, "mv", "assignments/athens/notes.yaml", "assignments/delphi")
    for _ in range(3):
        world.commit_push("a draft")
    git(world.mesh, "read-tree", "-u", "--reset", ran)
    world.commit_push("what was deployed")
    keep_main_alone(lived)
    declare_first_deploy(lived)
    assert_keeps_running(lived, "athens", {"1"})


def test_restore_repairs_renewals_of_an_accidental_first_deploy(lived: Year) -> None:
    change(lived, "remove tasks@sparta")
    lived.house.live(1)
    before = record(lived)
    keep_main_alone(lived)
    for _ in range(2):
        lived.house.deploy()  # as the timer does, while no node knows the new host
        lived.world.pass_time(DAY)
    pull_rounds(lived, 1)
    declare_first_deploy(lived)
    assert_keeps_running(lived, "athens", {"1"})
    assert list(record(lived).orphans.values()) == list(before.orphans.values())


def test_renames_of_unassigned_services_block_a_first_deploy(lived: Year) -> None:
    names = {**lived.definition(1).names, "key": "our-key"}
    for was in ({"key": "key"}, {}):
        AppModule("tasks", names=names, was=was).write(lived.world)
        lived.world.commit_push()
    lived.house.run("remove", "tasks@sparta")
    lived.world.commit_push()
    keep_main_alone(lived)
    with pytest.raises(StuckError, match="tasks_sparta ran before"):
        lived.house.deploy()


def test_fresh_key_reverted_before_deploy_replaces_nothing(lived: Year) -> None:
    back_up(lived)
    lived.house.run("assign", "notes", "athens", "--fresh", "key")
    git(lived.world.mesh, "commit", "-qam", "a mistake")
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    lived.house.merge("later")
    lose_host(lived)
    push(lived)
    run_recipe(lived, RESTORED)
    assert_keeps_running(lived, "athens", {"1"})


def test_outdated_vault_keeps_the_key_of_a_moving_service(lived: Year) -> None:
    house, root, saved = lived.house, lived.world.root("delphi"), lived.world.folder / "snapshot"
    store = lived.world.store()
    shutil.copytree(store, saved)
    change(lived, "assign notes sparta --pin database=postgres@sparta")
    notes(lived, "sparta").keep("x")
    shutil.rmtree(store)
    saved.rename(store)
    house.settle()
    before = status(lived)
    house.run("move", "notes@sparta", "delphi")
    house.publish("it moves")
    house.settle()
    house.run("vault", "recover", "--key", str(root / "etc/gitmesh/recovery.age"), "--root", str(root))
    house.settle()
    house.see_through()
    assert notes(lived, "delphi").kept() == {"x"}
    assert "something is wrong with delphi" in before and "gitmesh vault recover" in before
    assert "all services are healthy" in status(lived)


def test_database_newer_than_the_backup_is_not_recreated(lived: Year) -> None:
    change(lived, "assign postgres delphi")
    back_up(lived)
    cluster, saved = lived.house.cluster("postgres@delphi"), lived.world.folder / "cluster"
    with lived.house.stopped("postgres@delphi"):
        subprocess.run(["cp", "-a", cluster, saved], check=True)
    change(lived, "assign notes sparta --pin database=postgres@delphi")
    notes(lived, "sparta").keep("x")
    with lived.house.stopped("postgres@delphi"):
        shutil.rmtree(cluster)
        subprocess.run(["cp", "-a", saved, cluster], check=True)
    restore(lived)
    run_recipe(lived, *recipes()[SECTION])
    pull_rounds(lived, 5)
    assert "has lost the database notes_sparta" in status(lived)
    change(lived, "assign notes sparta --fresh database")
    assert "all services are healthy" in status(lived)


def test_key_lost_with_the_vault_node_requires_fresh(lived: Year) -> None:
    back_up(lived)
    change(lived, "assign notes delphi --pin database=postgres@sparta")
    notes(lived, "delphi").keep("x")
    for each in ("run", "var/lib/mesh/notes"):
        shutil.rmtree(lived.world.root("delphi") / each)
    restore(lived)
    run_recipe(lived, *recipes()[SECTION])
    pull_rounds(lived, 3)
    output = status(lived)
    assert "generated a new value after a restore" in output
    assert not (lived.world.root("delphi") / "run/gitmesh/secrets/notes@delphi").exists()
    lived.house.run("assign", "notes", "delphi", "--fresh", "key")
    lived.house.publish("its key is lost")
    lived.house.deploy()
    pull_rounds(lived, 3)
    assert "`files` of notes_delphi is expected" in status(lived)
    change(lived, "assign notes delphi --fresh files")
    assert "all services are healthy" in status(lived), status(lived)
