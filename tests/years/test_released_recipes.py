"""Scripts written from the previous release's manual keep their exit codes and JSON keys."""

from __future__ import annotations

import click
import pytest

from tests.cli.context import context_of
from tests.real import PROJECT
from tests.years.record_recipes import find_breaks, needing_servers, read_recording, recipes_of
from tests.years.released_programs import PREVIOUS
from tests.years.replay import replaying
from tests.years.replay_server import find_command

pytestmark = [pytest.mark.integration, pytest.mark.real]

RECORDING = read_recording(PREVIOUS)


@pytest.fixture(scope="module")
def replay(tmp_path_factory):
    with replaying(PREVIOUS, PROJECT, tmp_path_factory.mktemp("replay")) as made:
        yield made


@pytest.fixture(scope="module")
def scripts():
    return recipes_of(PREVIOUS)


def test_recording_is_of_the_documented_recipes(scripts):
    assert RECORDING.keys() <= scripts.keys()
    assert len(RECORDING) > 0.9 * len(scripts)


@pytest.mark.parametrize(
    "recipe", [name for name, each in RECORDING.items() if each != needing_servers(each)]
)
@pytest.mark.system(
    except_for=[
        "*: Add an application",
        "*: Change a setting",
        "how-to/deploy-change.md*",
        "how-to/rollback.md*",
        "how-to/secrets.md*",
        "*: Restore a service",
        "*: Remove a lost node",
    ]
)
def test_recipe_keeps_its_exit_codes_and_keys(replay, scripts, recipe):
    replayed = replay.run(scripts[recipe], needing_servers(RECORDING[recipe]))
    assert find_breaks(RECORDING[recipe], replayed) == [], replay.transcript()


def test_commands_that_need_a_server_keep_their_options():
    skipped = [each for results in RECORDING.values() for each in needing_servers(results)]
    assert skipped
    for each in skipped:
        command, arguments = find_command(each["arguments"])
        assert not isinstance(command, click.Group), each
        _, unexpected, _ = command.make_parser(context_of(command)).parse_args(list(arguments))
        assert not unexpected, each


@pytest.mark.parametrize(
    ("change", "breaks"),
    [
        ({"keys": ["later", "plan.nodes.name", "v"]}, 0),
        ({"keys": ["plan.nodes_changed", "v"]}, 1),
        ({"exit": 3}, 1),
        ({"pushes": False}, 1),
        ({"arguments": ["plan"]}, 1),
    ],
)
def test_only_additions_are_compatible(change, breaks):
    recorded = {"arguments": ["check"], "exit": 0, "pushes": True, "keys": ["plan.nodes", "v"]}
    assert len(find_breaks([recorded], [recorded | change])) == breaks
