"""Lose a mesh's forge, with or without its only node. Both servers accept only a user with sudo."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.forge.gitea_server import SETUP_SCOPES, running_gitea
from tests.lab.backup_site import CREDENTIAL, STORAGE, serve_storage
from tests.lab.debian import replace_root_login
from tests.lab.enclosure import in_network_of
from tests.lab.network import WORLD
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, START, boot_machines, run_on_laptop

pytestmark = [pytest.mark.soak, pytest.mark.real]


@pytest.mark.parametrize("host", [SECOND, SERVER], ids=["fresh", "surviving"])
def test_machine_hosts_git_after_the_forge_is_lost(tmp_path: Path, host: str) -> None:
    with boot_machines(tmp_path / "machines") as booted:
        serve_storage(booted)

        def run(line: str) -> str:
            return run_on_laptop(booted, f"cd example && {line}").said

        for name in (SERVER, SECOND):
            replace_root_login(booted[name])
        run_on_laptop(booted, f"{START.replace('root@', 'admin@')} --no-alerts --yes")
        run(f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off --wait 0")
        with in_network_of(booted.network.enclosure.first), running_gitea(f"{WORLD}.1") as forge:
            (booted[LAPTOP].home / "forge-token").write_text(forge.create_token(*SETUP_SCOPES))
            setup = f"gitmesh forge setup {forge.url}/acme/mesh --ssh-key ~/.ssh/id_ed25519.pub"
            run(f"GITEA_TOKEN=$(cat ~/forge-token) {setup}")
            run("gitmesh backup run && rm -rf ~/example")

        recover = (
            f"gitmesh recover {STORAGE} admin@{booted.addresses[host]} --storage-key {CREDENTIAL} --yes "
            "--rewind-database gitea "
            "--key ~/.gitmesh/example/root.key --recovery-key ~/.gitmesh/example/recovery.age"
        )
        if host != SERVER:
            running = run_on_laptop(booted, f"{recover} --lost origin", check=False)
            assert running.status == 3 and f"admin@{booted.addresses[SERVER]}" in running.said, running.said
            booted[SERVER].cut_power()
            refused = run_on_laptop(booted, recover, check=False)
            assert refused.status == 1 and "--lost origin" in refused.said, refused.said
        run_on_laptop(booted, f"{recover} --lost origin")
        assert booted.addresses[host] in run("git remote get-url origin")
        run("gitmesh backup run --format json && gitmesh status --watch")
