"""Compare the example mesh's declarations with its reference declarations, listing each difference.

The reference predates the current formats: logins were part of secrets, and answers named their consumers
differently. Both sides are therefore normalised to text that shows each hole as its kind and owner.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.resolver import resolve
from tests.core.resolve.test_example_mesh import loaded

NODES = ("athens", "sparta", "delphi")


@pytest.fixture(scope="module")
def composed(example_mesh: Path) -> dict[str, Json]:
    return {
        node: encode(each)
        for node, each in build_declarations(resolve(loaded(example_mesh), Record())).items()
    }


def text_of(value: Json) -> str:
    """Normalise text with holes from either format."""
    match value:
        case list():
            return "".join(map(text_of, value))
        case {"text": text}:
            return text_of(text)
        case {"secret": str(id_), "part": "login"} | {"login": str(id_)}:
            return f"<login {id_}>"
        case {"secret": str(id_)}:
            return f"<{id_}>"
        case {"answer": {"by": by, "field": field}}:
            return f"<{by} {field}>"
        case str():
            return value
    return json.dumps(value)


def tree_of(value: Json, holes: Json = None, at: str = "") -> Json:
    """Normalise a structured file's content with `text_of`."""
    if at in (holes or {}):
        return text_of(holes[at])
    match value:
        case dict() if not value.keys() & {"secret", "login", "answer", "text"}:
            keys = {key: key.replace("~", "~0").replace("/", "~1") for key in value}
            return {key: tree_of(each, holes, f"{at}/{keys[key]}") for key, each in value.items()}
        case list() if not any(
            isinstance(each, dict) and each.keys() & {"secret", "login", "answer"} for each in value
        ):
            return [tree_of(each, holes, f"{at}/{number}") for number, each in enumerate(value)]
    return text_of(value)


def file_of(spec: Json) -> Json:
    """Return a file's text or tree, or "copied" for a verbatim file."""
    if "from" in spec or "content" in spec:
        return "copied"
    if "format" in spec and spec["format"] != "text":
        return tree_of(spec["tree"], spec.get("holes"))
    structured = [spec[each] for each in ("yaml", "json", "properties", "ini", "env", "toml") if each in spec]
    return tree_of(structured[0]) if structured else text_of(spec["text"])


def container_of(spec: Json) -> dict[str, Json]:
    """Normalise the container settings that both formats contain."""
    return {
        "image": spec["image"],
        "user": spec.get("user"),
        "reads-as": spec.get("reads-as", spec.get("user", "0:0")),
        "command": [text_of(each) for each in spec.get("command", ())],
        "env": {key: text_of(each) for key, each in spec.get("env", {}).items()},
        "env-file": {key: text_of(each) for key, each in _env_file(spec).items()},
        "files": {path: file_of(each) for path, each in spec.get("files", {}).items()},
        "mounts": dict(_mounts(spec)),
        "publish": sorted(
            [
                each.get("node", each.get("port")),
                each.get("container", each.get("listens")),
                each["protocol"],
                each["reach"],
            ]
            for each in spec.get("publish", ())
        ),
    }


def _env_file(spec: Json) -> dict[str, Json]:
    said: dict[str, Json] = spec.get("env-file", {})
    return said["env"] if "reason" in said else said


def consumers_of(spec: Json) -> dict[str, Json]:
    """Return the values that an assignment serves, by contract and consumer."""
    return {
        f"{contract} for {each.get('for', each.get('to'))}": {
            "as": each["as"],
            "serves": {key: text_of(value) for key, value in each.get("serves", {}).items()},
        }
        for contract, provision in spec.get("provides", {}).items()
        for each in provision.get("consumers", ())
    }


def _mounts(spec: Json) -> Iterator[tuple[str, str]]:
    for path, each in spec.get("mounts", {}).items():
        location = each if isinstance(each, str) else each.get("location", each.get("from"))
        # The reference names volumes by module only, so two on one machine would collide.
        yield path, location.replace("volume:immich_athens-", "volume:immich-")


@pytest.mark.parametrize("node", NODES)
@pytest.mark.rule("B15", "B17", "B20", "A5", "A13")
def test_assignments_match_reference_declarations(
    composed: dict[str, Json], example_mesh: Path, node: str
) -> None:
    by_hand = json.loads((example_mesh / f"declarations/decl-{node}.json").read_text())
    found = composed[node]
    assert found["hosts"] == by_hand["hosts"]
    assert found["assignments"].keys() == by_hand["assignments"].keys()
    for id_, expected in by_hand["assignments"].items():
        spec = found["assignments"][id_]
        assert spec["as"] == expected["as"]
        directories = {
            each["location"]: {"owner": each["owner"], "mode": each["mode"]}
            for each in spec.get("directories", {}).values()
        }
        assert directories == expected.get("directories", {}), id_
        containers = {name: container_of(each) for name, each in spec.get("containers", {}).items()}
        assert containers == {
            name: container_of(each) for name, each in expected.get("containers", {}).items()
        }, id_
        served = consumers_of(spec)
        for to, consumer in consumers_of(expected).items():
            assert served[to] == consumer, to


def test_every_example_module_is_assigned(composed: dict[str, Json], example_mesh: Path) -> None:
    modules = {each.name for each in (example_mesh / "modules").iterdir()}
    assigned = {id_.partition("@")[0] for each in composed.values() for id_ in each["assignments"]}
    assert len(modules) == 21
    assert assigned == modules
