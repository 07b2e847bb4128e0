"""A directory without a declared owner and mode gets them from the image (A13)."""

import io
import os
import stat
import tarfile

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model import codec
from gitmesh.core.model.declaration import AssignmentSpec, DirectorySpec, MountSpec
from gitmesh.host.fill.holes import Values
from tests.host.runtimes.booted.benches import IMAGE, PodmanBench
from tests.host.runtimes.booted.full_declaration import box, declaration
from tests.host.runtimes.booted.image import image_root
from tests.template import TEMPLATE

pytestmark = pytest.mark.rule("A13")
CASES = {
    "named": (None, "/data", (1000, 1000, 0o755)),
    "numbered": ("1234:app", "/cluster", (1234, 1000, 0o775)),
    "root": ("root", "/cluster", (999, 998, 0o775)),
    "plain": ("0", "/data", (0, 0, 0o755)),
    "disk": (None, "/data", (1000, 1000, 0o755)),
    "full": (None, "/data", (0, 5, 0o711)),
    "nobody": ("unknown", "/data", None),
}
"""The container's user, the mount path, and the expected (uid, gid, mode)."""


def image_of_app(bench):
    """Import an image that runs as `app` and, like PostgreSQL's, has a folder owned by another user."""
    files = io.BytesIO(image_root())
    with tarfile.open(fileobj=files, mode="a") as tar:
        folder = tarfile.TarInfo("cluster")
        folder.type, folder.uid, folder.gid, folder.mode = tarfile.DIRTYPE, 999, 998, 0o1777
        tar.addfile(folder)
    bench.booted.run("podman", "import", "--change=USER app", "-", f"{IMAGE}8", given=files.getvalue())
    return f"{IMAGE}8@" + bench.machine("podman", "image", "inspect", "-f{{.Digest}}", f"{IMAGE}8").strip()


def owner_and_mode(path):
    return (
        (path.stat().st_uid, path.stat().st_gid, stat.S_IMODE(path.stat().st_mode)) if path.exists() else None
    )


@pytest.mark.real
@pytest.mark.system
def test_only_new_directories_get_owner_and_mode_from_image(request):
    bench = PodmanBench(request, "podman")
    image, srv = image_of_app(bench), bench.root / "srv"
    (srv / "disk/lost+found").mkdir(parents=True)
    (srv / "full/content").mkdir(parents=True)
    os.chown(srv / "full", 0, 5)
    (srv / "full").chmod(0o711)
    directories = {name: DirectorySpec(f"/srv/{name}") for name in CASES}
    containers = {
        name: box(image, user=user, mounts={path: MountSpec(f"/srv/{name}")})
        for name, (user, path, _) in CASES.items()
    }
    declared = declaration({"app@athens": AssignmentSpec("app_athens", directories, containers)})

    done = bench.apply(declared, Values())["app@athens"]
    assert {name: owner_and_mode(srv / name) for name in CASES} == {
        name: each[2] for name, each in CASES.items()
    }
    assert "has no `unknown` in /etc/passwd" in done.failed["/srv/nobody"]
    assert set(done.started) == CASES.keys() - {"nobody"}
    bench.inside("app@athens", "named", "chmod", "700", "/data")
    assert bench.apply(declared, Values())["app@athens"].drifted == ()
    assert owner_and_mode(srv / "named") == (1000, 1000, 0o700)


def test_directory_without_an_owner_declares_only_its_location():
    module = f"""\
module: app
requires: {{data: {{host: directory}}}}
containers: {{app: {{image: 'a/b:1@sha256:{"0" * 64}', mounts: {{/data: data}}}}}}
"""
    files = {"modules/app/module.yaml": module.encode(), "assignments/athens/app.yaml": b""}
    opened = open_mesh(TEMPLATE).with_files(files)
    resolution, refusals = opened.resolve()
    assert refusals == ()
    directory = build_declarations(resolution)["athens"].assignments["app@athens"].directories["data"]
    assert codec.encode(directory).keys() == {"location"}
