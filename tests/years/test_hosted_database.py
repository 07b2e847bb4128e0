"""A database on a hosted server keeps every row, whatever happens to the node that administers it."""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from urllib.parse import urlsplit

import pytest

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.hosted import NOT_BACKED_UP
from gitmesh.repo.yaml.edit import drop
from tests.host.hosted_postgres import DATABASE, LOGIN, PASSWORD, HostedPostgres, hosted_postgres, issue
from tests.host.servers import ADDRESS
from tests.years.backed_up_mesh import BackedUpMesh
from tests.years.operated_mesh import VAULT
from tests.years.simulated_containers import Addresses, Application
from tests.years.year import restore_snapshot

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G21")]
PROVIDER = "postgres-external"
PREFIX = "team_"
"""The start of each database's name, so that no operation can rely on the consumer's identity instead."""
MODULE = f"""\
module: shop
requires:
  database: {{module: postgres-database}}
  files: {{host: directory, owner: '0:0', mode: '0750'}}
containers:
  app:
    image: docker.io/library/app:1.1@sha256:{"0" * 64}
    env:
      URL_FILE: {{file: '${{database:url}}'}}
    mounts: {{/app: files}}
"""


@dataclass
class Site:
    """The mesh, with `shop` and the removed `gone` on the hosted server."""

    house: BackedUpMesh
    hosted: HostedPostgres
    rows: int = 0

    def id_of(self, name: str) -> str:
        (file,) = self.house.world.mesh.glob(f"assignments/*/{name}.yaml")
        return f"{name}@{file.parent.name}"

    def psql(self, statement: str, name: str = "shop") -> str:
        """Run libpq with only what the service's container has: its URL, variables and files."""
        id_ = self.id_of(name)
        app = Application(self.house.world.root(id_.partition("@")[2]), id_, "app")
        url = app.secrets()["URL_FILE"].text()
        environment = dict(os.environ)
        if outside := app._said()["files"].get(app._environment().get("PGSSLROOTCERT")):
            environment["PGSSLROOTCERT"] = f"{app.root}/{outside.lstrip('/')}"
        password = urlsplit(url).password
        command = ["psql", "-XAtqW", "-c", statement, url.replace(f":{password}", "")]
        done = subprocess.run(
            command, input=password, capture_output=True, text=True, start_new_session=True, env=environment
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def write(self) -> None:
        """Add a row that no backup has, and check that all earlier ones exist."""
        self.rows += 1
        assert self.psql("INSERT INTO orders VALUES (1); SELECT count(*) FROM orders") == str(self.rows)

    def edit(self, *arguments: str) -> None:
        self.house.run(*arguments)
        self.house.merge(" ".join(arguments))

    def check(self) -> None:
        """Check the rows and the orphans, and that the provider can still rotate the login."""
        self.house.settle()
        self.write()
        assert {each["state"] for each in self.house.states().values()} == {"applied"}
        record = open_mesh(self.house.world.mesh).record
        hosted = [each for each in record.orphans.values() if each.where.startswith(PROVIDER)]
        assert [(each.as_, each.where) for each in hosted] == [("gone_athens", self.id_of(PROVIDER))]
        assert not record.of(self.id_of("shop")).begun
        login = self.psql("SELECT session_user")
        self.edit("rotate", f"{self.id_of('shop')}.database")
        assert self.psql("SELECT session_user") != login
        self.write()


@pytest.fixture
def start(snapshot_of):
    def start(node: str, shop_node: str = "athens") -> Site:
        begun = snapshot_of(manual_moves=False)
        world = restore_snapshot(begun, stack)
        hosted, addresses = stack.enter_context(hosted_postgres()), stack.enter_context(Addresses().played())
        addresses.servers[ADDRESS, hosted.server.port] = hosted.server
        house = BackedUpMesh(world, addresses, begun.folder.with_name("model"))
        house.begin(stack)
        (password := world.folder / "password").write_text(PASSWORD)
        values = {"host": ADDRESS, "port": hosted.server.port, "login": LOGIN, "database": DATABASE}
        options = [f"--set={key}={value}" for key, value in {**values, "authority": hosted.authority}.items()]
        quiet = ("--yes", "--no-password")
        house.run("add", PROVIDER, f"--node={node}", *options, f"--secret=password={password}", *quiet)
        password.unlink()
        served = ["provides", "postgres-database", "serves", "database"]
        world.edit(f"modules/{PROVIDER}/module.yaml", served, PREFIX + "${consumer:as}")
        pin = f"pins: {{database: {PROVIDER}@{node}}}\n"
        world.write("modules/shop/module.yaml", MODULE)
        world.write(f"assignments/{shop_node}/shop.yaml", pin)
        world.write("assignments/athens/gone.yaml", f"module: shop\n{pin}")
        house.merge("Add the shops")
        site = Site(house, hosted)
        site.psql("CREATE TABLE orders (n int)")
        site.edit("remove", "gone", "--yes")
        house.back_up(site.id_of("shop"))
        house.settle()
        site.write()
        return site

    with ExitStack() as stack:
        yield start


def test_move_and_daily_work(start, capfd):
    site = start("sparta")
    house = site.house
    assert f"shop@athens.database ({NOT_BACKED_UP})" in " ".join(house.run("status").split())
    site.edit("move", PROVIDER, VAULT)
    site.check()

    house.run("exec", "shop", "--db", f"--root={house.world.root(VAULT)}", "--", "-Atc", "TABLE orders")
    assert capfd.readouterr().out.split() == ["1"] * site.rows

    record = open_mesh(house.world.mesh).record
    site.edit("purge", next(id_ for id_, each in record.orphans.items() if each.kind == "resource"), "--yes")
    with site.hosted.staff() as session:
        databases = session.run("SELECT datname FROM pg_database WHERE datname ~ 'shop|gone'")
        assert databases == [[f"{PREFIX}shop_athens"]]
        session.run(f"ALTER DATABASE {PREFIX}shop_athens RENAME TO elsewhere")
    site.edit("move", PROVIDER, "sparta")
    with site.hosted.staff() as session:
        assert not session.run("SELECT 1 FROM pg_database WHERE datname ~ 'shop|gone'"), (
            "it was created empty"
        )


def test_wrong_settings_leave_the_service_alone(start):
    site = start("sparta")
    house, port = site.house, site.hosted.server.port

    def deploy(*arguments):
        house.run("set", *arguments)
        house.publish("Change a setting")
        house.deploy()
        return {node: house.world.pull(node) for node in ("athens", "sparta")}

    for wrong, right in (("port=1", f"port={port}"), ("tls=disable", "tls=verify-full")):
        pulls = deploy(PROVIDER, wrong)
        site.write()
        assert [each.subject for each in pulls["athens"].failed] == ["shop@athens"]
        assert [each.on for each in pulls["athens"].conditions] == [f"{PROVIDER}@sparta"]
        assert "shop@athens" in pulls["athens"].serving
        assert wrong != "port=1" or any("firewall" in each.message for each in pulls["sparta"].conditions)
        house.run("set", PROVIDER, right)
    deploy(PROVIDER, f"authority={issue(ADDRESS)[0]}")
    site.write()

    house.run("set", PROVIDER, f"authority={site.hosted.authority}")
    server = house.addresses.servers.pop((ADDRESS, port))  # an outage holds back no other change
    assert not deploy("shop", "env.RELEASE=2")["athens"].failed
    assert Application(house.world.root("athens"), "shop@athens", "app")._environment()["RELEASE"] == "2"
    house.addresses.servers[ADDRESS, port] = server
    assert not deploy(PROVIDER, "tls=require")["athens"].failed
    site.write()


@pytest.mark.soak
def test_wrong_settings_with_a_new_password_are_one_problem(start):
    site = start("sparta")
    house, login = site.house, site.psql("SELECT session_user")
    house.run("rotate", "shop@athens.database")
    house.publish("Rotate the password")
    house.deploy()
    for node in (VAULT, "sparta", VAULT):  # the server has the new login before the service learns of it
        house.world.pull(node)
    house.run("set", PROVIDER, "tls=disable")
    house.publish("Change a setting")
    house.deploy()
    house.world.pull(VAULT)
    assert [each.reason for each in house.world.pull("athens").conditions] == [Reason.VALUE_WITHHELD]
    assert site.psql("SELECT session_user") != login
    site.edit("set", PROVIDER, "tls=verify-full")
    site.check()


@pytest.mark.soak
def test_wrong_settings_release_no_replica(start):
    site = start("sparta")
    house, port = site.house, site.hosted.server.port
    stateless = MODULE.replace("module: shop", "module: web").replace("    mounts: {/app: files}\n", "")
    lines = [each for each in stateless.splitlines(keepends=True) if "directory" not in each]
    house.world.write("modules/web/module.yaml", "".join(lines))
    house.world.write(
        "assignments/athens/web.yaml", f"replicas: [sparta]\npins: {{database: {PROVIDER}@sparta}}\n"
    )
    house.merge("Add a replicated service")

    def ports():
        copies = (Application(house.world.root(node), f"web@{node}", "app") for node in ("athens", "sparta"))
        return [urlsplit(each.secrets()["URL_FILE"].text()).port for each in copies]

    def roll_out():
        for _ in range(3):
            house.world.pass_time(60)
            house.deploy()
            for node in ("athens", "sparta"):
                house.world.pull(node)

    roll_out()
    house.run("set", PROVIDER, "port=1")
    house.publish("Change the port")
    roll_out()
    assert ports() == [port, port]
    house.addresses.servers[ADDRESS, 1] = site.hosted.server  # the provider's firewall now admits the nodes
    roll_out()
    assert ports() == [1, 1]


@pytest.mark.soak
def test_node_remove(start):
    site = start("athens")
    site.house.run("node", "remove", "athens", "--to=sparta", "--yes")
    site.check()


@pytest.mark.soak
def test_lost_node(start):
    site = start("sparta")
    house = site.house
    house.lose("sparta")
    site.edit("set", "shop", "env.RELEASE=2")
    assert house.states()["shop@athens"]["state"] == "applied"
    site.write()
    command = ("node", "remove", "sparta", "--to=athens", "--lost", "--yes")
    plan = json.loads(house.run(*command, "--dry-run", "--format=json"))["plan"]
    assert "shop" not in json.dumps([plan["losses"], plan["left_behind"]])
    house.after_pull = site.write
    house.run(*command)
    site.check()

    world = house.world  # the old machine boots again, and can no longer fetch
    house.cut_off[0].rename(world.root("sparta"))
    hidden = world.bare.rename(world.bare.with_name("hidden"))
    refused = [each.subject for each in world.pull("sparta").failed]
    hidden.rename(world.bare)
    site.write()
    assert f"{PROVIDER}@sparta" in refused


@pytest.mark.soak
def test_new_password_and_host_with_backups_off(start):
    site = start("sparta")
    house, server = site.house, site.hosted.server
    (file := house.world.folder / "password").write_text(password := f"{PASSWORD}-2")
    login = site.psql("SELECT session_user")
    with site.hosted.staff() as session:  # as on a restored server, the service's password is an older one
        session.run(f"ALTER ROLE {LOGIN} PASSWORD '{password}'")
        session.run(f"ALTER ROLE {login} PASSWORD 'older'")
    house.addresses.servers["127.0.0.7", server.port] = house.addresses.servers.pop((ADDRESS, server.port))
    house.run("hand", f"{PROVIDER}.password", f"--file={file}")
    file.unlink()
    settings = house.world.mesh / "mesh.yaml"
    settings.write_bytes(drop(settings.read_bytes(), ["backup"]))
    site.edit("set", PROVIDER, "host=127.0.0.7", "tls=require")
    site.check()
    assert f"shop@athens.database ({NOT_BACKED_UP})" in " ".join(house.run("status", expect=(0, 1)).split())


@pytest.mark.soak
def test_recover_restores_only_the_files(start):
    site, announced = start(VAULT, shop_node=VAULT), []
    site.house.lose(VAULT, is_off=True)
    site.house.recover(lambda _, plan: announced.extend(plan.services))
    assert [(each.parts, each.fresh) for each in announced if "shop" in each.id] == [(("files",), ())]
    site.check()


@pytest.mark.soak
def test_preview_has_its_own_database_until_it_is_closed(start):
    site = start("sparta")
    site.edit("assign", PROVIDER, "sparta", "--shared")
    place = ("--instance=stage", "--node=athens", f"--pin=database={PROVIDER}@sparta")
    site.house.run("add", "shop", *place, "--environment=staging", "--yes", "--no-password")
    site.edit("preview", "stage", "1", "2")
    name = site.psql("CREATE TABLE orders (n int); SELECT current_database()", "stage-pr-1")
    assert name.startswith(PREFIX)
    site.edit("preview", "stage", "1", "--close")
    site.house.settle()
    with site.hosted.staff() as session:
        role = name.removeprefix(PREFIX)
        assert not session.run("SELECT 1 FROM pg_roles WHERE starts_with(rolname, :role)", role=role)
        assert not session.run("SELECT 1 FROM pg_database WHERE datname = :name", name=name)
    site.write()


@pytest.mark.soak
def test_database_is_copied_manually_between_the_mesh_and_the_server(start):
    site = start("sparta")
    house = site.house
    house.world.write("assignments/athens/local.yaml", "module: shop\npins: {database: postgres@sparta}\n")
    house.merge("Add a shop with a database in the mesh")
    inside = house.servers["postgres@sparta"]
    environment = {"PGHOST": inside.address, "PGPORT": str(inside.port), "PGUSER": "postgres"}
    environment["PGPASSFILE"] = str(passwords := house.world.folder / "passwords")
    passwords.touch(0o600)
    passwords.write_text(f"*:*:*:*:{inside._password_file.read_text()}")

    def run_as_superuser(program, *arguments):
        command = [find_postgres() / program, *arguments, "local_athens"]
        subprocess.run(command, env=environment, check=True)

    run_as_superuser("psql", "-qc", "CREATE EXTENSION citext; SELECT '7'::citext INTO loaded")

    house.run("pin", "shop@athens", "database", "postgres@sparta")
    site.edit("pin", "local@athens", "database", f"{PROVIDER}@sparta")
    assert not open_mesh(house.world.mesh).record.transfers
    assert "applied" not in {house.states()[f"{name}@athens"]["state"] for name in ("shop", "local")}

    dump = house.world.folder / "local.sql"
    run_as_superuser("pg_dump", "--no-owner", "--no-acl", "--no-comments", f"--file={dump}")
    passwords.unlink()
    house.run("exec", "local", "--db", f"--root={house.world.root('sparta')}", "--", f"--file={dump}")
    house.run("assign", "shop@athens", "--moved=database")
    site.edit("assign", "local@athens", "--moved=database")
    for id_ in ("shop@athens", "local@athens"):
        (stamp,) = GUARDED.finditer(" ".join(house.states()[id_]["why"]))
        house.type(stamp[0])
    house.settle()
    assert not {id_: each["why"] for id_, each in house.states().items() if each["state"] != "applied"}
    assert site.psql("TABLE loaded", "local") == "7"
