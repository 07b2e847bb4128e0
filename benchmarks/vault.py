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

from benchmarks.deploy import VAULT, Made, deploy_once
from benchmarks.measure import PROJECT, checkout, in_turn, once, show
from benchmarks.synthetic import mesh_files, write
from gitmesh.repo.git.objects import read_files, write_commit
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import Confirm
from gitmesh.trust.keys import raw_seal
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
    chosen = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="gitmesh-vault-") as folder:
        here = Path(folder)
        projects = {"now": PROJECT}
        if chosen.beside:
            projects[chosen.beside] = checkout(chosen.beside, here / "beside")
        pull = _pull(settled(chosen.keep or here / "mesh", chosen.nodes))
        for what, figure in in_turn(dict.fromkeys(projects, pull), projects, chosen.runs).items():
            show(f"vault pull, {chosen.nodes} nodes, no changes, {what}", figure, f"target {PULL} s")
    return 0


def settled(folder: Path, nodes: int) -> Path:
    """Create a mesh with all secrets delivered, and return the vault node's root directory."""
    folder.mkdir(parents=True, exist_ok=True)
    files = dict(mesh_files(nodes, 10, pages=VAULT))
    for name in ("postgres", "caddy"):
        files[f"assignments/{_SERVERS}/{name}.yaml"] = files.pop(f"assignments/{VAULT}/{name}.yaml")
    write(folder / "files", files.items())
    made = Made(folder / "files", folder, VAULT)
    deploy_once(folder, folder / "pushed.json")
    once(_pull(made.root(VAULT)), folder)
    _confirm(made)
    for _ in range(4):  # consumers receive a login only after its provider
        once(_pull(made.root(VAULT)), folder)
    return made.root(VAULT)


def _confirm(made: Made) -> None:
    """Publish each node's confirmation that its secrets work."""
    deployed = read_files(made.origin, _git(made.origin, "rev-parse", "deploy"))
    root = made.trusted()
    for number, (node, key) in enumerate(made.keys.items()):
        secrets = read_slice(deployed[f"nodes/{node}/slice.json"]).secrets
        confirms = {each: Confirm("a", 1, applied=True, authenticated=True, stopped=True) for each in secrets}
        blob = seal_confirms(
            confirms, root.mesh, int(time.time()), node, 1, 1, key, raw_seal(root.roles.vault.seal)
        )
        commit = write_commit(
            made.origin, {"confirms.json": blob}, (), "confirms", number, node, durable=False
        )
        _git(made.origin, "update-ref", f"refs/gitmesh/confirms/{node}", commit)


def _pull(root: Path) -> list[str]:
    return [sys.executable, "-m", "gitmesh", "pull", "--root", str(root)]


def _git(where: Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=where, check=True, capture_output=True, text=True)
    return done.stdout.strip()


if __name__ == "__main__":
    sys.exit(main())
