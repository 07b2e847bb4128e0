"""Restore a database to a second, move its server, and then lose the new node and the only node.

Each repair is the command that gitmesh printed. The tests share state and run in order.
"""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from tests.lab.backup_site import CREDENTIAL, STORAGE, serve_storage
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, in_clone, module_image, run_on_laptop
from tests.lab.snapshots import add_second_node, started_mesh

pytestmark = [pytest.mark.soak, pytest.mark.real]
SPARE, DATA = "corinth", "/var/lib/mesh/postgres/data"
MODULE = """\
module: orders
requires:
  database: {module: postgres-database}
containers:
  orders:
    image: IMAGE
    entrypoint: [sleep, '86400']
    stop: {within: 1s}
    user: '999:999'
    keep-capabilities: []
    files: {/url: '${database:url}'}
"""


@dataclass
class Shop:
    """An application that has only a database, and the `rows` that it must have."""

    booted: Lab
    rows: list[int] = field(default_factory=list)

    def run(self, line: str) -> str:
        output = in_clone(self.booted, line)
        print(f"$ {line}\n{output}")
        return output

    def sql(self, statement: str) -> str:
        psql = 'psql -qAt -v ON_ERROR_STOP=1 "$(cat /url)"'
        return self.run(f"echo {shlex.quote(statement)} | gitmesh exec orders -- sh -c {shlex.quote(psql)}")

    def write(self, row: int) -> str:
        """Insert the row, and return a second that follows it and precedes every later write."""
        self.sql(f"INSERT INTO orders VALUES ({row})")
        self.rows.append(row)
        time.sleep(1)
        second = f"{datetime.now(UTC):%FT%TZ}"
        time.sleep(1)
        return second

    def await_log(self, second: str) -> None:
        is_restorable = f"gitmesh restore orders --at {second} --dry-run"
        self.run(f"for _ in $(seq 40); do {is_restorable} && exit; sleep 5; done; exit 1")

    def save(self, row: int) -> None:
        """Insert a row that only the continuous backup has."""
        self.await_log(self.write(row))
        time.sleep(75)  # a restore can ask a running server for its last minute, but a repair cannot

    def repair_of(self, node: str) -> str:
        return str(re.findall(r"gitmesh (?:node remove|recover) .*", self.run(f"gitmesh what-if {node}"))[0])

    def assert_complete(self) -> None:
        assert list(map(int, self.sql("SELECT id FROM orders ORDER BY id").split())) == self.rows


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    with started_mesh(tmp_path_factory, add_second_node, spares=[SPARE]) as booted:
        serve_storage(booted)
        shop, module = Shop(booted), booted[LAPTOP].home / "example/modules/orders/module.yaml"
        module.parent.mkdir()
        module.write_text(MODULE.replace("IMAGE", module_image(booted[LAPTOP], "postgres")))
        shop.run("git add -A && git commit -qm 'Add a module' && git push -q")
        shop.run(f"gitmesh add orders --node {SERVER} --yes")
        shop.sql("CREATE TABLE orders (id int)")
        shop.run(f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL}")
        yield shop


def test_restore_returns_the_rows_of_its_second(shop: Shop) -> None:
    second = shop.write(1)
    shop.write(2)
    shop.await_log(second)
    shop.run(f"gitmesh restore orders --at {second} --yes")
    shop.rows.remove(2)
    shop.assert_complete()


def test_moved_server_keeps_its_rows(shop: Shop) -> None:
    shop.write(3)
    shop.run(f"gitmesh move postgres {SECOND} --sync --yes")
    shop.assert_complete()


def test_server_returns_from_a_lost_node_and_keeps_its_old_copy(shop: Shop) -> None:
    checksum = "sha256sum {}/pgdata/global/pg_control"
    old_copy = shop.booted[SERVER].shell(checksum.format(DATA)).split()[0]
    shop.save(4)
    shop.booted[SECOND].cut_power()
    shop.run(f"{shop.repair_of(SECOND)} --yes")
    shop.assert_complete()
    assert shop.booted[SERVER].shell(checksum.format(f"{DATA}.replaced-*")).split()[0] == old_copy


def test_only_node_is_recovered_with_its_last_saved_write(shop: Shop) -> None:
    shop.save(5)
    shop.booted[SERVER].cut_power()
    repair = shop.repair_of(SERVER).replace("NEW_SERVER", shop.booted.addresses[SPARE])
    recovered = run_on_laptop(shop.booted, f"rm -rf example; {repair} --storage-key {CREDENTIAL} --yes")
    print(recovered.said)
    shop.assert_complete()
