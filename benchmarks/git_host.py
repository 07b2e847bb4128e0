"""Measure what one node's requests cost a git host that holds the refs of a large mesh.

The repository has a mesh's ref names but no documents, and its server programs run without ssh or HTTP.
"""

from __future__ import annotations

import argparse
import resource
import subprocess
import tempfile
from pathlib import Path

_KINDS = ("node", "sealed", "report", "confirms")
_RUNS = 10
_FLUSH = b"0000"


def create_refs(repo: Path, nodes: int) -> None:
    """Give each node one ref of each kind, with its own commit."""
    refs = (f"refs/gitmesh/{kind}/n{number}" for kind in _KINDS for number in range(nodes))
    stream = "".join(f"commit {ref}\ncommitter bench <> 0 +0000\ndata {len(ref)}\n{ref}\n" for ref in refs)
    _git(repo, "init", "-q", "--bare")
    _git(repo, "fast-import", "--quiet", given=stream.encode())


def idle_pull_request(node: str) -> bytes:
    """Return the protocol version 2 request that lists a node's refs."""
    refs = ("fresh", "shard/0", f"node/{node}", f"sealed/{node}")
    prefixes = b"".join(_packet(f"ref-prefix refs/gitmesh/{each}") for each in refs)
    return _packet("command=ls-refs") + b"0001" + prefixes + _FLUSH


def measure_request(repo: Path, program: str, request: bytes) -> str:
    """Return the server's mean CPU time and the size of its response."""
    began = _child_cpu()
    sizes = [len(_git(repo, program, ".", given=request)) for _ in range(_RUNS)]
    return f"{(_child_cpu() - began) / _RUNS * 1000:.0f} ms, {sizes[0] / 1000:.1f} kB"


def _packet(line: str) -> bytes:
    return f"{len(line) + 5:04x}{line}\n".encode()


def _child_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _git(repo: Path, *arguments: str, given: bytes = b"") -> bytes:
    command = ["env", "GIT_PROTOCOL=version=2", "git", *arguments]
    return subprocess.run(command, cwd=repo, input=given, stdout=subprocess.PIPE, check=True).stdout


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=10_000)
    nodes = parser.parse_args().nodes
    with tempfile.TemporaryDirectory() as folder:
        repo, request = Path(folder), idle_pull_request(f"n{nodes - 1}")
        create_refs(repo, nodes)
        for state in ("loose", "packed"):
            print(f"{state} refs, idle pull: {measure_request(repo, 'upload-pack', request)}")
            print(f"{state} refs, start of a push: {measure_request(repo, 'receive-pack', _FLUSH)}")
            _git(repo, "pack-refs", "--all")


if __name__ == "__main__":
    main()
