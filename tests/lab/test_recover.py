"""Restore Gitea, then lose the first node, then all nodes, while a client keeps writing.

Gitea and PostgreSQL start on different nodes, and back up to SeaweedFS. The tests run in order.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import pytest

from tests.forge.gitea_server import SETUP_SCOPES, running_gitea
from tests.lab.backup_site import CLIENT, CREDENTIAL, RECOVER, SPARES, STORAGE, serve_storage
from tests.lab.enclosure import in_network_of
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.quick_start import (
    LAPTOP,
    SECOND,
    SERVER,
    SITE,
    in_clone,
    password_in,
    recipe,
    run_on_laptop,
    sign_in,
)
from tests.lab.snapshots import add_second_node, started_mesh
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real]
RecordProperty = Callable[[str, object], None]


@dataclass(frozen=True)
class Site:
    """The machines, and the password of Gitea's administrator."""

    booted: Lab
    password: str
    replaced: set[int] = field(default_factory=set)
    """The writes that earlier restores have undone."""

    def run(self, line: str) -> str:
        return run_on_laptop(self.booted, line).said

    def acknowledged(self, more: int = 3) -> list[int]:
        """Wait for `more` writes, and return all that the client has made."""
        count = len(self.run("cat written").split()) + more
        waited = f"until [ $(wc -l < written) -ge {count} ]; do sleep 1; done; cat written"
        return list(map(int, self.run(waited).split()))

    def take_point(self) -> tuple[set[int], set[int]]:
        """Back up Gitea. Return writes that precede the point, and writes that follow it."""
        before = self.acknowledged()
        self.run("cd example && gitmesh backup run")
        return set(before), set(self.acknowledged()[-2:])

    def assert_restored(self, before: set[int], after: set[int]) -> None:
        resumed = self.acknowledged()[-1]
        found = set(map(int, self.run(f"{CLIENT} read {SITE}").split()))
        assert max(before) in found and resumed in found and found.isdisjoint(after)
        assert found >= before - self.replaced
        self.replaced.update(set(range(resumed)) - found)

    def destroy(self, *machines: str, successor: str) -> None:
        """Lose the machines and the clone, and point the site's name at `successor`."""
        for each in machines:
            self.booted[each].cut_power()
        self.run(
            f"rm -rf example; sed -i '/{SITE}/s/^[0-9.]*/{self.booted.addresses[successor]}/' /etc/hosts"
        )

    def await_health(self) -> None:
        self.run("cd example; for _ in $(seq 30); do gitmesh status --watch && exit; sleep 10; done; exit 1")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with started_mesh(tmp_path_factory, add_second_node, spares=SPARES) as booted:
        serve_storage(booted)
        site = Site(booted, password_in(in_clone(booted, f"gitmesh add gitea --node {SECOND} --yes")))
        (booted[LAPTOP].home / "password").write_text(site.password)
        site.run(
            f"touch written; systemd-run -E SSL_CERT_FILE -p StandardError=null "
            f"-p StandardOutput=append:/root/written "
            f"{CLIENT} write {SITE}"
        )
        site.run(f"cd example && gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off")
        yield site


def test_restore_brings_back_matching_rows_and_files(site: Site, record_property: RecordProperty) -> None:
    before, after = site.take_point()
    started = time.monotonic()
    site.run("cd example && gitmesh restore gitea --at latest --yes")
    record_property("restore_seconds", round(time.monotonic() - started))
    site.assert_restored(before, after)
    assert site.booted[SECOND].shell(f"grep -rlx {max(after)}.txt /var/lib/mesh/gitea/data.replaced-*")


@pytest.mark.rule("C3")
def test_plain_restic_reads_the_backups_and_finds_no_private_key(site: Site) -> None:
    site.run(
        f"set -ea; mkdir plain; cd plain; URL={STORAGE} PATH=$PATH:{PROJECT}/.venv/forge/bin\n"
        f"IFS=: read -r AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY <<< $(cat {CREDENTIAL})\n"
        f"{recipe('Recover with plain restic')}"
        "git --git-dir=mesh.git cat-file --batch-all-objects --batch > objects"
    )
    assert site.run(
        "grep -rlx 0.txt plain/files && grep -w 0.txt plain/point/var/cache/gitmesh/scratch/*/database.sql"
    )
    restored = b"".join(
        each.read_bytes() for each in (site.booted[LAPTOP].home / "plain").rglob("*") if each.is_file()
    )
    for node in (SERVER, SECOND):
        # The fifth line of an OpenSSH key contains its private half.
        files = "find /etc/gitmesh/*/ -type f ! -name '*.pub' ! -name '*hosts' ! -name '*config'"
        text = site.booted[node].shell(f"{files} -exec sh -c 'head -n 5 $0 | tail -n 1; echo' {{}} \\;")
        keys = re.findall(r"[\w+/]{40,}", text)
        assert len(keys) >= 4 and not any(each.encode() in restored for each in keys)


def test_interrupted_recovery_resumes_and_reconnects_the_surviving_node(site: Site) -> None:
    command = RECOVER.replace(f"21 --lost {SECOND}", "22")
    assert run_on_laptop(site.booted, command, check=False).status == 3  # the first node still runs
    before, after = site.take_point()
    site.destroy(SERVER, successor="thebes")
    for stage in ("git", "keys-pushed", "started"):
        reached = f'grep -qs \'"done":[^]]*"{stage}"\' example/.git/gitmesh-recovery.json'
        site.run(
            f"set -m; {command} & until {reached}; do sleep 0.2; kill -0 $! || exit; done; kill -KILL -$!"
        )
    site.run(command)
    site.assert_restored(before, after)
    site.await_health()


def test_site_returns_after_all_machines_are_destroyed(site: Site, record_property: RecordProperty) -> None:
    def points() -> set[str]:
        (listed,) = json.loads(site.run("cd example && gitmesh backup list gitea --format json"))[
            "sets"
        ].values()
        return {each["id"] for each in listed["points"]}

    earlier, (before, after) = points(), site.take_point()
    site.destroy("thebes", SECOND, successor="corinth")
    started = time.monotonic()
    site.run(RECOVER)
    record_property("recover_seconds", round(time.monotonic() - started))
    site.assert_restored(before, after)
    sign_in(site.booted, SITE, site.password)
    site.run("cd example && gitmesh backup run --verify")
    site.run(f"cd example && gitmesh node revoke {SECOND} && git commit -m 'Rotate secrets' && git push")
    site.run(f"cd example && gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --wait 0")
    site.await_health()
    assert points() > earlier
    assert not site.booted["corinth"].shell(
        "find /etc /root /run /srv -name root.key -o -name '*recovery.age'"
    )


@pytest.mark.soak
def test_removed_application_is_restored_with_its_database(site: Site) -> None:
    before, after = site.take_point()
    site.run("cd example && gitmesh remove gitea --sync")
    is_listed = "gitmesh backup list gitea | grep '^gitea_.*manual'"
    site.run(f"cd example; for _ in $(seq 60); do {is_listed} && exit; sleep 5; done; exit 1")
    site.run("cd example && gitmesh restore gitea --at latest --yes")
    site.assert_restored(before, after)
    site.await_health()


@pytest.mark.soak
def test_mesh_on_a_forge_is_recovered_through_pull_requests(site: Site) -> None:
    with in_network_of(site.booted.network.enclosure.first), running_gitea(f"{WORLD}.1") as forge:
        (site.booted[LAPTOP].home / "forge-token").write_text(forge.create_token(*SETUP_SCOPES))
        token = "GITEA_TOKEN=$(cat ~/forge-token)"
        site.run(
            f"cd example && {token} gitmesh forge setup {forge.url}/acme/mesh --ssh-key ~/.ssh/id_ed25519.pub"
        )
        forge.api("PATCH", "/repos/acme/mesh/branch_protections/main", {"enable_status_check": False})
        before, after = site.take_point()
        site.destroy("corinth", successor="argos")
        command = f"{token} {RECOVER.replace(f'21 --lost {SECOND}', '23')}"
        for number in (1, 2):
            for _ in range(2):  # a run before the merge opens no further pull request
                output = run_on_laptop(site.booted, command, check=False).said
                assert f"/pulls/{number}" in output, output
            forge.merge("acme/mesh", number, "squash")
        site.run(command)
        site.assert_restored(before, after)
