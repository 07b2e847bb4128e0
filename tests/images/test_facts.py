"""Image fact files parse, cite a source and refer to existing contracts."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

import gitmesh.images
from gitmesh.core.model.image_versions import repository
from gitmesh.images import facts_of, parse_image_facts
from tests.composefile.drafts import template_mesh

FILES = sorted(Path(gitmesh.images.__file__).parent.glob("*.yaml"))


@pytest.mark.parametrize("path", FILES, ids=lambda each: each.stem)
def test_fact_file_is_valid(path: Path) -> None:
    facts = parse_image_facts(path.name, path.read_bytes())
    contracts = template_mesh().mesh.contracts
    assert "/" in facts.source or "." in facts.source
    assert [repository(each) for each in facts.images] == list(facts.images), "written out, without a tag"
    assert facts.contract is None or facts.contract in contracts
    assert not facts.login.keys() - {"user", "password", "database"}
    for contract, variables in facts.wants.items():
        for form in variables.values():
            assert form.format(**dict.fromkeys((*contracts[contract].fields, *contracts[contract].asks), "x"))
    assert facts.file_variable.format("X") != "X"


def test_an_image_has_one_file() -> None:
    counted = Counter(
        each for path in FILES for each in parse_image_facts(path.name, path.read_bytes()).images
    )
    assert [each for each, number in counted.items() if number > 1] == []
    assert len(FILES) >= 60


def test_publisher_rule_applies_to_all_its_images() -> None:
    """`linuxserver` has a rule for all of its images, and more on a few."""
    sonarr, bookstack = facts_of("lscr.io/linuxserver/sonarr"), facts_of("lscr.io/linuxserver/bookstack")
    assert sonarr is not None and bookstack is not None
    assert sonarr.file_for("API_KEY") == bookstack.file_for("API_KEY") == "FILE__API_KEY"
    assert (sonarr.port, bookstack.port) == (None, 80)
    assert facts_of("docker.io/example/forge") is None


@pytest.mark.parametrize("text", ["a: [", "images: [a]\nsource: b\ncolour: red\n", "- a\n"])
def test_invalid_fact_file_is_named_in_error(text: str) -> None:
    with pytest.raises(ValueError, match=r"x\.yaml"):
        parse_image_facts("x.yaml", text.encode())
