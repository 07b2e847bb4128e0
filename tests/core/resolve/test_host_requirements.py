"""Host and mesh requirements: facts, machines, access and placement (B6, B15, B16, B18)."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from gitmesh.core.model.refusal import Code
from tests.cases.support import mesh_files
from tests.core.definitions import IMAGE
from tests.core.resolve.support import APP, BASE_CASE, declarations, resolved
from tests.real import PROJECT

NAME = "web.name: app.example.org"


def app(requires: str = "", mounts: str = "", env: str = "") -> dict[str, str | None]:
    """Return the base app with extra requirements, mounts and environment variables."""
    text = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    text = text.replace("  http: ", f"{requires}  http: ")
    text = text.replace("{/data: data}", f"{{/data: data{mounts}}}").replace(
        "    mounts: ", f"{env}    mounts: "
    )
    return {"modules/app/module.yaml": text}


@pytest.mark.parametrize(("allow", "read_only"), [("read", True), ("write", False)])
@pytest.mark.rule("B16")
def test_access_path_comes_from_assignment(allow: str, read_only: bool) -> None:
    files = app(f"  inbox: {{host: access, allow: {allow}}}\n", ", /inbox: inbox")
    found = declarations({**files, APP: f"values: {{{NAME}}}\nplace: {{inbox: /srv/scans}}\n"})
    spec = found["athens"].assignments["app@athens"]
    mount = spec.containers["app"].mounts["/inbox"]
    assert (mount.location, mount.read_only) == ("/srv/scans", read_only)
    assert spec.directories.keys() == {"data"}, "the host makes, owns and removes directories, and no access"


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "/run/podman/podman.sock",
        "/run/",
        "/var/run",
        "/srv/x.sock/",
        "/run/gitmesh/secrets",
        "/etc/gitmesh/",
        "/var/lib/gitmesh",
        "/etc",
    ],
)
@pytest.mark.rule("B16", "S64")
def test_row_64_root_or_socket_access_requires_grant(path: str) -> None:
    files = app("  inbox: {host: access, allow: write}\n", ", /inbox: inbox")
    source = f"values: {{{NAME}}}\nplace: {{inbox: {path}}}\n"
    _, refusals = resolved({**files, APP: source})
    assert [each.code for each in refusals] == [Code.GRANT_MISSING]
    _, refusals = resolved({**files, APP: f"{source}grants: ['access:inbox']\n"})
    assert refusals == ()


@pytest.mark.parametrize(
    ("allow", "path", "granted"),
    [
        ("write", "/srv/theirs/books", True),
        ("write", "/srv", True),
        ("read", "/srv/theirs", False),
        ("write", "/srv/theirs-too", False),
        ("write", "/var/lib/mesh/app/data", False),
    ],
)
def test_writing_to_other_module_directory_requires_grant(allow: str, path: str, granted: bool) -> None:
    files = app(f"  inbox: {{host: access, allow: {allow}}}\n", ", /inbox: inbox")
    files[APP] = f"values: {{{NAME}}}\nplace: {{inbox: {path}}}\n"
    files["modules/theirs/module.yaml"] = (
        "module: theirs\nrequires: {data: {host: directory, owner: '0:0', mode: '0755'}}\n"
        f"containers: {{it: {{{IMAGE}, mounts: {{/data: data}}}}}}\n"
    )
    files["assignments/athens/theirs.yaml"] = "place: {data: /srv/theirs}\n"
    assert [each.code for each in resolved(files)[1]] == [Code.GRANT_MISSING] * granted


@pytest.mark.parametrize("path", ["/a/../b", "/a//b", "/a/./b", "/.."])
@pytest.mark.rule("B15", "B16")
def test_invalid_placement_path_is_refused(path: str) -> None:
    files = app("  inbox: {host: access, allow: read}\n", ", /inbox: inbox")
    for name in ("data", "inbox"):
        place = {"data": "/srv/data", "inbox": "/srv/scans", name: path}
        _, refusals = resolved({**files, APP: f"values: {{{NAME}}}\nplace: {json.dumps(place)}\n"})
        assert [(each.code, each.subject) for each in refusals] == [(Code.PLACE_BAD, f"app@athens.{name}")]


@pytest.mark.rule("B18")
def test_mesh_facts_are_interpolated() -> None:
    env = (
        "      ZONE: '${facts:timezone} ${facts:domain} ${facts:name}'\n      ME: '${me:dns} ${me:module}'\n"
    )
    found = declarations(app("  facts: {mesh: facts}\n  me: {mesh: identity}\n", env=env))
    told = found["athens"].assignments["app@athens"].containers["app"].env
    assert told["ZONE"] == "UTC example.org hellas"
    assert told["ME"] == "app-athens app"


@pytest.mark.rule("B18")
def test_missing_mesh_fact_is_reported_in_mesh_file() -> None:
    files = app("  facts: {mesh: facts}\n", env="      DOMAIN: '${facts:domain}'\n")
    mesh = mesh_files(BASE_CASE)["mesh.yaml"].decode().replace("domain: example.org\n", "")
    _, refusals = resolved({**files, "mesh.yaml": mesh})
    assert [(each.code, each.at.file) for each in refusals] == [(Code.VALUE_MISSING, "mesh.yaml")]


@pytest.mark.rule("B18", "B10")
def test_missing_machine_fact_is_reported_in_node_file() -> None:
    files = app("  machine: {host: machine}\n", env="      CPUS: '${machine:cpus} ${machine:arch}'\n")
    _, refusals = resolved(files)
    assert [(each.code, each.at.file) for each in refusals] == [(Code.VALUE_MISSING, "nodes/athens.yaml")] * 2
    assert {each.answers[0].text for each in refusals} == {
        f"set `machine: {{{each}: …}}` in nodes/athens.yaml" for each in ("cpus", "arch")
    }
    node = "address: 10.7.0.11\nports: {from: 31000, to: 31999}\nmachine: {arch: x86_64, cpus: 8}\n"
    found = declarations({**files, "nodes/athens.yaml": node})
    assert found["athens"].assignments["app@athens"].containers["app"].env["CPUS"] == "8 x86_64"


@pytest.mark.rule("B18")
def test_machine_and_peer_facts_are_interpolated() -> None:
    env = "      ME: '${machine:name} ${machine:address}'\n      PEERS_JSON: '/etc/peers'\n"
    text = app("  machine: {host: machine}\n  peers: {host: machines}\n", env=env)["modules/app/module.yaml"]
    assert text is not None
    text += "    files: {/etc/peers: {json: {names: '${peers:names}'}}}\n"
    found = declarations({"modules/app/module.yaml": text})
    container = found["athens"].assignments["app@athens"].containers["app"]
    assert container.env["ME"] == "athens.hellas.internal 10.7.0.11"
    resolution, _ = resolved({"modules/app/module.yaml": text})
    names = resolution.bindings["app@athens", "peers"].fields["names"]
    assert names == [f"{each}.hellas.internal" for each in ("athens", "delphi", "sparta")]


RESOLVE = """
import json, sys
from gitmesh.core.model.codec import encode
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import Record, to_json
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, mesh_files
files = mesh_files(HERE / "resolved" / "values-in-three-layers")
if sys.argv[1] == "backwards":
    files = dict(reversed(files.items()))
mesh, refusals = load(files)
found = resolve(mesh, Record())
assert not refusals and not found.refusals
declared = {node: encode(each) for node, each in build_declarations(found).items()}
print(json.dumps([declared, to_json(found.record, mesh.id)], sort_keys=True))
"""


@pytest.mark.rule("B22")
def test_c104_output_ignores_hash_seed_locale_and_order() -> None:
    outputs = {
        subprocess.run(
            [sys.executable, "-c", RESOLVE, order],
            cwd=PROJECT,
            env={"PYTHONHASHSEED": seed, "LC_ALL": locale, "TZ": zone},
            capture_output=True,
            check=True,
        ).stdout
        for order, seed, locale, zone in (
            ("forwards", "0", "C", "UTC"),
            ("backwards", "1", "tr_TR.UTF-8", "Asia/Kolkata"),
            ("forwards", "4242", "C.UTF-8", "America/St_Johns"),
        )
    }
    assert len(outputs) == 1 and len(next(iter(outputs))) > 1000
