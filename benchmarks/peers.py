"""Prepare comparable work for other tools: N nodes, each with its own variables and one output.

Each tool gets the smallest equivalent task, and each function returns the command to measure.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from benchmarks.measure import measure_once


def ansible(nodes: int, assignments: int, folder: Path) -> list[str]:
    """Prepare one Ansible task that reads every host's variables."""
    variables = folder / "host_vars"
    variables.mkdir()
    for node in range(nodes):
        lines = [f"app{each}: {{name: app{each}.n{node}.example.org}}" for each in range(assignments)]
        (variables / f"n{node}.yml").write_text("\n".join(lines) + "\n")
    (folder / "hosts.ini").write_text("".join(f"n{node} ansible_connection=local\n" for node in range(nodes)))
    task = ["-m", "ansible.builtin.debug", "-a", "msg={{ app0.name }}"]
    return ["ansible", "-i", "hosts.ini", "all", "-f", "20", *task]


def kapitan(nodes: int, assignments: int, folder: Path) -> list[str]:
    """Prepare Kapitan to compile one Jinja file of application names per node."""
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
    return ["kapitan", "compile", "--parallelism", "2"]


def tofu(nodes: int, assignments: int, folder: Path) -> list[str]:
    """Prepare OpenTofu to plan one new `terraform_data` resource per node."""
    for node in range(nodes):
        apps = {f"app{each}": {"name": f"app{each}.n{node}.example.org"} for each in range(assignments)}
        resource = f'resource "terraform_data" "n{node}" {{\n  input = {json.dumps(apps)}\n}}\n'
        (folder / f"n{node}.tf").write_text(resource)
    measure_once(["tofu", "init"], folder)
    return ["tofu", "plan", "-lock=false"]


PEERS: dict[str, Callable[[int, int, Path], list[str]]] = {
    each.__name__: each for each in (ansible, kapitan, tofu)
}
