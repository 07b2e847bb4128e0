"""Every bundled module resolves, both with only its required providers and with all optional ones."""

from __future__ import annotations

import json
from functools import cache
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.path_warnings import unmounted_path_warnings
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.apps.bundled import read_module
from tests.apps.grades import grading
from tests.template import TEMPLATE, bundled_module

_EXAMPLES = {"email": "ada@example.org", "uri": "https://example.org/path", "hostname": "example.org"}


@cache
def providers() -> dict[str, str]:
    """Return the first bundled provider of each contract."""
    return {
        each: name for name in reversed(shipped_modules()) for each in read_module(name).get("provides", ())
    }


def assign(assignments: dict[str, Any], module: str, with_optional: bool = False) -> None:
    """Add an assignment of the module and of each provider that it needs."""
    if module in assignments:
        return
    definition, values, place, uses = read_module(module), {}, {}, []
    assignments[module] = {
        "holds": definition.get("seats", []),
        "values": values,
        "place": place,
        "uses": uses,
    }
    if any("host" in job for job in definition.get("jobs", {}).values()):
        assignments[module]["grants"] = ["host-job"]
    if module == "alerts":  # each of its destinations is optional, but it needs one
        values |= {"email": _EXAMPLES["email"], "server": _EXAMPLES["hostname"]}
    if "edge-certificate" in definition.get("provides", ()):
        assign(assignments, providers()["route"])
    for name, requirement in definition.get("requires", {}).items():
        contract = requirement.get("module")
        if requirement.get("optional"):
            if not with_optional or (contract and contract not in providers()):
                continue
            uses.append(name)
        if contract:
            assign(assignments, providers()[contract])
        if requirement.get("sign-in"):
            assign(assignments, providers()["forward-auth"])
        if contract == "route":
            values[f"{name}.name"] = f"{module}-{name}.example.org"
        elif requirement.get("host") == "access":
            place[name] = f"/srv/{module}/{name}"
        elif requirement.get("host") == "device":
            place[name] = f"/dev/{name}"
            assignments[module].setdefault("grants", []).append(f"device:{name}")
        elif "operator" in requirement and "default" not in requirement:
            values[name] = _EXAMPLES.get(requirement["operator"].get("format"), "example")


@pytest.mark.parametrize("module", shipped_modules())
def test_module_resolves(module: str) -> None:
    shared = [TEMPLATE / "mesh.yaml", TEMPLATE / "nodes/delphi.yaml", *TEMPLATE.glob("contracts/*")]
    with grading(module, "resolves"):
        for with_optional in (False, True):
            files = {str(each.relative_to(TEMPLATE)): each.read_bytes() for each in shared}
            assignments: dict[str, Any] = {}
            assign(assignments, module, with_optional)
            assign(assignments, "gitmesh-vault")
            assign(assignments, "gitmesh-controller")
            for name, each in assignments.items():
                files |= bundled_module(name) | {f"assignments/delphi/{name}.yaml": json.dumps(each).encode()}
            mesh, refusals = load(files)
            handed = {
                f"{name}@delphi.{key}": "0" * 64
                for name in assignments
                for key, each in read_module(name).get("requires", {}).items()
                if each.get("source") == "operator"
            }
            resolution = resolve(replace(mesh, handed=handed), Record())
            assert [(each.code, each.message) for each in (*refusals, *resolution.refusals)] == []
            assert list(unmounted_path_warnings(resolution)) == []
            assert f"{module}@delphi" in build_declarations(resolution)["delphi"].assignments
