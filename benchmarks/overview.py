"""Measure `gitmesh overview` on a deployed mesh whose nodes have all reported. No node pulls."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path

from benchmarks.deploy import BenchmarkMesh, deploy_once
from benchmarks.measure import describe_target, measure, show
from benchmarks.synthetic import mesh_files, write
from gitmesh import __version__
from gitmesh.app.nodes.mesh_status import fetch_published
from gitmesh.host.node.installation import read_installation
from gitmesh.repo.git.objects import write_commit
from gitmesh.repo.git.transport import Update, push
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import ApplyReport, Report

TARGET_SECONDS = {100: 5.0}


def prepare_mesh(folder: Path, nodes: int, changes: int) -> BenchmarkMesh:
    """Deploy a mesh and then `changes` commits, and publish a healthy report for each node."""
    write(folder / "source", mesh_files(nodes, 10))
    fixture = BenchmarkMesh(folder / "source", folder)
    deploy_once(folder, folder / "pushed.json")
    for number in range(changes):
        fixture.change(number)
        deploy_once(folder, folder / "pushed.json")
    published, updates = fetch_published(fixture.mesh, None), []
    head, cache = published.head, folder / "controller.git"
    for each in filter(None, map(published.slice, published.nodes())):
        report = Report(
            mesh=head.deploy.mesh, issued=published.now, node=each.node, epoch=1, seq=1,
            deploy_seq=head.deploy.seq, deploy_sha256=head.deploy_sha256, waiting=(), failed=(), drift=(),
            orphans=(), client=__version__, applied=ApplyReport(each.declaration_sha256, "applied"),
        )  # fmt: skip
        key = fixture.keys.get(each.node) or read_installation(fixture.root(each.node)).sign()
        files = {"report.json": sign_document(report, [key])}
        commit = write_commit(cache, files, (), message="report", when=published.now, author=each.node)
        updates.append(Update(f"refs/gitmesh/report/{each.node}", commit, None, force=True))
    push(cache, fixture.origin.as_uri(), updates)
    return fixture


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--changes", type=int, default=10, help="deploys after the first")
    parser.add_argument("--runs", type=int, default=5)
    chosen = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        fixture = prepare_mesh(Path(folder), chosen.nodes, chosen.changes)
        command = [sys.executable, "-m", "gitmesh", "overview", f"{folder}/site"]
        done = measure(command, fixture.mesh, chosen.runs)
    show(
        f"overview, {chosen.nodes} nodes x 10", done, describe_target(done, TARGET_SECONDS.get(chosen.nodes))
    )


if __name__ == "__main__":
    main()
