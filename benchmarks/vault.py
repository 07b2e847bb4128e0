"""Measure an idle pull of the vault's node: `python -m benchmarks.vault --beside REVISION`.

Every node has confirmed its secrets, so nothing is generated, sealed or published. Runs alternate with a
checkout of the older revision, so that background load affects both equally.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.deploy import VAULT, BenchmarkMesh, deploy_once
from benchmarks.measure import PROJECT, checkout, measure_alternating, measure_once, show
from benchmarks.synthetic import mesh_files, write
from gitmesh.repo.git.objects import read_files, write_commit
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import Confirm
from gitmesh.trust.keys import raw_sealing_key
from gitmesh.trust.seal import seal_confirms

PULL = 0.8
"""The target with 100 nodes, in CPU seconds."""
_SERVERS = "n1"
"""The node that holds the store and edge. Their servers are not started."""


def main() -> int:
    """Run the benchmark and print its results."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.vault", description="Measure the vault's pull."
    )
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--runs", type=int, default=5, help="runs per measurement (default: 5)")
    parser.add_argument("--beside", metavar="REVISION", help="also measure this older commit")
    parser.add_argument("--keep", type=Path, help="create the mesh in this directory and keep it")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="gitmesh-vault-") as folder:
        here = Path(folder)
        projects = {"now": PROJECT}
        if options.beside:
            projects[options.beside] = checkout(options.beside, here / "beside")
        pull = _pull_command(create_settled_mesh(options.keep or here / "mesh", options.nodes))
        for label, figure in measure_alternating(
            dict.fromkeys(projects, pull), projects, options.runs
        ).items():
            show(f"vault pull, {options.nodes} nodes, no changes, {label}", figure, f"target {PULL} s")
    return 0


def create_settled_mesh(folder: Path, nodes: int) -> Path:
    """Create a mesh with all secrets delivered, and return the vault node's root directory."""
    folder.mkdir(parents=True, exist_ok=True)
    files = dict(mesh_files(nodes, 10, pages=VAULT))
    for name in ("postgres", "caddy"):
        files[f"assignments/{_SERVERS}/{name}.yaml"] = files.pop(f"assignments/{VAULT}/{name}.yaml")
    write(folder / "files", files.items())
    fixture = BenchmarkMesh(folder / "files", folder, VAULT)
    deploy_once(folder, folder / "pushed.json")
    measure_once(_pull_command(fixture.root(VAULT)), folder)
    _confirm_secrets(fixture)
    for _ in range(4):  # consumers receive a login only after its provider
        measure_once(_pull_command(fixture.root(VAULT)), folder)
    return fixture.root(VAULT)


def _confirm_secrets(fixture: BenchmarkMesh) -> None:
    """Publish each node's confirmation that its secrets work."""
    deployed = read_files(fixture.origin, _git(fixture.origin, "rev-parse", "deploy"))
    root = fixture.trust_root()
    for number, (node, key) in enumerate(fixture.keys.items()):
        secrets = read_slice(deployed[f"nodes/{node}/slice.json"], deployed, f"nodes/{node}/").secrets
        confirms = {each: Confirm("a", 1, applied=True, authenticated=True, stopped=True) for each in secrets}
        blob = seal_confirms(
            confirms,
            root.mesh,
            int(time.time()),
            node=node,
            epoch=1,
            seq=1,
            key=key,
            vault=raw_sealing_key(root.roles.vault.seal),
        )
        commit = write_commit(
            fixture.origin,
            {"confirms.json": blob},
            (),
            message="confirms",
            when=number,
            author=node,
            durable=False,
        )
        _git(fixture.origin, "update-ref", f"refs/gitmesh/confirms/{node}", commit)


def _pull_command(root: Path) -> list[str]:
    return [sys.executable, "-m", "gitmesh", "pull", "--root", str(root)]


def _git(where: Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=where, check=True, capture_output=True, text=True)
    return done.stdout.strip()


if __name__ == "__main__":
    sys.exit(main())
