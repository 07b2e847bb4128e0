"""A refusal for an unknown name suggests the closest match."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, mesh_files

BASE = mesh_files(HERE / "resolved" / "the-base")
ASSIGNMENT = "assignments/athens/app.yaml"
ADA = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIMGrAgoY5ZOmqbCwUvLwJ3tQMxKMEYLiBoEtZ6ooJ7wz ada"
APP, POSTGRES = "modules/app/module.yaml", "modules/postgres/module.yaml"


@dataclass(frozen=True)
class Typo:
    """A typo that replaces `right` with `wrong` in `file`, and the expected suggestion `meant`."""

    file: str
    right: str
    wrong: str
    meant: str


TYPOS = {
    "requirement": Typo(APP, "${database:user}", "${databse:user}", "database"),
    "field": Typo(APP, "${database:user}", "${database:usr}", "user"),
    "contract": Typo(APP, "{module: postgres-database}", "{module: postgres-databse}", "postgres-database"),
    "provision": Typo(POSTGRES, "  postgres-database:", "  postgres-databse:", "postgres-database"),
    "served field": Typo(POSTGRES, "database: '${", "databse: '${", "database"),
    "ask": Typo(APP, "upstream:", "upstrem:", "upstream"),
    "accepted ask": Typo(POSTGRES, "accepts: {extensions:", "accepts: {extension:", "extensions"),
    "port": Typo(APP, "publish: [http]", "publish: [htp]", "http"),
    "mount": Typo(APP, "{/data: data}", "{/data: dat}", "data"),
    "seat of a module": Typo(POSTGRES, "seats: [mesh-store]", "seats: [mesh-stor]", "mesh-store"),
    "seat held": Typo("assignments/sparta/postgres.yaml", "mesh-store", "mesh-stor", "mesh-store"),
    "key": Typo(APP, "containers:", "contaners:", "containers"),
    "key below": Typo(APP, "    publish:", "    publsh:", "publish"),
    "adapter": Typo(POSTGRES, "adapter: postgres", "adapter: postgre", "postgres"),
    "value key": Typo(ASSIGNMENT, "web.name", "web.nam", "web.name"),
    "shared value": Typo("values/app.yaml", "", "mesh: {worker: 3}\n", "workers"),
    "pin": Typo(ASSIGNMENT, "values:", "pins: {databse: postgres@sparta}\nvalues:", "database"),
    "pinned to": Typo(
        ASSIGNMENT, "values:", "pins: {database: postgres@sprta}\nvalues:", "postgres@sparta"
    ),
    "place": Typo(ASSIGNMENT, "values:", "place: {dat: /srv}\nvalues:", "data"),
    "module of a spread": Typo("spreads/all.yaml", "", "module: ap\nlabel: edge\n", "app"),
    "module assigned": Typo("assignments/delphi/postgre.yaml", "", "uses: []\n", "postgres"),
    "node": Typo("assignments/delpi/postgres.yaml", "", "uses: []\n", "delphi"),
    "module of values": Typo("values/ap.yaml", "", "mesh: {workers: 3}\n", "app"),
    "assignment chosen": Typo(
        "mesh.yaml", "domain:", "choose: {postgres-database: postgres@sprta}\ndomain:", "postgres@sparta"
    ),
    "contract chosen": Typo(
        "mesh.yaml", "domain:", "choose: {postgres-databse: postgres@sparta}\ndomain:", "postgres-database"
    ),
    "contract of a seat": Typo("mesh.yaml", "domain:", "seats: {mine: rout}\ndomain:", "route"),
    "label of a rollout": Typo("mesh.yaml", "domain:", "rollout: {first: edg}\ndomain:", "edge"),
    "handed name": Typo(
        "mesh.yaml", "domain:", "registries: {docker.io: {credential: rely}}\ndomain:", "relay"
    ),
    "secret rotated": Typo("rotations.yaml", "", "app@athens.databse: 1\n", "database"),
    "secret revealed": Typo("reveals.yaml", "", f"app@athens.ky: {ADA}\n", "key"),
    "format": Typo(
        APP, "    publish:", "    files: {/etc/a.conf: {yml: {a: 1}}}\n    publish:", "yaml"
    ),
    "kind": Typo(APP, "{module: postgres-database}", "{modul: postgres-database}", "module"),
    "type": Typo("contracts/route.yaml", "upstream: {type: string", "upstream: {typ: string", "type"),
    "container": Typo(APP, "    publish:", "    after: [ap]\n    publish:", "app"),
}  # fmt: skip


@pytest.mark.rule("B10")
@pytest.mark.parametrize("what", TYPOS)
def test_closest_match_is_suggested(what: str) -> None:
    slip = TYPOS[what]
    before = BASE.get(slip.file, b"").decode()
    assert slip.right in before
    files = {
        **BASE,
        "nodes/delphi.yaml": BASE["nodes/delphi.yaml"] + b"labels: [edge]\n",
        "handed/relay.yaml": b"id: ENC[a]\nvalue: ENC[b]\nsops: {mac: 'ENC[c]'}\n",
        slip.file: before.replace(slip.right, slip.wrong, 1).encode() if before else slip.wrong.encode(),
    }
    mesh, refusals = load(files)
    found = sort_refusals([*refusals, *resolve(mesh, Record()).refusals])
    said = [
        " ".join([each.message, *(f"{way.text} {way.command}" for way in each.answers)]) for each in found
    ]
    assert any(f"did you mean `{slip.meant}`" in each for each in said), said
