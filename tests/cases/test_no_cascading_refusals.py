"""One mistake causes one refusal, without follow-on errors."""

from __future__ import annotations

import pytest

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from tests.cases.mutations import mistakes
from tests.cases.support import HERE, mesh_files
from tests.template import TEMPLATE

pytestmark = pytest.mark.integration

BASE = mesh_files(HERE / "resolved" / "the-base")
TEMPLATE_FILES = dict(open_tree(TEMPLATE).files)
SAMPLE_INTERVAL = 30
"""Sampling interval for template mutations, which each resolve nine modules on three nodes."""


def refused(files: dict[str, bytes]) -> tuple[Refusal, ...]:
    mesh, refusals = load(files)
    return sort_refusals([*refusals, *resolve(mesh, Record()).refusals])


def cascading_mistakes(files: dict[str, bytes], file: str, every: int = 1) -> dict[str, list[str]]:
    """Return the mutations of `file` that cause more than one refusal."""
    found = {}
    for said, text in list(mistakes(files[file].decode()))[::every]:
        refusals = refused({**files, file: text.encode()})
        if len(refusals) > 1:
            found[said] = [f"{each.code}: {each.message}" for each in refusals]
    return found


@pytest.mark.parametrize("files", [BASE, TEMPLATE_FILES], ids=["base", "template"])
def test_base_and_template_resolve(files: dict[str, bytes]) -> None:
    assert refused(files) == ()


@pytest.mark.rule("B10")
@pytest.mark.parametrize("file", BASE)
def test_missing_file_causes_at_most_one_refusal(file: str) -> None:
    assert len(refused({name: blob for name, blob in BASE.items() if name != file})) <= 1


@pytest.mark.rule("B10")
@pytest.mark.parametrize("file", BASE)
@pytest.mark.system
def test_base_mutation_causes_at_most_one_refusal(file: str) -> None:
    assert cascading_mistakes(BASE, file) == {}


@pytest.mark.rule("B10")
@pytest.mark.parametrize("file", [each for each in TEMPLATE_FILES if each.endswith(".yaml")])
@pytest.mark.system
def test_template_mutation_causes_at_most_one_refusal(file: str) -> None:
    assert cascading_mistakes(TEMPLATE_FILES, file, SAMPLE_INTERVAL) == {}


@pytest.mark.rule("B10")
def test_missing_requirement_is_one_refusal_listing_all_uses() -> None:
    module = BASE["modules/postgres/module.yaml"].decode()
    gone = "".join(line for line in module.splitlines(keepends=True) if not line.startswith("  sql:"))
    (refusal,) = refused({**BASE, "modules/postgres/module.yaml": gone.encode()})
    assert refusal.code is Code.REFERENCE_UNKNOWN
    places = {str(each.at.keys[-1]) for each in refusal.related} | {str(refusal.at.keys[-1])}
    assert places == {"0", "at", "host", "port"}, "publish, the provisioner, and two served fields"


@pytest.mark.rule("B10")
def test_two_mistakes_are_two_refusals() -> None:
    module = BASE["modules/app/module.yaml"].decode()
    twice = module.replace("${key:value}", "${kex:value}").replace("${web:url}", "${web:urx}")
    refusals = refused({**BASE, "modules/app/module.yaml": twice.encode()})
    assert [each.code for each in refusals] == [Code.REFERENCE_UNKNOWN] * 2


@pytest.mark.rule("B22")
def test_the_order_of_the_files_changes_nothing() -> None:
    broken = {**BASE, "modules/app/module.yaml": b"module: [\n", "nodes/delphi.yaml": b"adress: 10.7.0.13\n"}
    found = [load(files)[1] for files in (broken, dict(reversed(broken.items())))]
    assert len(found[0]) >= 2
    assert sort_refusals(found[0]) == sort_refusals(found[1])
