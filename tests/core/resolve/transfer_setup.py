"""A mesh with backups, and the commits that start its transfers."""

from __future__ import annotations

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model.record import Record
from tests.cases.support import HERE
from tests.core.commit_sequence import (
    AT_SPARTA,
    MOVED,
    PINNED,
    STORE,
    resolve_next,
)
from tests.core.data.histories import BASE, NODES
from tests.core.resolve.support import APP

DATA, CLUSTER = "/var/lib/mesh/app/data", "/var/lib/mesh/postgres/data"
SERVER, POSTGRES = "assignments/sparta/postgres.yaml", "modules/postgres/module.yaml"
SETTINGS = AT_SPARTA[APP] + "as: app_athens\n"
MESH_YAML = BASE["mesh.yaml"]
START = {
    **{f"nodes/{name}.yaml": BASE[f"nodes/{name}.yaml"] for name in NODES},
    "mesh.yaml": MESH_YAML + "backup: {url: 'rest:https://backup.example.org/hellas'}\n",
    "handed/backup-storage.yaml": (
        HERE / "resolved/one-handed-value-for-many-nodes/handed/relay.yaml"
    ).read_text(),
    STORE: "",
    APP: SETTINGS,
    "modules/idle/module.yaml": "module: idle\ncontainers: {idle: {image: 'docker.io/a/idle:1@sha256:"
    + "0" * 64
    + "'}}\n",
    "assignments/athens/idle.yaml": "",
}
MOVE = {APP: None, MOVED: SETTINGS}
PLACE = {APP: SETTINGS + "place: {data: /srv/app}\n"}
PIN = {APP: PINNED}
UPGRADE = {
    POSTGRES: BASE[POSTGRES]
    .replace(":17.6@sha256:00", ":18.1@sha256:18")
    .replace("env:\n", "env:\n      PGDATA: /var/lib/postgresql/data\n")
}
MOVE_SERVER = {
    SERVER: None,
    "assignments/athens/postgres.yaml": "holds: [mesh-store]\nas: postgres_sparta\n",
    APP: SETTINGS.replace("@sparta", "@athens"),
}


def restore(request: int = 1) -> str:
    return SETTINGS + f"restore: {{point: 4f2a9c1e, request: {request}}}\n"


def revoke(node: str) -> dict[str, str]:
    return {f"nodes/{node}.yaml": BASE[f"nodes/{node}.yaml"] + "state: revoked\n"}


def deploy(record: Record, *changes):
    resolution, codes = resolve_next(record, START, *changes)
    assert not codes, resolution.refusals
    return resolution


def transfers(record: Record, identity: str = "app_athens"):
    return [each.spec for each in record.transfers_of(identity)]


def end(record: Record, *outcomes: str, identity: str = "app_athens") -> Record:
    ended = zip(transfers(record, identity), outcomes, strict=False)
    return apply_confirmations(record, [f"{each.id}:{outcome}" for each, outcome in ended])
