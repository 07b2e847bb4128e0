"""After `start`, one `gitmesh release` takes each project in `source_projects` to its HTTPS site.

The laptop has a gitmesh wheel, podman and Docker. Both engines find Docker Hub's images in the lab's
registry, and podman has no search registries, as on Debian. The tests share state and run in order.
"""

import json
import shutil
from pathlib import Path

import pytest

from tests.buildx import buildx_as_builder
from tests.lab.base_images import base_images
from tests.lab.mesh import use_image
from tests.lab.notes_project import redis_image
from tests.lab.own_registry import HOST, offer_registry
from tests.lab.quick_start import LAPTOP, SERVER, in_clone, run_on_laptop
from tests.lab.registry import REGISTRY_ADDRESS, push_image
from tests.lab.snapshots import started_mesh
from tests.real import require
from tests.template import template_image
from tests.wheel import installed_wheel

pytestmark = [pytest.mark.system, pytest.mark.real]
PROJECTS = Path(__file__).with_name("source_projects")
NAMES = ("site", "shop", "sums")
HUB = f'[[registry]]\nprefix = "docker.io"\nlocation = "{REGISTRY_ADDRESS}"\ninsecure = true\n'
# Without firewall rules, Docker leaves podman's network alone.
# BuildKit needs the scheme in --insecure-registry.
DOCKER = (
    *("--storage-driver=overlay2", "--data-root=/var/lib/containers/docker"),
    *("--iptables=false", "--ip-forward=false"),
    *(f"--registry-mirror=http://{REGISTRY_ADDRESS}", f"--insecure-registry=http://{REGISTRY_ADDRESS}"),
)
ORDER = {"id": 1, "item": "olives"}


@pytest.fixture(scope="module")
def booted(tmp_path_factory):
    require(shutil.which("dockerd", path="/usr/sbin:/usr/bin"), "no Docker here (Debian: docker.io)")
    with installed_wheel() as prefix, started_mesh(tmp_path_factory) as booted:
        offer_registry(booted)
        publish_images(booted[LAPTOP])
        use_wheel(booted[LAPTOP], prefix)
        set_up_engines(booted[LAPTOP])
        for name in NAMES:
            shutil.copytree(PROJECTS / name, booted[LAPTOP].home / name)
            run_on_laptop(booted, f"echo {booted.addresses[SERVER]} {name}.example.org >> /etc/hosts")
            commit(booted, name)
        yield booted


def publish_images(laptop):
    for name, image in base_images().items():
        push_image(laptop.enclosure, laptop.folder, name, image)
    redis = template_image("redis")
    use_image(
        laptop.home / "modules", redis, push_image(laptop.enclosure, laptop.folder, redis, redis_image())
    )


def use_wheel(laptop, prefix):
    assets = next(prefix.glob("lib/*/site-packages/gitmesh/_assets"))
    laptop.run("mount", "--bind", "/root/modules", f"{assets}/mesh-repo-template/modules")
    laptop.run("mount", "--bind", "/root/registry", f"{assets}/catalogue/modules/registry")
    laptop.run("ln", "-sf", f"{prefix}/bin/gitmesh", "/usr/local/bin/gitmesh")


def set_up_engines(laptop):
    laptop.write("etc/containers/registries.conf.d/hub.conf", HUB)
    for engine in ("containers", "docker"):
        laptop.write(f"etc/{engine}/certs.d/{HOST}/ca.crt", (laptop.home / "authority.crt").read_text())
    laptop.run("systemd-run", "--unit=engine", "--property=Type=notify", "dockerd", *DOCKER)


def commit(booted, name):
    identity = "-c user.name=Ada -c user.email=ada@example.org"
    run_on_laptop(booted, f"cd {name} && git init -q && git add . && git {identity} commit -qm Change")


def release(booted, name, options):
    """Release a project from the mesh's clone, and check that the node runs the pushed image."""
    command = f"gitmesh release {name} ../{name} {options} --wait 5 --format json"
    in_clone(booted, f"{command} > ~/result || ! cat ~/result")
    result = json.loads((booted[LAPTOP].home / "result").read_text())
    assert (result["result"], result["warnings"]) == ("healthy", [])
    assert result["addresses"] == [f"https://{name}.example.org"]
    running = f"podman ps --quiet --filter name=example.{name}.web | xargs podman inspect"
    assert result["image"].partition("@")[2] in booted[SERVER].shell(running)


def visit(booted, name, path="", options=""):
    return run_on_laptop(
        booted, f"curl -fsS --max-time 60 {options} 'https://{name}.example.org/{path}'"
    ).said


def test_static_site_and_the_registry_for_it(booted):
    release(booted, "site", "--yes")
    assert visit(booted, "site") == (PROJECTS / "site/public/index.html").read_text()
    assert f"{HOST}/site" in booted[LAPTOP].shell("docker images")


def test_node_application_with_postgres_and_a_migration(booted):
    release(booted, "shop", "--engine podman --with postgres --release-command 'npm run migrate' --yes")
    assert json.loads(visit(booted, "shop", "olives", "--request POST")) == [ORDER]


@pytest.mark.soak
def test_python_application_with_a_celery_worker(booted):
    worker = "celery --app=tasks worker --concurrency=1"
    release(booted, "sums", f"--engine podman --with redis --worker '{worker}' --yes")
    assert visit(booted, "sums", "?n=40&n=2") == "42"


@pytest.mark.soak
def test_second_release_migrates_the_existing_rows(booted):
    migration = "ALTER TABLE orders ADD amount int DEFAULT 3;"
    (booted[LAPTOP].home / "shop/migrations/2-amount.sql").write_text(migration)
    commit(booted, "shop")
    release(booted, "shop", "--engine podman")
    assert json.loads(visit(booted, "shop")) == [{**ORDER, "amount": 3}]


@pytest.mark.soak
def test_each_project_builds_with_the_other_engine(booted):
    release(booted, "site", "--engine podman")
    with buildx_as_builder(booted[LAPTOP].home):
        release(booted, "shop", "--engine docker")
        release(booted, "sums", "--engine docker")
    assert "buildkit.dockerfile" in booted[LAPTOP].shell(
        "docker images --quiet localhost/gitmesh/sums | xargs docker history"
    )
    assert visit(booted, "site") == (PROJECTS / "site/public/index.html").read_text()
    assert json.loads(visit(booted, "shop")) == [{**ORDER, "amount": 3}]
    assert visit(booted, "sums", "?n=1&n=2") == "3"
