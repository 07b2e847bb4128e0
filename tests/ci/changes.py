"""A mesh with generated CI files, and the pull requests that every forge's CI is tested with."""

from __future__ import annotations

import os
from pathlib import Path

from gitmesh.app.ci_files.generate import ci_files
from tests.world import ASSIGNMENTS, World, git

_SHOP = """\
module: shop
requires:
  web: {module: route, upstream: '${http:address}'}
  http: {host: port, listens: 8000}
containers:
  web:
    image: IMAGE
    publish: [http]
"""


def mesh_with_ci(folder: Path, kind: str, *, deploy: bool = False) -> World:
    folder.mkdir()
    world = World.begin(folder)
    for path, blob in ci_files(kind, deploy=deploy).files.items():
        (world.mesh / path).parent.mkdir(parents=True, exist_ok=True)
        (world.mesh / path).write_bytes(blob)
    world.commit_push("add CI")
    return world


def runner_environment() -> dict[str, str]:
    """Return this environment without the checkout's gitmesh, so that a job has to install its own."""
    folders = [each for each in os.environ["PATH"].split(":") if not Path(each, "gitmesh").exists()]
    return {**os.environ, "PATH": ":".join(folders), "PYTHONPATH": ""}


def commit(world: World) -> str:
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-q", "-m", "a change")
    return git(world.mesh, "rev-parse", "HEAD")


def branch_behind_main(world: World) -> None:
    """Check out the branch `change`, which has two commits and lacks the newest commit of main."""
    world.write("assignments/delphi/redis.yaml", "")
    world.commit_push()
    git(world.mesh, "switch", "-q", "-c", "change", "HEAD^")
    world.write("assignments/sparta/mariadb.yaml", "")
    commit(world)
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    commit(world)


def assert_plans_the_merge(plan: str) -> None:
    """Assert that the plan for `branch_behind_main` has both commits and does not undo main's."""
    assert "mariadb@sparta" in plan and "gitea@athens" in plan and "redis" not in plan, plan


def hard_code_a_domain(world: World) -> None:
    """Make a change that passes `check` but not the lint."""
    world.edit("modules/gitea/module.yaml", ["containers", "gitea", "env", "PROXY_HOST"], "proxy.example.com")


def add_staging_service(world: World, registry: str = "registry.example.org") -> None:
    """Push the staging service `shop`, and let CI request two previews of it."""
    world.write("modules/shop/module.yaml", _SHOP.replace("IMAGE", f"{registry}/shop:v0@sha256:{64 * 'a'}"))
    world.write(
        "assignments/athens/shop.yaml", "environment: staging\nvalues: {web.name: shop.example.org}\n"
    )
    world.write("assignments/delphi/caddy.yaml", ASSIGNMENTS["delphi/caddy"] + "shared: true\n")
    world.edit("mesh.yaml", ["previews"], {"limit": 2, "ci": {"account": "mesh-bot", "services": ["shop"]}})
    world.commit_push()
