"""The simulation's own rules, which need no mesh."""

import subprocess
import sys
from pathlib import Path

from tests.real import PROJECT
from tests.simulation.command_line import all_commands
from tests.simulation.coverage import OMITTED, READ_ONLY, WITH_DATA
from tests.simulation.histories import shrink_while
from tests.simulation.operations import OPERATIONS


def test_every_command_is_simulated_or_has_a_reason():
    simulated = {command for each in OPERATIONS.values() for command in each.commands} | {*WITH_DATA}
    assert sorted([*simulated, *READ_ONLY, *OMITTED]) == sorted(all_commands())


def test_oracle_imports_nothing_from_gitmesh():
    files = Path(__file__).with_name("oracle").glob("*.py")
    modules = [f"tests.simulation.oracle.{each.stem}" for each in files]
    modules.append("tests.simulation.data.oracle")
    # With this entry, any import of gitmesh fails, also an indirect one.
    code = f"import sys; sys.modules['gitmesh'] = None; import {', '.join(modules)}"
    done = subprocess.run([sys.executable, "-c", code], cwd=PROJECT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_shrinking_deletes_steps_options_and_nested_parts():
    noise, cause = {"do": "deploy"}, ["set-title", "shop", "t1"]
    merge = {"do": "merge", "edits": [["rotate"], cause, ["sync"]], "unchecked": True}
    command = {"do": "command", "run": ["sync"], "git": ".F", "no_ssh": True, "during": [noise, merge, noise]}

    def fails(steps):
        commands = [each for each in steps if "git" in each]
        return any(cause in step.get("edits", ()) for each in commands for step in each.get("during", ()))

    assert shrink_while([noise] * 5 + [command] + [noise] * 6, fails) == [
        {"do": "command", "run": ["sync"], "git": ".F", "during": [{"do": "merge", "edits": [cause]}]}
    ]
