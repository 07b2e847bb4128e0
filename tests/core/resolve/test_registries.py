"""Declaring image registries and their credentials to nodes (C4, G17)."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import RegistrySpec, SecretHole, TextWithHoles
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.node_plan import plan_node
from gitmesh.deploy.slices import build_slices
from gitmesh.trust.keys import SealingKey, SigningKey
from tests.cases.support import mesh_files
from tests.core.resolve.support import BASE_CASE, declarations, resolved
from tests.whole_documents import declaration_blob

HANDED = "id: ENC[a]\nvalue: ENC[b]\nsops: {mac: 'ENC[c]'}\n"


def with_registries(said: str) -> dict[str, str | None]:
    """Return changes that set `registries` in the base mesh, whose images are all on docker.io."""
    mesh = mesh_files(BASE_CASE)["mesh.yaml"].decode()
    return {"mesh.yaml": f"{mesh}registries: {said}\n", "handed/hub.yaml": HANDED}


HUB = with_registries("{docker.io: {mirror: 'm.example.org:5000/x', credential: hub}}")


@pytest.mark.rule("G17")
@pytest.mark.rule("C4")
def test_credential_reaches_only_nodes_that_pull() -> None:
    idle = {"nodes/idle.yaml": "address: 10.7.0.99\n"}
    found = declarations({**HUB, **idle})
    for node in ("athens", "sparta", "delphi"):
        id_ = f"mesh@{node}.hub"
        hole = TextWithHoles((SecretHole(id_),))
        assert found[node].registries == {"docker.io": RegistrySpec("m.example.org:5000/x", hole)}
        assert [each for each in found[node].secrets if each.startswith("mesh@")] == [id_]
        assert found[node].secrets[id_].role == "own"
    assert found["idle"].registries == {} and found["idle"].secrets == {}


@pytest.mark.rule("C4")
def test_vault_slice_names_credential_owner_and_file(tmp_path: Path) -> None:
    files: dict[str, str | None] = {**HUB}
    for number, node in enumerate(("athens", "sparta", "delphi")):
        sign, seal = SigningKey.generate().public_text, SealingKey.generate().public_text
        keys = f"{{sign: '{sign}', seal: '{seal}', epoch: 1}}"
        files[f"nodes/{node}.yaml"] = f"address: 10.7.0.{11 + number}\nkeys: {keys}\n"
    resolution, refusals = resolved(files)
    assert refusals == ()
    declarations = build_declarations(resolution)
    blobs = {node: declaration_blob(each) for node, each in declarations.items()}
    told = build_slices(resolution, declarations, blobs)
    secret = told["delphi"]["secrets"]["mesh@athens.hub"]
    assert secret["kind"] == "handed" and secret["rotation"] == "never"
    assert secret["handed_sha256"] == resolution.mesh.handed["hub"]
    assert secret["recipients"] == [{"node": "athens", "role": "own"}]
    assert told["athens"]["secrets"]["mesh@athens.hub"]["role"] == "own"
    assert "mesh@athens.hub" not in told["sparta"]["secrets"]


@pytest.mark.rule("G2")
def test_registry_change_is_planned_without_recreation() -> None:
    plain, mirrored = declarations()["athens"], declarations(HUB)["athens"]
    (planned,) = plan_node(plain, mirrored)
    assert planned.assignment == "mesh@athens"
    told = {(each.verb, each.subject) for each in planned.steps}
    assert (Verb.CHANGE_REGISTRY, "docker.io") in told
    assert "mesh@athens.hub" in {subject for _, subject in told}, "and the secret that it needs"
    assert plan_node(mirrored, mirrored) == ()
    assert [each.assignment for each in plan_node(mirrored, plain)] == ["mesh@athens"]


@pytest.mark.parametrize(
    "mirror",
    [
        "https://mirror.example.org",
        "Mirror.example.org",
        "mirror.example.org/",
        "user@mirror.example.org",
        "-x",
    ],
)
def test_a_mirror_is_a_host_and_a_path(mirror: str) -> None:
    _, refusals = resolved(with_registries(f"{{docker.io: {{mirror: '{mirror}'}}}}"))
    assert [each.code for each in refusals] == [Code.SCHEMA]


def test_module_name_mesh_is_reserved() -> None:
    _, refusals = resolved({"modules/mesh/module.yaml": "module: mesh\n"})
    assert [each.code for each in refusals] == [Code.SCHEMA]
    assert "`mesh` is reserved" in refusals[0].message


def test_host_job_needs_no_registry() -> None:
    edge = mesh_files(BASE_CASE)["modules/edge/module.yaml"].decode()
    job = "jobs:\n  trim: {at: daily, host: [fstrim, '/']}\n"
    granted = {"assignments/delphi/edge.yaml": "holds: [mesh-edge]\ngrants: [host-job]\n"}
    found = declarations({**HUB, **granted, "modules/edge/module.yaml": edge + job})["delphi"].registries
    assert found.keys() == {"docker.io"}
