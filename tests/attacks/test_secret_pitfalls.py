"""Pitfalls from other tools' issue trackers: sealed values, key files and secret files."""

from __future__ import annotations

import json
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model.declaration import SecretHole, TextWithHoles
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.plan.node_plan import plan_node
from gitmesh.host.fill.holes import SecretValue, fill
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError, SealingKey, SigningKey
from gitmesh.trust.seal import MAX_VALUE_BYTES, open_sealed, seal
from gitmesh.trust.secret import Secret
from gitmesh.vault.generate import generate_secret
from tests.host.fake_node import PASSWORD_FILE, Node
from tests.host.sample_declaration import (
    DATABASE,
    DECLARATION,
    PASSWORD,
    VALUES,
    rotated,
    secret_file,
    with_container,
)
from tests.trust import world as small

ATHENS = small.SEAL["athens"]
SHIPPED = asset("mesh-repo-template") / "contracts/secret.yaml"
EVERY_BYTE = bytes(range(256))


@pytest.mark.parametrize(
    "value", [EVERY_BYTE, EVERY_BYTE * (MAX_VALUE_BYTES // 256), b"\0", b"\xff\xfe", b"a\r\n"]
)
def test_c49_binary_value_round_trips(value: bytes) -> None:
    blob = seal(small.header(), Secret(value), ATHENS.public, small.VAULT)
    assert open_sealed(blob, small.header(), ATHENS, small.VAULT.public).reveal() == value


def test_c52_unsealing_error_names_the_secret_but_not_its_value() -> None:
    blob = seal(small.header(), Secret("GMCANARY-closed"), small.SEAL["sparta"].public, small.VAULT)
    with pytest.raises(VerificationError) as refused:
        open_sealed(blob, small.header(), ATHENS, small.VAULT.public)
    assert small.PASSWORD in str(refused.value) and "athens" in str(refused.value)
    assert "GMCANARY" not in str(refused.value) and len(str(refused.value)) < 200
    with pytest.raises(
        VerificationError, match=f"{small.PASSWORD} for athens: sealed with a different version"
    ):
        open_sealed(blob, replace(small.header(), version=2), ATHENS, small.VAULT.public)


@pytest.mark.parametrize("kind", [SigningKey, SealingKey])
def test_c35_key_file_allows_only_one_trailing_newline(kind: type[SigningKey]) -> None:
    key = kind.generate()
    text = key.to_file().decode()
    assert text.endswith("\n")
    for each in (text, text.removesuffix("\n")):
        assert kind.from_file(each).public_text == key.public_text
    for each in (f"{text}\n", f"{text} ", f" {text}", text.replace("\n", "\r\n"), f"{text}{text}"):
        with pytest.raises(InvalidKeyError):
            kind.from_file(each)


# --- Secret files on a node ---


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    made = Node(tmp_path)
    yield made
    made.root.close()


def test_c34_secret_file_contains_exactly_the_value(node: Node) -> None:
    for value in (PASSWORD, f" {PASSWORD} "):
        node.apply(values=rotated(DATABASE, value))
        assert (node.path / PASSWORD_FILE).read_bytes() == value.encode()
    # The contract requires one line, so a value with a trailing newline is withheld, not trimmed.
    assert "app@athens" not in node.apply(values=rotated(DATABASE, f"{PASSWORD}\n"))
    assert (node.path / PASSWORD_FILE).read_bytes() == value.encode()


ODD = f"""{PASSWORD} #x 'a' "b" [[X]] ${{app:secret}} $HOME $$ {{{{x}}}} %h \\ """


def test_c28_c31_special_characters_in_a_secret_are_literal(node: Node) -> None:
    node.apply(values=rotated(DATABASE, ODD))
    assert (node.path / PASSWORD_FILE).read_text() == ODD
    structured = node.path / PASSWORD_FILE.replace("run/secrets/password", "etc/app.json")
    assert json.loads(structured.read_text())["db"]["password"] == ODD
    line = {"PASSWORD": TextWithHoles((SecretHole(DATABASE),))}
    bare = with_container(DECLARATION, "app@athens", "web", env_file=line)
    assert not fill(bare, rotated(DATABASE, ODD)).withheld, "podman's env-file takes any single line"


def test_c32_generated_secret_is_alphanumeric_by_default() -> None:
    assert SHIPPED.read_text().count("default: alnum") == 1
    for _ in range(100):
        assert generate_secret("alnum", None, {"type": "string"}).text().isalnum()
    narrowed = generate_secret("alnum", 12, {"type": "string", "pattern": "[a-z].*"}).text()
    assert len(narrowed) == 12 and narrowed[0].islower()


def test_c50_empty_secret_is_withheld(node: Node) -> None:
    assert "app@athens" not in node.apply(values=rotated(DATABASE, ""))
    assert not (node.path / PASSWORD_FILE).exists()


def test_c41_changed_file_mode_restarts_the_container(node: Node) -> None:
    files = DECLARATION.assignments["app@athens"].containers["web"].files
    others = {**files, "/run/secrets/password": replace(files["/run/secrets/password"], mode="0440")}
    after = with_container(DECLARATION, "app@athens", "web", files=others)
    node.apply()
    node.runtime.take()
    node.apply(after)
    assert stat.S_IMODE((node.path / PASSWORD_FILE).stat().st_mode) == 0o440
    assert node.runtime.take() == ["stop web", "start web"]
    (planned,) = plan_node(DECLARATION, after)
    assert [step.verb for step in planned.steps] == [Verb.RECREATE]


def test_c43_several_changed_secrets_cause_one_restart(node: Node) -> None:
    more = {f"app@athens.{name}": f"/run/secrets/{name}" for name in ("first", "second")}
    spec = replace(DECLARATION.secrets[DATABASE], by="", logins=None, role="present")
    files = DECLARATION.assignments["app@athens"].containers["web"].files
    files = {**files, **{path: secret_file(SecretHole(id_)) for id_, path in more.items()}}
    declaration = with_container(DECLARATION, "app@athens", "web", files=files)
    declaration = replace(declaration, secrets={**DECLARATION.secrets, **dict.fromkeys(more, spec)})
    for turn in (1, 2):
        values = {id_: SecretValue("a", turn, Secret(f"GMCANARY{turn}-{id_}")) for id_ in (DATABASE, *more)}
        node.runtime.take()
        node.apply(declaration, replace(VALUES, secrets={**VALUES.secrets, **values}))
        for id_, path in {**more, DATABASE: "/run/secrets/password"}.items():
            held = node.path / PASSWORD_FILE.replace("/run/secrets/password", path)
            assert held.read_text() == f"GMCANARY{turn}-{id_}"
    assert node.runtime.take() == ["stop web", "start web"]


def test_c44_undeclared_secret_is_removed_but_data_stays(node: Node) -> None:
    node.apply()
    (node.path / "var/lib/mesh/app/data/precious").write_text("data")
    files = dict(DECLARATION.assignments["app@athens"].containers["web"].files)
    del files["/run/secrets/password"]
    outcome = node.apply(with_container(DECLARATION, "app@athens", "web", files=files))["app@athens"]
    assert outcome.removed == (node.shown(PASSWORD_FILE),)
    assert not (node.path / PASSWORD_FILE).exists()
    assert (node.path / "var/lib/mesh/app/data/precious").read_text() == "data"
