"""Measure other tools on comparable work: N nodes, each with its own variables and one output.

Each tool gets the smallest equivalent task, and startup is included.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from benchmarks.measure import Figure, measure, measure_once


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


def tofu(nodes: int, assignments: int, folder: Path, runs: int) -> Figure:
    """Measure OpenTofu planning one new `terraform_data` resource per node."""
    for node in range(nodes):
        apps = {f"app{each}": {"name": f"app{each}.n{node}.example.org"} for each in range(assignments)}
        resource = f'resource "terraform_data" "n{node}" {{\n  input = {json.dumps(apps)}\n}}\n'
        (folder / f"n{node}.tf").write_text(resource)
    measure_once(["tofu", "init"], folder)
    return measure(["tofu", "plan", "-lock=false"], folder, runs)


PEERS: dict[str, Callable[[int, int, Path, int], Figure]] = {
    each.__name__: each for each in (ansible, kapitan, tofu)
}
