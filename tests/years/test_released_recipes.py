"""Scripts written from the previous release's manual keep their exit codes and JSON keys."""

from __future__ import annotations

from contextlib import ExitStack
from functools import cache

import click
import pytest

from tests.cli.context import context_of
from tests.real import PROJECT
from tests.years.record_recipes import find_breaks, needing_servers, read_recording
from tests.years.released_programs import PREVIOUS
from tests.years.replay import documented_recipes, replaying
from tests.years.replay_server import find_command

pytestmark = [pytest.mark.integration, pytest.mark.real]

RECORDINGS = {PREVIOUS: read_recording(PREVIOUS)}
UPDATES_MODULES = "how-to/catalogues.md: Update bundled modules"
"""A release has nothing to update in its own modules, whereas a later one looks up their new images."""
REPLAYED = [
    (release, recipe)
    for release, recording in RECORDINGS.items()
    for recipe, results in recording.items()
    if results != needing_servers(results) and recipe != UPDATES_MODULES
]
IN_CI = (
    "*: Add an application",
    "*: Change a setting",
    "how-to/deploy-change.md*",
    "how-to/rollback.md*",
    "how-to/secrets.md*",
    "*: Restore a service",
    "*: Remove a lost node",
)
scripts_of = cache(documented_recipes)


@pytest.fixture(scope="module")
def replay_of(tmp_path_factory):
    with ExitStack() as stack:
        yield cache(
            lambda each: stack.enter_context(replaying(each, PROJECT, tmp_path_factory.mktemp("replay")))
        )


@pytest.mark.parametrize("release", RECORDINGS)
def test_recording_is_of_the_documented_recipes(release):
    assert RECORDINGS[release].keys() <= scripts_of(release).keys()
    assert len(RECORDINGS[release]) > 0.9 * len(scripts_of(release))


@pytest.mark.parametrize(("release", "recipe"), REPLAYED)
@pytest.mark.system(except_for=[f"{PREVIOUS}-{each}" for each in IN_CI])
def test_recipe_keeps_its_exit_codes_and_keys(replay_of, release, recipe):
    replay, recorded = replay_of(release), RECORDINGS[release][recipe]
    replayed = replay.run(scripts_of(release)[recipe], needing_servers(recorded))
    assert find_breaks(recorded, replayed) == [], replay.transcript()


@pytest.mark.parametrize("release", RECORDINGS)
def test_commands_that_need_a_server_keep_their_options(release):
    skipped = [each for results in RECORDINGS[release].values() for each in needing_servers(results)]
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
