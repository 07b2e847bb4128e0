"""The programs that gitmesh starts. git is real but may fail, and ssh and skopeo are simulated."""

from __future__ import annotations

import hashlib
import json
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from gitmesh.app.remote.ssh import _STARTED
from gitmesh.repo.git import transport

if TYPE_CHECKING:
    from tests.simulation.machines.network import Network

_NETWORK_VERBS = ("fetch", "push", "ls-remote")
_REAL_PROGRAMS = ("git", "sh", "cp")
_SSH_FAILED = 255


class Registry:
    """Has every tag that is asked for, but lists only the `published` ones."""

    def __init__(self) -> None:
        self.published: list[str] = []

    def publish(self, tag: str) -> None:
        self.published += filter(None, [tag])

    @staticmethod
    def pin(service: str, tag: str) -> str:
        name = f"docker.io/library/{service}:{tag}"
        return f"{name}@sha256:{hashlib.sha256(_manifest(name)).hexdigest()}"

    def answer(self, name: str, arguments) -> bytes:
        if "list-tags" in arguments:
            return json.dumps({"Tags": self.published}).encode()
        if "--config" in arguments:
            return json.dumps({"architecture": "amd64", "config": {}}).encode()
        return _manifest(name) if "@" not in name else _MANIFESTS[name.partition("@sha256:")[2]]


_MANIFESTS: dict[str, bytes] = {}


def _manifest(name: str) -> bytes:
    manifest = json.dumps({"schemaVersion": 2, "annotations": {"name": name}}).encode()
    return _MANIFESTS.setdefault(hashlib.sha256(manifest).hexdigest(), manifest)


def install_programs(
    patch: pytest.MonkeyPatch,
    network: Callable[[], Network],
    registry: Callable[[], Registry],
    run_on_node: Callable[[str, list[str]], tuple[int, str] | None],
) -> None:
    """`run_on_node` returns the exit code and output of a program, or None if the node is unreachable."""
    run, run_transport, start = subprocess.run, transport.run_git, subprocess.Popen.__init__

    def run_program(command, *arguments, **options):
        words = list(map(str, command))
        if words[0] == "ssh" and "-G" not in words:
            return _run_ssh(words, options, run_on_node)
        verb = next((each for each in words if each in _NETWORK_VERBS), "") if words[0] == "git" else ""
        if not verb:
            return network().answers.ask(words, options, lambda: run(command, *arguments, **options))
        is_text = any(map(options.get, ("text", "errors", "encoding")))
        return network().call_git(verb, lambda: run(command, *arguments, **options), is_text=is_text)

    def run_git(arguments, *more):
        return network().call_git(arguments[0], lambda: run_transport(arguments, *more), is_text=True)

    def run_skopeo(name, _registries, arguments, *_):
        return subprocess.CompletedProcess(arguments, 0, registry().answer(name, arguments), b"")

    def start_process(process, command, *arguments, **options):
        if Path(command[0]).name not in _REAL_PROGRAMS:  # nothing may reach this machine's own services
            process._child_created = False
            raise FileNotFoundError(command[0])
        start(process, command, *arguments, **options)

    patch.setattr(subprocess, "run", run_program)
    patch.setattr(subprocess.Popen, "__init__", start_process)
    patch.setattr(transport, "run_git", run_git)
    patch.setattr("gitmesh.images.registry._run_skopeo", run_skopeo)
    patch.setattr("gitmesh.images.registry.SKOPEO", "git")  # only looked up on the PATH
    patch.setattr("gitmesh.app.remote.access._direct_host", lambda node, _: node.name)


def _run_ssh(command: list[str], options: dict, run_on_node) -> subprocess.CompletedProcess[bytes]:
    host, words = command[-2], shlex.split(command[-1])
    while words[:2] == ["sh", "-c"] and words[3:4] == ["sh"]:  # the wrappers for sudo
        words = words[4:]
    if (result := run_on_node(host, words)) is None:
        (code, output), errors = (
            (_SSH_FAILED, ""),
            f"ssh: connect to host {host} port 22: Connection timed out\n",
        )
    else:
        (code, output), errors = result, f"{_STARTED}\n"
    if "stdout" not in options:
        print(output, end="")
    if hasattr(options.get("stderr"), "write"):
        options["stderr"].write(errors.encode())
    return subprocess.CompletedProcess(command, code, output.encode(), errors.encode())
