"""Run a mesh on an emulated arm64 server with Debian 13, and then recover it on an x86-64 server.

The x86-64 laptop is a simulated Mac with a gitmesh wheel. The tests share state and run in order.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

from tests.lab.arm64 import replace_with_arm64
from tests.lab.backup_site import CREDENTIAL, KEYS, STORAGE, serve_storage
from tests.lab.lab import Lab
from tests.lab.mac_laptop import install_mac
from tests.lab.qemu import cut_qemu_power
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, START, boot_machines, password_in, run_on_laptop
from tests.lab.two_architectures import offer_images_for_both
from tests.wheel import installed_wheel

pytestmark = [
    pytest.mark.soak,
    pytest.mark.real,
    pytest.mark.skipif(os.environ.get("GITMESH_QEMU") != "1", reason="emulation is slow: ./dev soak runs it"),
]
SITE = "miniflux.example.org"
# The order of non-ASCII trigrams in this index depends on the architecture.
WORDS = """\
CREATE EXTENSION pg_trgm;
CREATE TABLE words AS SELECT 'größe ' || md5(each::text) AS word FROM generate_series(1, 1000) each;
CREATE INDEX ON words USING gin (word gin_trgm_ops);
"""
SEARCH = "SET enable_seqscan = off; SELECT 'found ' || count(*) FROM words WHERE word LIKE '%größe%';"


@dataclass
class Reader:
    """Miniflux, which keeps the categories of its feeds in PostgreSQL."""

    booted: Lab
    password: str = ""
    point: str = ""
    """A restore point that was taken on arm64."""

    def run(self, line: str, check: bool = True) -> str:
        output = run_on_laptop(self.booted, line, check=check, within=3600).said
        print(f"{datetime.now(UTC):%T} $ {line}\n{output}", flush=True)
        return output

    def gitmesh(self, arguments: str) -> str:
        return self.run(f"cd example && gitmesh {arguments}")

    def sql(self, statements: str) -> str:
        return self.gitmesh(f"exec miniflux.database --db <<< {shlex.quote(statements)}")

    def request(self, *options: str) -> str:
        """Call Miniflux's API through Caddy, with a verified certificate."""
        curl = ("curl", "-fsS", "--user", f"admin:{self.password}", *options, f"https://{SITE}/v1/categories")
        return run_on_laptop(self.booted, shlex.join(curl)).said

    def write(self, title: str) -> None:
        self.request("--json", json.dumps({"title": title}))

    def titles(self) -> set[str]:
        return {each["title"] for each in json.loads(self.request())} - {"All"}

    def point_site_at(self, name: str) -> None:
        self.run(f"sed -i '/{SITE}/d' /etc/hosts && echo {self.booted.addresses[name]} {SITE} >> /etc/hosts")

    def await_log(self) -> str:
        """Wait until the continuous backup has every write so far, and return a second that follows them."""
        time.sleep(1)
        second = f"{datetime.now(UTC):%FT%TZ}"
        is_restorable = f"gitmesh restore miniflux --at {second} --dry-run"
        self.run(f"cd example; for _ in $(seq 60); do sleep 20; {is_restorable} && exit; done; exit 1")
        return second


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    with installed_wheel() as prefix, boot_machines(tmp_path_factory.mktemp("lab") / "machines") as booted:
        serve_storage(booted)
        install_mac(booted, prefix)
        offer_images_for_both(booted)
        replace_with_arm64(booted, SERVER)
        yield Reader(booted)


def test_start_sets_up_an_arm64_node(reader: Reader) -> None:
    reader.run(f"{START} --isolation enforce --no-alerts --yes")
    assert "arch: aarch64" in (reader.booted[LAPTOP].home / f"example/nodes/{SERVER}.yaml").read_text()


def test_application_stores_its_data_in_postgres(reader: Reader) -> None:
    reader.point_site_at(SERVER)
    reader.password = password_in(reader.gitmesh("add miniflux --yes --wait 40"))
    reader.write("saved")
    assert reader.titles() == {"saved"}
    found = reader.sql(f"{WORDS} SELECT version(), title FROM categories;")
    assert "on aarch64-" in found and "saved" in found


def test_restore_returns_to_the_backup(reader: Reader) -> None:
    reader.gitmesh(f"backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous 7d --yes")
    reader.write("undone")
    plan = reader.gitmesh("restore miniflux --at latest --yes")
    reader.point = re.findall(r"restore point (\w{8})", plan)[0]
    assert reader.titles() == {"saved"}
    assert "found 1000" in reader.sql(SEARCH)


def test_log_is_replayed_on_arm64(reader: Reader) -> None:
    reader.write("logged")
    second = reader.await_log()
    reader.write("undone")
    reader.gitmesh(f"restore miniflux --at {second} --yes")
    assert reader.titles() == {"saved", "logged"}


def test_log_from_arm64_is_replayed_on_x86_64(reader: Reader) -> None:
    reader.write("last")
    reader.await_log()
    time.sleep(120)  # a restore can ask a running server for its last minute, but a recovery cannot
    cut_qemu_power(reader.booted, SERVER)
    reader.point_site_at(SECOND)
    host = f"root@{reader.booted.addresses[SECOND]}"
    reader.run(f"rm -rf example; gitmesh recover {STORAGE} {host} {KEYS} --storage-key {CREDENTIAL} --yes")
    found = reader.sql(f"SELECT version(); {SEARCH}")
    assert "on x86_64-" in found and "found 1000" in found
    assert reader.titles() == {"saved", "logged", "last"}


def test_dump_from_arm64_is_restored_on_x86_64(reader: Reader) -> None:
    reader.gitmesh(f"restore miniflux --at {reader.point} --yes")
    assert reader.titles() == {"saved"}
    assert "found 1000" in reader.sql(SEARCH)
