"""The life cycle of a mesh on booted machines, with real timers and podman.

The first machine serves git over SSH from a separate network namespace, so cutting one link disconnects every
node from git.

The tests share state and run in order. A Gitea stand-in (`software.py`) stores each visit in a database on
another machine, and no visit may be lost.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.lab import ORIGIN, lab
from tests.lab.manual_mesh import GITEA, POSTGRES, Site
from tests.lab.mesh import FIRST_NODE, LabMesh, manual_setup_commands
from tests.lab.registry import Registry
from tests.lab.software import images

pytestmark = [pytest.mark.soak, pytest.mark.real]
NODES = {"athens": 11, "sparta": 12, FIRST_NODE: 13}


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    folder = tmp_path_factory.mktemp("lab")
    with lab(folder / "machines", NODES, public=FIRST_NODE, quadlet=["sparta"], origin=FIRST_NODE) as booted:
        house = LabMesh(booted)
        house.prepare()
        yield house


@pytest.fixture(scope="module")
def site(house: LabMesh) -> Site:
    return Site(house)


@pytest.mark.rule("C6", "E1")
def test_manual_setup_serves_a_site_with_a_remote_database(house: LabMesh, site: Site) -> None:
    """Runs docs/how-to/manual-setup.md, with the lab's registry and local certificates."""
    lines = manual_setup_commands()
    assert len(lines) <= 10
    registry = Registry(house.lab)
    with ThreadPoolExecutor() as pool:
        published = pool.submit(registry.publish_all, images())
        house.sh("\n".join(lines[:-1]), folder="~")
        for name, reference in published.result().items():
            house.use_image(name, reference)
    house.fit_caddy()
    house.sh(lines[-1])
    site.comes_back("first")
    # Machines without Quadlet use plain service units instead.
    assert (house.lab["sparta"].files / f"etc/containers/systemd/{POSTGRES}.container").exists()


@pytest.mark.rule("E2")
def test_services_start_after_an_offline_boot(house: LabMesh, site: Site) -> None:
    """Secrets exist only in memory, so they must be restored from the last accepted deploy."""
    lab = house.lab
    lab.network.cut("sparta")
    lab["sparta"].cut_power()
    lab["sparta"].boot()
    house.until("postgres runs", lambda: house.runs("sparta", POSTGRES))
    lab.network.restore("sparta")
    lab[FIRST_NODE].reboot()
    site.comes_back("after-boots")


@pytest.mark.rule("E3")
def test_a_killed_and_a_removed_container_come_back(house: LabMesh, site: Site) -> None:
    house.lab[FIRST_NODE].run("podman", "kill", GITEA)
    site.comes_back("killed")
    house.lab[FIRST_NODE].run("podman", "rm", "--force", GITEA)
    site.comes_back("removed")
    # A requested start resets the count. Otherwise, the later kill would be reported as a restart loop.
    house.lab[FIRST_NODE].run("systemctl", "restart", GITEA)
    site.comes_back("restarted")


@pytest.mark.rule("E3")
def test_an_edited_file_is_repaired(house: LabMesh, site: Site) -> None:
    delphi = house.lab["delphi"]
    path = delphi.files / "var/lib/gitmesh/files/caddy@delphi/caddy/etc/caddy/Caddyfile"
    before = path.read_text()
    path.write_text("respond nothing\n")
    house.until("the file is as it was", lambda: path.read_text() == before)
    site.comes_back("edited")


@pytest.mark.rule("E2", "G9")
def test_a_full_disk_loses_nothing(house: LabMesh, site: Site) -> None:
    with house.lab["sparta"].full_disk():
        for _ in range(2):
            house.next_minute()
    site.comes_back("full")
    house.until("sparta is as it should be", lambda: house.stands("postgres@sparta") == "applied")


@pytest.mark.rule("E2")
def test_disconnected_node_keeps_its_services(house: LabMesh, site: Site) -> None:
    sparta = house.lab["sparta"]
    house.lab.network.cut("sparta")
    assert sparta.run("gitmesh", "pull", check=False).status == 75
    assert house.runs("sparta", POSTGRES)
    house.lab.network.restore("sparta")
    site.comes_back("cut")


@pytest.mark.rule("E2", "E3")
def test_mesh_repairs_itself_while_git_is_unreachable(house: LabMesh, site: Site) -> None:
    """Nodes still reach each other, and accept new deploys once git is back."""
    nodes = (FIRST_NODE, "sparta")
    house.lab.network.cut(ORIGIN)
    house.until("all say so", lambda: not any(house.reaches_git(each) for each in nodes))
    assert [house.doctor(each)["origin"] for each in nodes] == ["wrong", "wrong"]
    assert "connect to host delphi" in house.sh("gitmesh status", check=False)
    assert site.answers("without-git")
    house.lab[FIRST_NODE].run("podman", "kill", GITEA)
    house.lab["sparta"].run("podman", "rmi", "--all", "--force")
    site.comes_back("repaired-without-git")
    house.lab.network.restore(ORIGIN)
    house.until("all say that it is over", lambda: all(house.reaches_git(each) for each in nodes))
    house.edit("modules/postgres/module.yaml", "max_connections=300", "max_connections=200")
    house.deploy("fewer connections")
    house.until("all run it", house.is_settled)
    assert run_sql(house, "show max_connections") == "200\n"
    site.comes_back("with-git")


@pytest.mark.rule("E4", "G6")
def test_unhealthy_change_is_rolled_back(house: LabMesh, site: Site) -> None:
    module = "modules/gitea/module.yaml"
    good = "{http: {port: http, path: /api/healthz}, within: 10m}"
    house.edit(module, good, "{http: {port: http, path: /api/no/such}, within: 5s}")
    house.deploy("a check that fails")
    house.until("it was put back", lambda: house.stands("gitea@delphi") == "rolled-back")
    site.comes_back("put-back")
    house.sh("git revert --no-edit HEAD && git push --quiet && gitmesh deploy && git fetch --quiet")
    house.until("it is as declared", lambda: house.stands("gitea@delphi") == "applied")
    site.comes_back("reverted")


@pytest.mark.rule("G8")
def test_a_directory_that_is_placed_elsewhere_takes_its_data_along(house: LabMesh, site: Site) -> None:
    sparta = house.lab["sparta"]
    house.sh("gitmesh place postgres@sparta data /srv/postgres")
    house.deploy("a new disk")
    house.until("it runs there", (sparta.files / "srv/postgres/pgdata/postmaster.pid").exists)
    site.comes_back("on-a-new-disk")
    assert (sparta.files / "srv/postgres/pgdata/PG_VERSION").exists()
    assert (sparta.files / "var/lib/mesh/postgres/data/pgdata/PG_VERSION").exists()


@pytest.mark.rule("B14", "G8")
def test_a_site_moves_to_another_node_with_its_database(house: LabMesh, site: Site) -> None:
    house.sh("gitmesh node add athens --address 10.77.0.11 --public athens.example.org --on root@athens")
    data = "var/lib/mesh/gitea/data"
    (house.lab[FIRST_NODE].files / data / "repository").write_text("kept\n")
    house.sh("gitmesh move gitea@delphi athens")
    house.deploy("gitea moves")
    house.until("it runs there", lambda: house.runs("athens", GITEA))
    site.comes_back("moved")
    assert (house.lab["athens"].files / data / "repository").read_text() == "kept\n"
    house.until("it left", lambda: not house.runs(FIRST_NODE, GITEA))


@pytest.mark.rule("D2", "D3", "S44")
def test_a_rotation_waits_for_a_machine_that_is_off(house: LabMesh, site: Site) -> None:
    """The old login is kept until the node returns and uses the new one."""
    secret, athens = "gitea@athens.database", house.lab["athens"]
    (before,) = logins(house)
    with site.visited():
        house.sh(f"gitmesh rotate {secret}")
        house.deploy("a new login")
        house.until("it begins", lambda: house.rotation(secret)[0] in ("ensure", "move"))
        athens.cut_power()
        house.until("it waits for athens", lambda: house.rotation(secret) == ("move", ["athens"]))
        for _ in range(3):
            house.next_minute()
        assert house.rotation(secret) == ("move", ["athens"])
        assert before in logins(house)
        athens.boot()
        house.until("it ends", lambda: house.rotation(secret) == ("", []))
    (after,) = logins(house)
    assert after != before
    site.comes_back("rotated")


def logins(house: LabMesh) -> list[str]:
    """Return the site's PostgreSQL logins."""
    return run_sql(house, "select rolname from pg_roles where rolcanlogin and rolname like 'gitea%'").split()


def run_sql(house: LabMesh, statement: str, database: str = "postgres") -> str:
    """Run a statement as the administrator, and return its output."""
    psql = ("psql", "--username=postgres", f"--dbname={database}", "-At", "--command", statement)
    return house.lab["sparta"].run("podman", "exec", POSTGRES, *psql).said


@pytest.mark.rule("E5", "D5", "G3")
def test_unassigning_keeps_the_data(house: LabMesh, site: Site) -> None:
    house.sh("gitmesh remove gitea@athens --yes")
    # Removing a node's last assignment needs explicit permission.
    house.edit("mesh.yaml", "mesh: hellas\n", "mesh: hellas\nallow: {drop: [athens]}\n")
    house.deploy("no gitea")
    house.until("it stopped", lambda: not house.runs("athens", GITEA))
    house.until("nobody can come in", lambda: not site.answers("gone"))
    assert (house.lab["athens"].files / "var/lib/mesh/gitea/data/repository").read_text() == "kept\n"
    site.shows_all(run_sql(house, "select string_agg(path, ' ' order by number) from visit", "gitea_delphi"))
