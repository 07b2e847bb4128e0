"""Generate deterministic meshes of N nodes with K assignments each from the template's modules.

Usage: `python -m benchmarks.synthetic FOLDER --nodes 1000 --assignments 10`

The template's four applications are copied under many names, so no node has a module twice. One node holds
the vault, store and edge. Another has page modules that do not wait for those, so its pulls can be measured
without running servers.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

TEMPLATE = Path(__file__).resolve().parent.parent / "mesh-repo-template"
APPLICATIONS = ("gitea", "miniflux", "umami", "vaultwarden")
FOUNDATION = {
    "postgres": "holds: [mesh-store]\n",
    "caddy": "holds: [mesh-edge]\nvalues: {acme: ops@example.org}\n",
    "gitmesh-vault": "holds: [mesh-vault]\n",
    "gitmesh-controller": "holds: [mesh-controller]\ngrants: [host-job]\n",
}
MODULES = 70
MOST_NODES = 60_000
PAGES = "n1"
"""The node for page modules."""
_PAGE = """\
module: {name}
about: A page.
requires:
  web:  {{module: route, upstream: '${{http:address}}'}}
  http: {{host: port, listens: 8080}}
  data: {{host: directory, owner: '1000:1000', mode: '0750'}}
containers:
  web:
    image: docker.io/miniflux/miniflux:2.2.19@sha256:{digest}
    env: {{BASE_URL: '${{web:url}}'}}
    publish: [http]
    mounts: {{/data: data}}
"""


def mesh_files(nodes: int, assignments: int, modules: int = MODULES) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) for every mesh file, with page modules on the node `PAGES`.

    Raises `ValueError` if the counts are out of range.
    """
    if not 1 <= nodes <= MOST_NODES or not 0 <= assignments <= modules:
        raise ValueError(f"expected 1 to {MOST_NODES} nodes and at most {modules} assignments on each")
    yield from _foundation_files()
    # Keep names short: identities truncated to 18 characters can collide among 100,000 assignments.
    names = [f"app{number}" for number in range(modules)]
    for number, name in enumerate(names):
        yield from _copy_module(APPLICATIONS[number % len(APPLICATIONS)], name)
    for number in range(nodes):
        node = f"n{number}"
        yield f"nodes/{node}.yaml", _node_file(number)
        for place in range(assignments):
            name = f"page{place}" if node == PAGES else names[(number + place) % modules]
            content = f"values: {{web.name: {name}.{node}.example.org}}\n"
            yield f"assignments/{node}/{name}.yaml", content.encode()
    for place in range(assignments):
        name = f"page{place}"
        yield f"modules/{name}/module.yaml", _PAGE.format(name=name, digest="0" * 64).encode()
    for name, content in FOUNDATION.items():
        yield f"assignments/n0/{name}.yaml", content.encode()


def _foundation_files() -> Iterator[tuple[str, bytes]]:
    for path in [TEMPLATE / "mesh.yaml", *sorted((TEMPLATE / "contracts").iterdir())]:
        yield path.relative_to(TEMPLATE).as_posix(), path.read_bytes()
    for name in FOUNDATION:
        yield from _copy_module(name, name)


def _copy_module(template: str, name: str) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) for the files of the `template` module, renamed to `name`."""
    for path in sorted((TEMPLATE / "modules" / template).iterdir()):
        blob = path.read_bytes()
        if path.name == "module.yaml":
            blob = blob.replace(f"module: {template}\n".encode(), f"module: {name}\n".encode(), 1)
        yield f"modules/{name}/{path.name}", blob


def _node_file(number: int) -> bytes:
    address = f"10.{number // 62500}.{number // 250 % 250}.{number % 250 + 1}"
    return f"address: {address}\npublic: n{number}.example.org\nports: {{from: 31000, to: 31999}}\n".encode()


def write(folder: Path, files: Iterable[tuple[str, bytes]]) -> int:
    """Write the files into a new or empty directory, and return their count."""
    count = 0
    for name, blob in files:
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(blob)
        count += 1
    return count


def main() -> int:
    """Write a mesh."""
    parser = argparse.ArgumentParser(description="Write a synthetic mesh.")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--assignments", type=int, default=10, help="on each node")
    chosen = parser.parse_args()
    if chosen.folder.exists() and any(chosen.folder.iterdir()):
        print(f"{chosen.folder} is not empty", file=sys.stderr)
        return 2
    try:
        count = write(chosen.folder, mesh_files(chosen.nodes, chosen.assignments))
    except ValueError as error:
        print(error, file=sys.stderr)
        return 2
    print(f"{count} files in {chosen.folder}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
