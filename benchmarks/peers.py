"""Measure other tools on comparable work: N nodes, each with its own variables and one output.

Each tool gets the smallest equivalent task, and startup is included. Tools missing from PATH are reported and
skipped.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

from benchmarks.measure import Figure, measure


def ansible(nodes: int, assignments: int, folder: Path, runs: int) -> Figure:
    """Measure one Ansible task that reads every host's variables."""
    variables = folder / "host_vars"
    variables.mkdir()
    for node in range(nodes):
        lines = [f"app{each}: {{name: app{each}.n{node}.example.org}}" for each in range(assignments)]
        (variables / f"n{node}.yml").write_text("\n".join(lines) + "\n")
    (folder / "hosts.ini").write_text("".join(f"n{node} ansible_connection=local\n" for node in range(nodes)))
    task = ["-m", "ansible.builtin.debug", "-a", "msg={{ app0.name }}"]
    return measure(["ansible", "-i", "hosts.ini", "all", "-f", "20", *task], folder, runs)


def kapitan(nodes: int, assignments: int, folder: Path, runs: int) -> Figure:
    """Measure Kapitan compiling one Jinja file of application names per node."""
    for place in ("inventory/classes", "inventory/targets", "templates"):
        (folder / place).mkdir(parents=True)
    (folder / "inventory/classes/node.yml").write_text(
        "parameters:\n  kapitan:\n    compile:\n    - output_path: .\n      input_type: jinja2\n"
        "      input_paths: [templates/node.txt]\n"
    )
    (folder / "templates/node.txt").write_text(
        "{% for app in inventory.parameters.apps.values() %}{{ app.name }}\n{% endfor %}"
    )
    for node in range(nodes):
        apps = "".join(
            f"    app{each}: {{name: app{each}.n{node}.example.org}}\n" for each in range(assignments)
        )
        (folder / f"inventory/targets/n{node}.yml").write_text(
            f"classes: [node]\nparameters:\n  kapitan: {{vars: {{target: n{node}}}}}\n"
            f"  apps:\n{apps or '    {}'}"
        )
    return measure(["kapitan", "compile", "--parallelism", "2"], folder, runs)


PEERS: dict[str, Callable[[int, int, Path, int], Figure]] = {"ansible": ansible, "kapitan": kapitan}


def is_installed(peer: str) -> bool:
    return shutil.which(peer) is not None
