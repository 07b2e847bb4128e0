"""The resolver handles hostile or careless patterns, locations, names and vendored modules."""

from __future__ import annotations

import pytest

from gitmesh.core.contract.patterns import pattern_problem
from gitmesh.core.contract.values import check_value
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.core.plan.node_plan import plan_node
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.catalogues import digest
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, mesh_files, refusals_of

PATTERNS = [
    ("[a-z]+", "abc\n"),
    ("[a-z]+$", "abc\n"),
    ("^[a-z]+$", "abc\nADMIN=1"),
    ("[a-z]+", "ABCabc"),  # a search would find it
    ("[a-z]+", "abcABC"),  # and so would a match from the beginning
    ("b", "abc"),
    ("a|ab", "abc"),
    (r"\d+", "٣"),  # an Arabic digit
    (r"\w+", "ä"),
    (".+", "a\nb"),
    (".+", "a\u2028b"),
    ("[^x]+", "a\0b"),
]


@pytest.mark.rule("S22")
@pytest.mark.parametrize(("pattern", "value"), PATTERNS)
def test_row_22_pattern_matches_the_whole_value_in_ascii_mode(pattern: str, value: str) -> None:
    assert pattern_problem(pattern) is None
    assert check_value({"type": "string", "pattern": pattern}, value) is not None


@pytest.mark.rule("S22")
@pytest.mark.parametrize("pattern", ["a$b", "a^", "(?m)^a$", r"\Aa\Z", r"a\b"])
def test_row_22_ambiguous_anchor_is_refused(pattern: str) -> None:
    assert pattern_problem(pattern) is not None


CONFLICTS = {
    "place-held--in-another-directory": ("app@sparta.data", "postgres@sparta.data"),
    "port-held--by-a-placed-one": ("edge@delphi.https", "app@delphi.http"),
    "name-held--by-another-app": ("app@sparta.web.name", "app@athens"),
}


@pytest.mark.rule("S37")
@pytest.mark.parametrize("case", CONFLICTS)
def test_row_37_conflict_names_both_assignments(case: str) -> None:
    _, refusals = refusals_of(HERE / "refused" / case)
    mine, other = CONFLICTS[case]
    assert len(refusals) == 1
    assert refusals[0].subject == mine and other in refusals[0].message
    assert refusals[0].related and refusals[0].at.file != refusals[0].related[-1].at.file


def refused(files: dict[str, bytes]) -> tuple[Refusal, ...]:
    mesh, found = load(files)
    return sort_refusals([*found, *resolve(mesh, EMPTY).refusals])


@pytest.mark.rule("S37")
def test_row_37_identical_directories_conflict() -> None:
    files = mesh_files(HERE / "refused/place-held--in-another-directory")
    place = b"/var/lib/mesh/postgres/data/app"
    assert place in files["assignments/sparta/app.yaml"]
    files["assignments/sparta/app.yaml"] = files["assignments/sparta/app.yaml"].replace(place, place[:-4])
    assert [each.code for each in refused(files)] == [Code.PLACE_HELD]


@pytest.mark.integration
@pytest.mark.rule("S62")
@pytest.mark.parametrize(
    ("number", "requirement", "code"),
    [
        (100_000, "module: postgres-database", Code.FILE_TOO_LARGE),
        (3_900, "module: postgres-database", Code.AS_NEEDED),
        (2_800, "module: route, upstream: x", Code.ASK_TYPE),
        (2_800, "host: port, listens: 80", Code.PORTS_EXHAUSTED),
    ],
)
@pytest.mark.system(except_for=["100000-*", "3900-*", "*-ports-exhausted"])
def test_row_62_module_with_too_many_requirements_is_refused(
    number: int, requirement: str, code: Code
) -> None:
    """Each count is near or above the file size limit."""
    files = mesh_files(HERE / "refused/name-held--by-another-app")
    many = "".join(f"  r{each}: {{{requirement}}}\n" for each in range(number))
    files["modules/app/module.yaml"] = f"module: app\nrequires:\n{many}".encode()
    assert code in {each.code for each in refused(files)}


@pytest.mark.rule("S63", "G15")
@pytest.mark.parametrize("change", ["edited", "added", "removed", "renamed"])
def test_row_63_modified_vendored_module_is_refused(change: str) -> None:
    files = mesh_files(HERE / "refused/catalogue-changed--a-vendored-file-edited")
    top = "catalogue/shop/"
    other = f"{top}contracts/other.yaml"
    files[other] = b"contract: other\nabout: Another.\nfields: {number: {type: string}}\n"
    right = digest({path.removeprefix(top): blob for path, blob in files.items() if path.startswith(top)})
    files["catalogue.yaml"] = files["catalogue.yaml"].replace(b"2" * 64, right.encode())
    assert Code.CATALOGUE_CHANGED not in {each.code for each in refused(files)}
    if change == "edited":
        files[other] += b"# a line more\n"
    elif change == "added":
        files[other.replace("other", "third")] = files[other].replace(b": other", b": third")
    else:
        blob = files.pop(other)
        if change == "renamed":
            files[other.replace("other", "fourth")] = blob
    assert Code.CATALOGUE_CHANGED in {each.code for each in refused(files)}


@pytest.mark.rule("S63", "S64")
def test_row_63_new_capability_needs_a_grant_and_is_planned() -> None:
    files = mesh_files(HERE / "refused/grant-missing--a-capability")
    wanting = files["modules/app/module.yaml"]
    plain = wanting.replace(b"    capabilities: [NET_ADMIN]\n", b"")
    before = resolved({**files, "modules/app/module.yaml": plain})
    assert [each.code for each in refused(files)] == [Code.GRANT_MISSING]
    (assignment,) = [path for path in files if path.startswith("assignments/") and path.endswith("/app.yaml")]
    granted = resolved({**files, assignment: files[assignment] + b"grants: [cap:NET_ADMIN]\n"})
    node = assignment.split("/")[1]
    (planned,) = plan_node(build_declarations(before)[node], build_declarations(granted)[node])
    assert [(step.verb, step.why) for step in planned.steps] == [(Verb.RECREATE, ("capabilities",))]


def resolved(files: dict[str, bytes]) -> Resolution:
    mesh, found = load(files)
    resolution = resolve(mesh, EMPTY)
    assert not found and not resolution.refusals
    return resolution


@pytest.mark.rule("S50", "C9")
def test_row_50_moving_the_vault_is_refused_with_instructions() -> None:
    _, refusals = refusals_of(HERE / "refused/seat-break-glass--the-vault-to-another-node")
    (refusal,) = refusals
    assert refusal.code is Code.SEAT_BREAK_GLASS
    assert "mesh-vault" in refusal.message and "vault@delphi" in refusal.message
    assert any((each.command or "") == "gitmesh explain seat-break-glass" for each in refusal.answers)


def test_regaining_dropped_capabilities_is_planned() -> None:
    files = mesh_files(HERE / "refused/grant-missing--a-capability")
    path, versions = "modules/app/module.yaml", []
    for line in (b"keep-capabilities: []", b""):
        module = files[path].replace(b"capabilities: [NET_ADMIN]", line)
        versions.append(build_declarations(resolved({**files, path: module})))
    before, after = versions
    (planned,) = (each for node in before for each in plan_node(before[node], after[node]))
    assert [(step.verb, step.why) for step in planned.steps] == [(Verb.RECREATE, ("keep-capabilities",))]
