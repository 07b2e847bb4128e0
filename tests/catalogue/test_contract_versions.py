"""Two meshes follow the manual's ticket catalogue through a renamed field and a tighter secret.

The consumer's login is tested after every single pull, so an outage counts even if a later pull ends it.
"""

import shlex

import pytest

from gitmesh.host.runtimes.files import FilesRuntime
from tests.authoring.guide import documented_examples
from tests.catalogue.desk_mesh import CONSUMER, CONTRACT, PROGRAM, PROVIDER, Mesh, desk_shell, gitmesh
from tests.cli.small_mesh import commit, write_mesh
from tests.world import git

pytestmark = [pytest.mark.system, pytest.mark.rule("G2", "D2")]

RENAME = [
    (CONTRACT, "  space: {", "  space: {type: string, derived: '{workspace}'}\n  workspace: {"),
    (PROVIDER, " space: ", " workspace: "),
    (CONSUMER, "TICKETS_ID:", "TICKETS_WORKSPACE: '${tickets:workspace}', TICKETS_ID:"),
]
TIGHTEN = [(CONTRACT, "minLength: 24", "minLength: 64")]


def publish(folder):
    """Create the catalogue with the tags v1, v2 and v3."""
    (example,) = (each for each in documented_examples("how-to/providers.md") if PROGRAM in each)
    files = {path: blob.decode() for path, blob in example.items() if not path.startswith("assignments/")}
    for tag, edits in {"v1": [], "v2": RENAME, "v3": TIGHTEN}.items():
        for path, old, new in edits:
            assert files[path].count(old) == 1
            files[path] = files[path].replace(old, new)
        commit(write_mesh(folder, files))
        gitmesh("catalogue", "lint", folder)
        git(folder, "tag", tag)
    return folder


def test_two_meshes_follow_a_rename_and_a_tighter_secret_without_an_outage(tmp_path, monkeypatch):
    monkeypatch.setattr(FilesRuntime, "enter", property(desk_shell))
    monkeypatch.setattr(FilesRuntime, "not_run", lambda *_: ())
    shop = publish(tmp_path / "shop")
    for order in (("athens", "sparta", "delphi"), ("sparta", "athens", "delphi")):
        mesh = Mesh(tmp_path / f"{order[0]}-first", order)
        mesh.run("catalogue", "vendor", "shop", f"{shop}@v1", "--yes")
        mesh.run("assign", "desk", "sparta")
        mesh.run("assign", "notes", "athens")
        assert mesh.deploy() == []
        first, id_ = mesh.url(), mesh.environment()["TICKETS_ID"]
        assert len(first.password) < 64

        assert mesh.update("v2") == []  # the program still reads the old name
        assert mesh.deploy() == []
        assert mesh.url() == first

        (risk,) = mesh.update("v3")
        assert risk["kind"] == "secret-outdated"
        mesh.deploy()
        mesh.run(*shlex.split(risk["detail"])[1:])
        assert mesh.deploy() == []

        last, environment = mesh.url(), mesh.environment()
        assert (environment["TICKETS_WORKSPACE"], environment["TICKETS_ID"]) == (first.path.lstrip("/"), id_)
        assert len(last.password) >= 64
        assert list(mesh.logins()) == [last.username] != [first.username]
