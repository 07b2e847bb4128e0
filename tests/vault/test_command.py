"""`gitmesh vault keys` and `gitmesh vault status`, on the vault's node."""

from __future__ import annotations

import json
import re

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import seal_handed
from tests.vault.helpers import SUPERUSER, hand, stored_values
from tests.vault.test_supplied_secrets import TOKEN
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def run_vault(*arguments: str) -> str:
    result = CliRunner().invoke(cli, ["vault", *arguments])
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.rule("C3", "C10")
def test_keys_are_generated_once_and_only_public_keys_are_shown(world: World) -> None:
    root = world.folder / "new"
    first = json.loads(run_vault("keys", "--root", str(root), "--format", "json"))
    again = json.loads(run_vault("keys", "--root", str(root), "--format", "json"))
    assert (first.pop("made"), again.pop("made")) == (True, False)
    assert first == again
    kept = {each.name: each for each in (root / "etc/gitmesh/vault").iterdir()}
    assert kept.keys() == {"sign", "seal", "age"}
    assert all(each.stat().st_mode & 0o777 == 0o600 for each in kept.values())
    printed = run_vault("keys", "--root", str(root))
    assert all(each in printed for each in first.values() if isinstance(each, str))
    assert "SECRET" not in printed and not any(each.read_text().strip() in printed for each in kept.values())
    (root / "etc/gitmesh/vault/seal").chmod(0o644)
    result = CliRunner().invoke(cli, ["vault", "keys", "--root", str(root)])
    assert (result.exit_code, "chmod 600" in result.output) == (1, True)


@pytest.mark.rule("G10", "C10")
def test_status_shows_each_secrets_state_but_no_value(world: World) -> None:
    operator = {"module": "secret", "source": "operator"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], operator)
    hand(world, TOKEN, "", seal_handed(TOKEN, Secret("GMCANARYhanded"), world.trusted_root().recovery.age))
    world.commit_push("handed over")
    world.deploy(world.pass_time(DAY))
    world.pull("delphi")
    root = str(world.root("delphi"))
    found = {
        each.pop("secret"): each
        for each in json.loads(run_vault("status", "--root", root, "--format", "json"))["secrets"]
    }
    assert found[DATABASE] == {
        "kind": "made",
        "version": 1,
        "phase": "ensure",
        "readers": {"athens": "present", "sparta": "apply"},
        "waits": "sparta, to set the new login",
        "since": world.now,
        "window": "",
        "reveal": None,
    }
    assert found[SUPERUSER]["phase"] == "current" and found[SUPERUSER]["waits"] == ""
    assert (found[TOKEN]["kind"], found[TOKEN]["version"], found[TOKEN]["phase"]) == ("handed", 0, "none")
    text = run_vault("status", "--root", root)
    assert re.match(
        r"6 secrets, 2 of them waiting; saved as backup 1, 20\d\d-\d\d-\d\d \d\d:\d\d UTC\n", text
    ), text
    assert f"{DATABASE}  made, version 1, ensure; for athens (present), sparta (apply)" in text
    assert f"waiting for: handed/{TOKEN}.yaml: the file is not encrypted to this key; supply" in text
    assert "GMCANARY" not in text and not any(value in text for value in stored_values(world).values())
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert f"{DATABASE}  made, version 1, current;" in run_vault("status", "--root", root)


def test_status_fails_on_a_node_without_a_vault(world: World) -> None:
    elsewhere = {world.root("sparta"): "no vault runs on this node", world.folder / "nowhere": "nowhere"}
    for root, why in elsewhere.items():
        result = CliRunner().invoke(cli, ["vault", "status", "--root", str(root)])
        assert (result.exit_code, why in result.output) == (1, True)
