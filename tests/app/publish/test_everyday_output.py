"""The everyday commands are brief, and their default output has none of gitmesh's internal terms."""

import re

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from gitmesh.core.model.plan_steps import Verb
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

STEPS = [each.value for each in Verb if "-" in each.value]
NOUNS = "declarations?|(?<!DNS )records?|identity|identities|generations?|assignments?|reads-as"
INTERNAL = re.compile(rf"(?<![\w/-])(?:{'|'.join([NOUNS, *STEPS])})(?![\w/-])", re.IGNORECASE)
"""Paths such as assignments/athens are the operator's own."""
READS = ("check", "plan", "status", "status notes", "list", "history notes")
EDITS = (
    "assign wiki@athens",
    "set notes env.GREETING=welcome",
    "set notes env.TOKEN --secret",
    "rollback notes",
    "stop notes",
    "resume notes",
    "remove shop",
)


def output_of(world, line):
    done = CliRunner().invoke(cli, [*line.split(), f"--repo={world.mesh}"], "sesame", catch_exceptions=False)
    assert done.exit_code in (0, 1), done.output
    return done.output


def deploy(world):
    world.commit_push()
    assert not world.deploy().refusals
    world.round()
    git(world.mesh, "fetch", "-q")


@pytest.fixture
def world(attempt):
    """A mesh with an edge and a database server, whose backups fail."""
    attempt.world.write("assignments/delphi/caddy.yaml", "values: {acme: ops@example.org}\n")
    output_of(attempt.world, "assign postgres@sparta")
    deploy(attempt.world)
    return attempt.world


@pytest.mark.system
def test_default_output_has_no_internal_terms(world):
    lines = [*READS, "add miniflux@sparta --dry-run", "sync --wait=1"]
    outputs = [output_of(world, line) for line in lines]
    for edit in EDITS:
        lines = (f"{edit} --dry-run", f"{edit} --yes", "plan", "status")
        outputs += [output_of(world, line) for line in lines]
        deploy(world)
        outputs.append(output_of(world, "sync --wait=1"))
    outputs += [output_of(world, line) for line in (*READS, "move wiki sparta --dry-run")]

    assert not [line for each in outputs for line in each.splitlines() if INTERNAL.search(line)]


def test_verbose_adds_the_steps_to_a_dry_run(attempt):
    assert INTERNAL.search(output_of(attempt.world, "add wiki@athens --dry-run --verbose"))


def test_bundled_application_takes_at_most_15_lines(world):
    assert len(output_of(world, "add miniflux@sparta --dry-run").splitlines()) <= 15


def test_sync_leaves_an_earlier_backup_failure_to_status(world):
    world.now += 5
    output_of(world, "set notes env.GREETING=welcome")
    deploy(world)
    assert "backup-failed" in output_of(world, "status")
    assert "backup-failed" not in output_of(world, "sync --wait=1")


def test_work_on_a_branch_is_called_unpublished_only_until_its_merge(world):
    git(world.mesh, "switch", "-qc", "topic")
    git(world.mesh, "commit", "-q", "--allow-empty", "-m", "topic")
    assert "branch" in output_of(world, "sync --wait=1").splitlines()[-1]
    git(world.bare, "fetch", "-q", str(world.mesh), "topic:main")
    world.deploy()
    world.round()
    assert "branch" not in output_of(world, "sync --wait=1").splitlines()[-1]


def test_add_on_a_branch_awaits_a_merge_and_no_approval(attempt):
    git(attempt.world.mesh, "switch", "-qc", "topic")
    attempt.gitmesh("add wiki@athens --yes")
    assert attempt.output.endswith("merged\n")


def test_removal_mentions_the_purge_once(attempt):
    assert output_of(attempt.world, "remove notes --dry-run").count("purge") == 1


def test_edit_with_a_plaintext_password_suggests_no_deployment(attempt):
    output = output_of(attempt.world, "set notes env.DB_PASSWORD=k3Jx9Qm2Lw8Zr5Tnq --yes")
    assert "--secret" in output and "sync --commit" not in output
