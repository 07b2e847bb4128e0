"""`gitmesh vault keys` and `gitmesh vault status`, on the vault's node."""

from __future__ import annotations

import json
import re

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import seal_handed
from tests.vault.test_delivered import TOKEN
from tests.vault.vaulted import SUPERUSER, hand, stored
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def said(*arguments: str) -> str:
    done = CliRunner().invoke(cli, ["vault", *arguments])
    assert done.exit_code == 0, done.output
    return done.output


@pytest.mark.rule("C3", "C10")
def test_keys_are_made_once_and_only_their_public_halves_are_printed(world: World) -> None:
    root = world.folder / "new"
    first = json.loads(said("keys", "--root", str(root), "--format", "json"))
    again = json.loads(said("keys", "--root", str(root), "--format", "json"))
    assert (first.pop("made"), again.pop("made")) == (True, False)
    assert first == again
    kept = {each.name: each for each in (root / "etc/gitmesh/vault").iterdir()}
    assert kept.keys() == {"sign", "seal", "age"}
    assert all(each.stat().st_mode & 0o777 == 0o600 for each in kept.values())
    printed = said("keys", "--root", str(root))
    assert all(each in printed for each in first.values() if isinstance(each, str))
    assert "SECRET" not in printed and not any(each.read_text().strip() in printed for each in kept.values())
    (root / "etc/gitmesh/vault/seal").chmod(0o644)
    done = CliRunner().invoke(cli, ["vault", "keys", "--root", str(root)])
    assert (done.exit_code, "chmod 600" in done.output) == (1, True)


@pytest.mark.rule("G10", "C10")
def test_status_says_where_each_secret_stands_and_shows_no_value(world: World) -> None:
    operator = {"module": "secret", "source": "operator"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], operator)
    hand(world, TOKEN, "", seal_handed(TOKEN, Secret("GMCANARYhanded"), world.trusted_root().recovery.age))
    world.commit_push("handed over")
    world.deploy(world.pass_time(DAY))
    world.pull("delphi")
    root = str(world.root("delphi"))
    found = {
        each.pop("secret"): each
        for each in json.loads(said("status", "--root", root, "--format", "json"))["secrets"]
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
    text = said("status", "--root", root)
    assert re.match(
        r"6 secrets, 2 of them waiting; saved as backup 1, 20\d\d-\d\d-\d\d \d\d:\d\d UTC\n", text
    ), text
    assert f"{DATABASE}  made, version 1, ensure; for athens (present), sparta (apply)" in text
    assert f"waiting for: handed/{TOKEN}.yaml: the file is not encrypted to this key; supply" in text
    assert "GMCANARY" not in text and not any(value in text for value in stored(world).values())
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert f"{DATABASE}  made, version 1, current;" in said("status", "--root", root)


def test_status_elsewhere_says_that_no_vault_runs_there(world: World) -> None:
    elsewhere = {world.root("sparta"): "no vault runs on this node", world.folder / "nowhere": "nowhere"}
    for root, why in elsewhere.items():
        done = CliRunner().invoke(cli, ["vault", "status", "--root", str(root)])
        assert (done.exit_code, why in done.output) == (1, True)
