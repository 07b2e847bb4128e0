"""Moves, restores and lost nodes of a replicated service, on folder nodes with PostgreSQL and restic."""

import json
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from gitmesh.app.remove_node.lost_preview import released_transfers
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.replicas import copy_ids
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.node.data_lock import is_fenced
from tests.years.operated_mesh import VAULT
from tests.years.operations import Operations, _document
from tests.years.simulated_containers import Application

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("B26")]
SERVER, OTHER_SERVER = "postgres@sparta", f"postgres@{VAULT}"


class Shop:
    """An application with a database and a key: `notes` without its directory."""

    def __init__(self, run):
        self.house, self.world = run.house, run.world
        run.services.clear()
        module = (self.world.mesh / "modules/notes/module.yaml").read_text().replace("notes", "shop")
        lines = (each for each in module.splitlines(True) if "files" not in each and "mounts" not in each)
        self.world.write("modules/shop/module.yaml", "".join(lines))

    def start(self, lead, *replicas):
        settings = {"as": "shop", "pins": {"database": SERVER}, "replicas": list(replicas)}
        self.world.write(
            f"assignments/{lead}/shop.yaml", "".join(f"{k}: {json.dumps(v)}\n" for k, v in settings.items())
        )
        self.merge()
        self.copy(lead).create_table()
        self.write(lead, "first")

    def merge(self):
        self.house.merge("Change the shop")
        self.settle()

    def settle(self):
        for _ in range(3):  # replicas and new leads wait for a deployment that follows a report
            self.house.settle()

    def copy(self, node):
        return Application(self.world.root(node), f"shop@{node}", "app", "APP__DB__", "APP__KEY__FILE")

    def write(self, node, word):
        with self.copy(node).session() as session:
            session.run("INSERT INTO kept VALUES (:word)", word=word)

    def rows(self, node):
        with self.copy(node).session() as session:
            return {row[0] for row in session.run("SELECT what FROM kept")}

    @property
    def lead(self):
        return open_mesh(self.world.mesh).assignments_of("shop")[0]

    @property
    def record(self):
        return open_mesh(self.world.mesh).fetched().record

    def running(self):
        """Return the nodes that pull and have a copy that no transfer has stopped."""
        roots = {node: self.world.root(node) for node in self.house.nodes}
        installed = (
            node for node, at in roots.items() if any(at.glob("var/lib/gitmesh/files/shop@*/app.json"))
        )
        return {node for node in installed if not is_fenced(roots[node], "shop")}

    def check(self, lead, *replicas, rows=frozenset({"first"})):
        """Assert that exactly these copies run, with one database and one key."""
        assert (self.lead.node, self.lead.replicas) == (lead, tuple(sorted(replicas)))
        assert self.running() == {lead, *replicas}
        assert all(self.rows(node) == rows for node in self.running())
        assert len({self.copy(node).secrets()["APP__KEY__FILE"].reveal() for node in self.running()}) == 1
        assert not self.record.transfers and not self.record.of(self.lead.id).former_replicas

    def remove(self, node, to, *options):
        self.house.run("node", "remove", node, f"--to={to}", "--yes", *options)
        self.settle()


@pytest.fixture
def shop(snapshot_of):
    with ExitStack() as stack:
        yield Shop(Operations(snapshot_of(manual_moves=False), 0, stack))


@pytest.mark.soak
def test_move_swaps_the_lead_and_awaits_the_end_of_its_jobs(shop):
    house = shop.house
    shop.start("athens", "sparta", VAULT)
    house.nodes.remove("athens")
    house.run("move", "shop", "sparta")
    shop.merge()
    assert shop.record.of("shop@sparta").former_leads == ("shop@athens",)
    house.nodes.append("athens")
    shop.settle()
    shop.check("sparta", "athens", VAULT)
    assert not shop.record.orphans and not shop.record.of("shop@sparta").ran_as

    spare = house.add_node()
    house.run("move", "shop", spare)
    shop.merge()
    shop.check(spare, "athens", VAULT)
    assert not shop.record.of(shop.lead.id).former_leads


@pytest.mark.soak
def test_node_remove_replaces_or_drops_replicas_and_leads(shop):
    a, b, c, d, e = (shop.house.add_node() for _ in range(5))
    shop.start(a, b, c)
    shop.house.run("node", "remove", b, "--yes", expect=(2,))
    for old, new, copies in [(b, d, (a, c, d)), (a, e, (e, c, d)), (e, c, (c, d)), (d, c, (c,))]:
        shop.remove(old, new)
        assert old not in shop.house.nodes, "it was not uninstalled"
        shop.check(*copies)


@pytest.mark.soak
def test_lost_replicas_and_leads_lose_their_login_and_no_data(shop):
    house = shop.house
    a, b, c, d = (house.add_node() for _ in range(4))
    shop.start(a, b, c)
    shop.write(b, "unsaved")

    def check_old_login_ends_first():
        assert shop.rows(c), "a survivor is never locked out"
        if shop.lead.id != old_lead:
            with pytest.raises(RejectedError):
                shop.copy(c).session(login, password)

    house.after_pull = check_old_login_ends_first
    for old, new, copies in [(b, d, (a, c, d)), (a, "athens", ("athens", c, d)), (d, c, ("athens", c))]:
        old_lead, login = shop.lead.id, shop.copy(old).login()
        password = shop.copy(old).secrets()["APP__DB__PASSWD__FILE"]
        house.lose(old)
        shop.remove(old, new, "--lost")
        shop.check(*copies, rows={"first", "unsaved"})
        with pytest.raises(RejectedError):
            shop.copy(c).session(login, password)
    assert "shop" not in shop.record.restored


@pytest.mark.soak
def test_replica_takes_over_from_a_lead_that_is_lost_with_its_database(shop):
    shop.start("sparta", "athens", VAULT)
    shop.house.back_up("shop@sparta")
    shop.settle()
    shop.write("athens", "unsaved")
    shop.house.lose("sparta")
    shop.remove("sparta", "athens", "--lost")
    shop.check("athens", VAULT)


@pytest.mark.parametrize("role", ["lead", pytest.param("replica", marks=pytest.mark.soak)])
def test_recover_leaves_a_surviving_database_alone(shop, role):
    """The vault's node has one copy, and a second lost node has the other role."""
    house = shop.house
    lost = house.add_node()
    shop.start(*((lost, VAULT) if role == "lead" else (VAULT, lost)), "athens")
    shop.write("athens", "unsaved")
    old_login = shop.copy(lost).login(), shop.copy(lost).secrets()["APP__DB__PASSWD__FILE"]
    for node in (VAULT, lost):
        house.lose(node, is_off=True)
    planned = []
    house.after_pull = lambda: shop.rows("athens")  # the survivor is never locked out
    house.recover(lambda _, plan: planned.extend(plan.services), lost)
    shop.settle()
    (moved,) = (each for each in planned if each.id.startswith("shop@"))
    assert (moved.id, moved.is_redundant, moved.point) == (f"shop@{lost}", True, None)
    house.run("node", "revoke", lost, "--lost")
    shop.merge()
    shop.check(VAULT, "athens", rows={"first", "unsaved"})
    with pytest.raises(RejectedError):
        shop.copy("athens").session(*old_login)


@pytest.mark.soak
def test_restore_and_database_move_wait_for_every_replica(shop):
    house = shop.house
    replica = house.add_node()
    shop.start("athens", replica)
    house.back_up("shop@athens")
    shop.settle()
    shop.write(replica, "unsaved")

    def finish_once_the_replica_returns():
        assert shop.running() == {"athens"} and shop.record.transfers
        assert list(released_transfers(shop.record, replica))
        assert not list(released_transfers(shop.record, "athens"))
        assert any(replica in why for why in house.states()["shop@athens"]["why"])
        house.nodes.append(replica)
        house.after_pull = write_from_every_copy
        shop.settle()
        house.after_pull = lambda: None

    def write_from_every_copy():
        seen.append(shop.running())
        for node in shop.running():
            word = f"{node} {shop.world.now} {len(seen)}"
            shop.write(node, word)
            written.add(word)

    seen, written = [], set()
    house.nodes.remove(replica)
    house.run("restore", "shop", "--at=latest", "--yes", "--wait=0")
    house.settle()
    assert shop.rows("athens") == {"first", "unsaved"}
    finish_once_the_replica_returns()
    restored = shop.rows("athens")
    assert set() in seen and "unsaved" not in restored

    seen, written = [], set()
    house.nodes.remove(replica)
    house.run("pin", "shop", "database", OTHER_SERVER)
    house.merge("Move the database")
    finish_once_the_replica_returns()
    assert set() in seen and shop.record.of("shop@athens").providers["database"] == OTHER_SERVER
    shop.check("athens", replica, rows=restored | written)


@pytest.mark.soak
def test_manual_move_and_dump_wait_for_every_replica(shop, monkeypatch, tmp_path):
    house = shop.house
    replica = house.add_node()
    shop.start("athens", replica)
    (dump := tmp_path / "shop.sql").write_text("--\n")
    monkeypatch.setattr("gitmesh.cli.commands.restore.run_remote", load := Mock(return_value=0))

    def awaited_copies(*options):
        refusal = _document(house.run("restore", "shop", str(dump), *options, "--format=json", expect=(3,)))
        return {node_of(id_) for id_ in copy_ids(shop.lead) if id_ in json.dumps(refusal)}

    login = "--on=admin@sparta"
    assert awaited_copies(login) == awaited_copies() == {"athens", replica}
    house.run("restore", "other", str(dump), login)
    load.reset_mock()
    house.nodes.remove(replica)
    house.run("stop", "shop")
    house.merge("Stop the shop")
    assert awaited_copies(login) == awaited_copies() == {replica} and not load.called
    house.nodes.append(replica)
    house.settle()
    house.run("restore", "shop", str(dump), login)
    house.run("restore", "shop", str(dump))
    assert load.call_args.args[0].host == node_of(SERVER)
    house.run("resume", "shop")
    shop.merge()

    monkeypatch.setattr("gitmesh.core.resolve.transfers._can_move_automatically", lambda *_: False)
    house.nodes.remove(replica)
    house.run("pin", "shop", "database", OTHER_SERVER)
    house.merge("Move the database")
    assert [*map(node_of, shop.record.of("shop@athens").ran_as)] == [replica]
    assert not any(map(house.do, house.states()["shop@athens"]["why"])), "status offers the copy too early"

    house.nodes.append(replica)
    shop.settle()
    assert not shop.running()
    house.see_through()
    shop.settle()
    shop.check("athens", replica)
