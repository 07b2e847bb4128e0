"""Compose syntax in a module is refused with the gitmesh equivalent."""

from __future__ import annotations

import pytest

from gitmesh.repo.yaml.compose_hints import COMPOSE
from gitmesh.repo.yaml.document import check, read

IMAGE = f"docker.io/example/app:1@sha256:{'0' * 64}"


def answers(text: str) -> list[tuple[str, list[str]]]:
    """Return (message, fixes) for each refusal of a module file."""
    value, refused = read("modules/app/module.yaml", text.encode())
    assert refused == []
    found = check("module", "modules/app/module.yaml", value)
    return [(each.message, [answer.text for answer in each.answers]) for each in found]


@pytest.mark.rule("B10")
@pytest.mark.parametrize("word", [each for each in COMPOSE if each != "services"])
def test_compose_key_gets_module_equivalent(word: str) -> None:
    found = answers(f"module: app\ncontainers: {{app: {{image: '{IMAGE}', {word}: x}}}}\n")
    assert found == [(f"`containers.app.{word}`: unknown key", [COMPOSE[word]])]


def test_compose_file_is_recognised() -> None:
    assert ("`services`: unknown key", [COMPOSE["services"]]) in answers("services: {}\n")


@pytest.mark.parametrize(
    ("said", "place", "answer"),
    [
        ("requires: {db: postgres-database}", "requires.db", "kind of provider"),
        (f"containers: {{app: {{image: '{IMAGE}', env: [A=b]}}}}", "containers.app.env", "as `NAME: value`"),
        ("containers: {app: {image: example/app}}", "containers.app.image", "its registry"),
        (
            f"containers: {{app: {{image: '{IMAGE}', publish: [80]}}}}",
            "publish[0]",
            "name a port requirement",
        ),
    ],
)
def test_wrong_value_syntax_gets_specific_fix(said: str, place: str, answer: str) -> None:
    ((message, ways),) = answers(f"module: app\n{said}\n")
    assert place in message
    assert answer in ways[0]


def test_container_hint_is_not_used_at_top_level() -> None:
    ((_, ways),) = answers("module: app\nvolumes: {}\n")
    assert ways[0].startswith("use one of the valid keys: `module`")


@pytest.mark.parametrize(
    ("kind", "key", "file"),
    [
        ("mesh", "ipv6", "nodes/NODE.yaml"),
        ("node", "behind-proxy", "mesh.yaml"),
        ("assignment", "timezone", "mesh.yaml"),
    ],
)
def test_key_in_the_wrong_file_names_the_right_one(kind: str, key: str, file: str) -> None:
    (refusal,) = (each for each in check(kind, "file.yaml", {key: True}) if each.at.keys == (key,))
    assert file in refusal.answers[0].text
