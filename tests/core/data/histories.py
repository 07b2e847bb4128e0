"""Generate seeded histories of commits and node confirmations for one application and its providers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cache
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations, unconfirmed_moves
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, mesh_files

NODES = ("athens", "delphi", "sparta")
BASE = {path: blob.decode() for path, blob in mesh_files(HERE / "resolved/the-base").items()}
for _node in NODES:
    _key = _node.ljust(42, "A")
    BASE[f"nodes/{_node}.yaml"] += f"keys: {{sign: 'ed25519:{_key}A=', seal: 'x25519:{_key}E=', epoch: 1}}\n"


class Commit(Struct, frozen=True):
    """The settings that a history varies."""

    assigned: bool = True
    module: str = "app"
    node: str = "athens"
    directory: str = "data"
    path: str | None = None
    provider: str = "postgres"
    server_node: str = "sparta"
    athens: str = "athens"
    revoked: bool = False
    fresh: bool | tuple[str, ...] = False
    moved: bool | tuple[str, ...] = False
    purges: tuple[str, ...] = ()
    major: int = 17
    server_moved: bool = False


class HistoryStep(Struct, frozen=True):
    action: str
    commit: Commit
    before: Record
    resolution: Resolution


@cache
def load_commit(commit: Commit) -> Mesh:
    files = {path: text for path, text in BASE.items() if "/app" not in path and "/postgres.yaml" not in path}
    files["purges.yaml"] = json.dumps(commit.purges)
    node = files.pop("nodes/athens.yaml") + ("state: revoked\n" if commit.revoked else "")
    files[f"nodes/{commit.athens}.yaml"] = node + ("" if commit.athens == "athens" else "was: athens\n")

    servers = {"postgres": commit.server_node, "second": "delphi", "third": "sparta"}
    for name, at in servers.items():
        module = BASE["modules/postgres/module.yaml"].replace("module: postgres\n", f"module: {name}\n")
        server: dict[str, object] = {"as": f"{name}_server"}
        if name == "postgres":
            module = module.replace(":17.6@sha256:00", f":{commit.major}.6@sha256:{commit.major}")
            server |= {"place": {"data": f"/srv/pg{commit.major}"}} | (
                {"moved": ["data"]} if commit.server_moved else {}
            )
        files[f"modules/{name}/module.yaml"] = module
        files[f"assignments/{at}/{name}.yaml"] = json.dumps(server)

    module = BASE["modules/app/module.yaml"].replace("module: app", f"module: {commit.module}")
    module = module.replace("{module: secret}", "{module: secret, takes: never}")
    if commit.directory != "data":
        module = module.replace("  data:     {", "  files: {was: data, ").replace(": data}", ": files}")
    files[f"modules/{commit.module}/module.yaml"] = module
    settings = {
        "as": "app_athens",
        "values": {"web.name": "app.example.org"},
        "pins": {"database": f"{commit.provider}@{servers[commit.provider]}"},
        "place": commit.path and {commit.directory: commit.path},
    }
    for key, names in (("fresh", commit.fresh), ("moved", commit.moved)):
        settings[key] = (
            names
            if isinstance(names, bool)
            else [commit.directory if each == "data" else each for each in names]
        )
    if commit.moved is True:
        settings["moved"] = {"data": True}
    if commit.assigned:
        at = commit.athens if commit.node == "athens" else commit.node
        files[f"assignments/{at}/{commit.module}.yaml"] = json.dumps(
            {key: each for key, each in settings.items() if each}
        )
    mesh, refusals = load({path: text.encode() for path, text in files.items()})
    assert not refusals, refusals
    return mesh


def edit(random: Random, commit: Commit, record: Record) -> tuple[str, Commit]:
    """Return a random action and the commit that it produces."""
    names = random.choice([True, ("data",), ("database",), ("data", "database")])
    orphans = sorted({*record.orphans, *record.purging})
    actions = {
        "assign": (0 if commit.assigned else 30, {"assigned": True}),
        "unassign": (4, {"assigned": False}),
        "move": (8, {"node": random.choice(NODES)}),
        "place": (6, {"path": random.choice([None, "/srv/a", "/srv/a/", "/srv/b"])}),
        "pin": (8, {"provider": random.choice(["postgres", "second", "third"])}),
        "rename module": (2, {"module": random.choice(["app", "site"])}),
        "rename requirement": (2, {"directory": random.choice(["data", "files"])}),
        "rename node": (1, {"athens": "attica"}),
        "revoke": (1, {"revoked": not commit.revoked}),
        "fresh": (3, {"fresh": random.choice([names, names, ("key",)])}),
        "moved": (8, {"moved": names, "server_moved": random.random() < 0.5}),
        "purge": (5, {"purges": tuple(each for each in orphans if random.random() < 0.5)}),
        "move provider": (2, {"server_node": random.choice(NODES[1:])}),
        "upgrade": (1, {"major": random.choice([16, 17])}),
    }
    (action,) = random.choices(list(actions), [weight for weight, _ in actions.values()])
    return action, replace(commit, **actions[action][1])


def possible_facts(record: Record) -> list[str]:
    stopped = (id_ for entry in record.assignments.values() for id_ in entry.ran_as)
    facts = {*record.purging, *stopped, *unconfirmed_moves(record)}
    return sorted(facts)


def history(seed: int, length: int = 25) -> Iterator[HistoryStep]:
    """Yield `length` resolved commits. A refused commit is yielded, but the history continues without it."""
    random, deployed = Random(seed), [Commit(major=16)]
    record = resolve(load_commit(deployed[0]), Record()).record
    for _ in range(length):
        if random.random() < 0.4:
            record = apply_confirmations(
                record, [each for each in possible_facts(record) if random.random() < 0.8]
            )
        before = record
        if random.random() < 0.5:
            outcomes = {False: "done", True: random.choice(["done", "cancelled"])}
            receipts = [f"{id_}:{outcomes[each.spec.cancelled]}" for id_, each in record.transfers.items()]
            record = apply_confirmations(record, receipts)
        commit = deployed[-1]
        if random.random() < 0.7:
            commit = replace(commit, fresh=False, moved=False, server_moved=False, purges=())
        for _ in range(random.choice([1, 1, 2])):
            action, commit = edit(random, commit, record)
        if random.random() < 0.15:
            # A node rename cannot be reverted.
            action, commit = (
                "revert",
                replace(random.choice(deployed[-3:-1] or deployed), athens=commit.athens),
            )
        resolution = resolve(load_commit(commit), record)
        yield HistoryStep(action, commit, before, resolution)
        if not resolution.refusals:
            record = resolution.record
            deployed.append(commit)
