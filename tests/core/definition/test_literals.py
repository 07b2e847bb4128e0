"""Hard-coded domain, node and mesh names in a definition (A2)."""

from __future__ import annotations

import pytest

from gitmesh.core.definition.literals import HardcodedName, find_hardcoded_names
from gitmesh.repo.load.module import read_module
from gitmesh.repo.yaml.document import check, read


def _literals(said: str, more: str = "", names: tuple[str, ...] = ()) -> list[HardcodedName]:
    """Return the hard-coded names in one environment variable's value."""
    text = f"""
module: app
requires: {{web: {{operator: {{type: string}}}}}}
containers:
  app:
    image: registry.example.org/app:1@sha256:{"0" * 64}
    env: {{SAID: '{said}'}}
{more}
"""
    value, refused = read("modules/app/module.yaml", text.encode())
    assert refused == []
    assert check("module", "modules/app/module.yaml", value) == []
    module, refused = read_module("modules/app/module.yaml", value, {})
    assert refused == []
    return find_hardcoded_names(module, names)


@pytest.mark.rule("A2")
@pytest.mark.parametrize(
    ("said", "name"),
    [
        ("https://git.corp.museum/x", "git.corp.museum"),
        ("smtp://me:pw@mail.corp.zone:25", "mail.corp.zone"),
        ("mail.example.org", "mail.example.org"),
        ("Mail.Example.ORG:587", "mail.example.org"),
        ("admin@example.org", "example.org"),
        ("--host=db.hellas.internal --v", "db.hellas.internal"),
        ("a,wiki.example.com", "wiki.example.com"),
    ],
)
def test_a_domain_name_is_found(said: str, name: str) -> None:
    found = _literals(said)
    assert [each.name for each in found] == [name]
    assert found[0].at.keys == ("containers", "app", "env", "SAID")


@pytest.mark.rule("A2")
@pytest.mark.parametrize(
    "said",
    [
        "app.ini",
        "/etc/nginx/nginx.conf",
        "org.postgresql.Driver",
        "com.example.app.Main",
        "1.27.3",
        "127.0.0.1:80",
        "http://redis:6379",
        "https://${web:value}/x",
        "https://${web:value}.example.org/",
        "run.sh",
        "README.md",
    ],
)
def test_domain_lookalike_is_ignored(said: str) -> None:
    assert _literals(said) == []


@pytest.mark.rule("A2")
def test_an_exception_is_not_refused() -> None:
    found = _literals("https://api.example.org/", "exceptions: {api.example.org: the only one there is}")
    assert found == []


@pytest.mark.rule("A2")
def test_a_nodes_name_is_found_as_a_word_only() -> None:
    assert [each.name for each in _literals("on athens", names=("athens",))] == ["athens"]
    assert _literals("pathens/athens-2", names=("athens",)) == []
