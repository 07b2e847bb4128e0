"""Generate seeded edit sequences for a mesh with enough nodes that most edits leave some unaffected."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from copy import deepcopy
from random import Random
from typing import Any

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.cache import Cache
from tests.cases.support import HERE, mesh_files
from tests.core.data.histories import possible_facts
from tests.core.optional_services import FILES as OPTIONAL_SERVICES
from tests.template import TEMPLATE

Documents = dict[str, Any]
"""Files by path, as bytes or as JSON values."""

GIT_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM"
GATE = b"""\
module: gate
requires: {http: {host: port}}
provides: {forward-auth: {serves: {address: '${http:address}'}}}
"""
API = f"""\
module: api
containers:
  web: {{image: 'docker.io/library/api:1@sha256:{"0" * 64}', http: 80/up, update: start-first}}
""".encode()
CALLER = API.replace(b"module: api", b"module: caller\nrequires: {api: {module: http-service}}").replace(
    b"http: 80/up, update: start-first", b"env: {API: '${api:url}'}"
)
SERVICE_CALLS = {
    "modules/api/module.yaml": API,
    "modules/caller/module.yaml": CALLER,
    "assignments/n3/api.yaml": {"place": {}, "values": {"web.name": "api.example.org"}},
    "assignments/n7/caller.yaml": {"uses": []},
}
"""The files that `initial_mesh` lacks."""
SERVERS = {
    "postgres@n0": "the-base",
    "second@n1": "the-base",
    "lender@n2": "one-credential-for-all-consumers",
    "files@n3": "a-file-for-each-consumer",
}


def case_file(case: str, path: str) -> bytes:
    return mesh_files(HERE / "resolved" / case)[path]


def node_file(number: int) -> Documents:
    key = str(number).ljust(42, "A")
    keys = {"sign": f"ed25519:{key}A=", "seal": f"x25519:{key}E=", "epoch": 1}
    return {"address": f"10.7.{number // 250}.{number % 250 + 1}", "keys": keys}


def app_file(random: Random) -> Documents:
    name, (server,) = f"a{random.randrange(10**6)}", random.choices(list(SERVERS), [3, 2, 2, 1])
    return {"as": name, "values": {"web.name": f"{name}.example.org"}, "pins": {"database": server}}


def initial_mesh(random: Random) -> Documents:
    base = mesh_files(HERE / "resolved/the-meshs-own-git-and-its-accounts")
    found: Documents = {
        path: blob for path, blob in base.items() if path.startswith(("modules", "contracts"))
    }
    found |= {
        f"assignments/n0/{each}.yaml": base[f"assignments/delphi/{each}.yaml"] for each in ("edge", "vault")
    }
    found["assignments/n4/git.yaml"] = base["assignments/delphi/git.yaml"]
    for id_, case in SERVERS.items():
        name, node = id_.split("@")
        module = case_file(case, "modules/postgres/module.yaml")
        found[f"modules/{name}/module.yaml"] = module.replace(b": postgres\n", f": {name}\n".encode(), 1)
        found[f"assignments/{node}/{name}.yaml"] = {"place": {}}
    for path in ("modules/mail/module.yaml", "values/mail.yaml", "handed/relay.yaml"):
        found[path] = case_file("one-handed-value-for-many-nodes", path)
    found["mesh.yaml"] = base["mesh.yaml"] + b"rollout: {first: canary, then: [big], healthy: 10m}\n"
    if random.random() < 0.5:
        found["mesh.yaml"] += b"backup: {url: 'rest:https://backup.example.org/hellas'}\n"
        found["handed/backup-storage.yaml"] = found["handed/relay.yaml"]
    found |= {f"nodes/n{number}.yaml": node_file(number) for number in range(11)}
    found |= {f"assignments/n{number}/app.yaml": app_file(random) for number in range(4, 10)}
    found |= {path: text.encode() for path, text in OPTIONAL_SERVICES.items()}
    found["assignments/n8/wiki.yaml"] = {"auto-use": True}
    found |= {
        path: re.sub(rb"(?m)^  (trusted-)?prox(y|ies): .*\n", b"", (TEMPLATE / path).read_bytes())
        for path in ("contracts/route.yaml", "contracts/forward-auth.yaml")
    }
    found |= {"modules/gate/module.yaml": GATE, "assignments/n1/gate.yaml": {"place": {}}}
    # Sign-in needs an edge whose admin API is on a socket.
    edge = base["modules/edge/module.yaml"].replace(b"[https, api]", b"[https]\n    mounts: {/config: api}")
    found["modules/edge/module.yaml"] = edge.replace(b"port, listens: 2019, reach: local", b"directory")
    found["assignments/n5/app.yaml"]["values"]["web.sign-in"] = True
    found["nodes/n4.yaml"]["labels"] = ["canary", "big"]
    return found | {"assignments/n9/mail.yaml": {"uses": []}, "rotations.yaml": {}}


def edit(random: Random, files: Documents, deployed: Resolution) -> str:
    """Apply a random edit to `files`, and return its name."""
    number, name = random.randrange(20, 900), random.choice(sorted(deployed.mesh.nodes))
    path = random.choice([each for each in files if each.startswith("assign") and each.endswith("/app.yaml")])
    node, app, target = files[f"nodes/{name}.yaml"], files[path], f"assignments/{name}/app.yaml"
    secret = random.choice([id_ for id_, each in deployed.secrets.items() if each.rotation != "never"])
    server = "assignments/{1}/{0}.yaml".format(*random.choice(list(SERVERS)).split("@"))
    module = f"modules/{random.choice(['app', 'mail', 'second', 'lender'])}/module.yaml"

    api = files.get("assignments/n3/api.yaml", {"place": {}, "values": {}})

    def remove_node() -> Documents:
        own = [each for each in files if f"/{name}/" in each or each == f"nodes/{name}.yaml"]
        return {each: files.pop(each) for each in own}

    def rename_node() -> None:
        files.update({each.replace(name, f"n{number}"): value for each, value in remove_node().items()})
        node["was"] = name

    def toggle(where: Documents, key: str, value: object) -> None:
        if where.pop(key, None) is None:
            where[key] = value

    def substitute(file: str, old: str, new: str) -> None:
        files[file] = files[file].replace(old.encode(), new.encode(), 1)

    edits = {
        "value": lambda: app["values"].update({"web.name": f"w{number}.example.org"}),
        "shared value": lambda: files.update({"values/app.yaml": {"labels": {"big": {"workers": number}}}}),
        "setting": lambda: toggle(app["values"], "env.EXTRA", "x"),
        "shared setting": lambda: files.update({"values/app.yaml": {"mesh": {"env.EXTRA": f"x{number}"}}}),
        "sign-in": lambda: toggle(app["values"], "web.sign-in", True),
        "sign-in port": lambda: files["assignments/n1/gate.yaml"]["place"].update(http=30000 + number),
        "certificate": lambda: toggle(app["values"], "web.certificate", "relay"),
        "connects": lambda: toggle(app, "connects", [random.choice(["app", "second", f"node:{name}:22"])]),
        "called port": lambda: api["place"].update(http=32000 + number),
        "called name": lambda: api["values"].update({"web.name": f"api{number}.example.org"}),
        "called guard": lambda: toggle(api["values"], "web.allow", ["10.0.0.0/8"]),
        "called replica": lambda: toggle(api, "replicas", [name]),
        "caller": lambda: toggle(files, f"assignments/{name}/caller.yaml", {"uses": []}),
        "label": lambda: toggle(node, "labels", ["big"]),
        "assign": lambda: files.setdefault(target, app_file(random)),
        "unassign": lambda: files.pop(path) if "/n4/" not in path else None,
        "move": lambda: files.setdefault(target, files.pop(path)) if "/n4/" not in path else None,
        "pin": lambda: app.update(pins=app_file(random)["pins"]),
        "fresh": lambda: toggle(app, "fresh", True),
        "place": lambda: app.update(place={"data": f"/srv/{number}"}),
        "purge": lambda: files.update({"purges.yaml": sorted(deployed.record.orphans)[:2]}),
        "provider port": lambda: files[server]["place"].update(sql=31000 + number),
        "module": lambda: substitute(module, "    env:\n", f"    env:\n      V{number}: x\n"),
        "contract": lambda: substitute("contracts/postgres-database.yaml", "://", "x://"),
        "mesh": lambda: substitute("mesh.yaml", "mailbox: file:///", "mailbox: file:///x"),
        "rotate": lambda: toggle(files["rotations.yaml"], secret, number),
        "cut off": lambda: toggle(files["rotations.yaml"], "cut-off", {secret: []}),
        "hand": lambda: substitute("handed/relay.yaml", "sops:", "\nsops:"),
        "read handed": lambda: toggle(files, f"assignments/{name}/mail.yaml", {"uses": []}),
        "optional provider": lambda: toggle(files, "assignments/n1/post.yaml", {"uses": []}),
        "add node": lambda: files.update({f"nodes/n{number}.yaml": node_file(number)}),
        "remove node": lambda: name == "n4" or remove_node(),
        "rename node": lambda: f"@{name}" in f"{SERVERS}@n4" or rename_node(),
        "address": lambda: node.update(address=node_file(number)["address"]),
        "enrol": lambda: toggle(node, "keys", node_file(number)["keys"]),
        "git key": lambda: toggle(node.get("keys", {}), "git", GIT_KEY),
        "revoke": lambda: toggle(node, "state", "revoked"),
    }
    action = random.choice([*edits, "assign", "unassign", "move", "pin", "purge", "optional provider"])
    edits[action]()
    return action


def confirm_some(random: Random, record: Record) -> Record:
    facts = [*possible_facts(record), *(f"{id_}:done" for id_ in record.transfers)]
    return apply_confirmations(record, [each for each in facts if random.random() < 0.3])


def edit_sequence(seed: int, length: int = 30) -> Iterator[tuple[str, dict[str, bytes], Resolution]]:
    """Yield (edit, files, resolution) for the first commit and for each edit that is not refused."""
    random, cache = Random(seed), Cache()
    documents, deployed = initial_mesh(random) | SERVICE_CALLS, None
    for _ in range(length):
        changed = deepcopy(documents)
        action = edit(random, changed, deployed) if deployed else "first"
        files = {
            path: each if isinstance(each, bytes) else json.dumps(each).encode()
            for path, each in sorted(changed.items())
        }
        mesh, refused = load(files, cache)
        resolution = resolve(mesh, confirm_some(random, deployed.record) if deployed else EMPTY)
        if not (refused or resolution.refusals):
            documents, deployed = changed, resolution
            yield action, files, resolution
        assert deployed, (refused, resolution.refusals)
