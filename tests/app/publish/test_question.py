"""In a terminal, a change shows its plan and asks whether to deploy or propose it."""

import pytest

from gitmesh.app.edits.save_edits import EDIT_REFUSED
from gitmesh.app.publish.titles import describe_edits
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.output.given_options import ChangeOptions
from tests.app.publish.commands import ASSIGNMENT
from tests.cli.terminal import run_on_terminal
from tests.world import git

pytestmark = pytest.mark.integration

QUESTION, SET = "? [y/N]", "set notes env.A=b"
IN_TERMINAL = property(lambda options: options.form == "text")
SHOP = "assignments/athens/shop.yaml"


@pytest.fixture
def asked(attempt):
    """The operator has a terminal, and the mesh has opted in."""
    world = attempt.world
    world.edit("mesh.yaml", ["ask-to-deploy"], True)
    world.commit_push()
    git(world.mesh, "tag", "start")
    attempt.patch(ChangeOptions, "can_ask", IN_TERMINAL)
    return attempt


def run(attempt, line, answer="", code=0):
    """Run a command, and return how many questions it asked."""
    attempt.typed = answer and f"{answer}\n"
    assert attempt.gitmesh(line) == code, attempt.output
    return attempt.output.count("? [")


def pushed(attempt):
    return git(attempt.world.mesh, "diff", "--name-only", "start", "origin/main").split()


def uncommitted(attempt):
    return [each.split()[-1] for each in git(attempt.world.mesh, "status", "-s").splitlines()]


def test_the_answer_deploys_proposes_or_keeps_the_edit(asked):
    assert run(asked, SET, "maybe\n") == 2, "an unclear answer is asked for again"
    assert (pushed(asked), uncommitted(asked)) == ([], [ASSIGNMENT])
    assert run(asked, SET, "p") == 1
    assert (pushed(asked), uncommitted(asked)) == ([], [])
    assert git(asked.world.bare, "branch", "--list", "set-notes-*")
    assert run(asked, SET, "y") == 1 and "(not set) → b" in asked.output
    assert "because of" not in asked.output
    assert (pushed(asked), uncommitted(asked)) == ([ASSIGNMENT], [])


@pytest.mark.parametrize("option", ["--yes", "-y", "--no-sync", "--format=json"])
def test_an_option_keeps_the_default_without_a_question(asked, option):
    assert run(asked, f"{SET} {option}") == 0
    assert (pushed(asked), uncommitted(asked)) == ([], [ASSIGNMENT])


def test_a_mesh_without_the_setting_is_not_asked(attempt):
    attempt.patch(ChangeOptions, "can_ask", IN_TERMINAL)
    assert run(attempt, SET) == 0 and run(attempt, "sync --commit") == 0


def test_sync_shows_the_plan_and_asks_only_about_a_risk(asked):
    assert run(asked, f"{SET} --sync") == 0 and "(not set) → b" in asked.output
    assert run(asked, "place notes data /srv/notes --sync", "n", code=1) == 1
    assert uncommitted(asked) == [ASSIGNMENT]
    assert run(asked, "remove shop --sync", "y") == 1
    assert pushed(asked) == [ASSIGNMENT, SHOP]


def test_a_forgotten_removal_is_not_deployed_unseen(asked):
    assert run(asked, "remove shop", "n") == 1
    assert run(asked, SET, "y") == 1
    assert (pushed(asked), uncommitted(asked)) == ([ASSIGNMENT], [SHOP])
    assert run(asked, "sync --commit", "n", code=1) == 1 and "risks\n" in asked.output
    assert (pushed(asked), uncommitted(asked)) == ([ASSIGNMENT], [SHOP])


def test_a_combined_commit_names_its_removal_and_revocation_first(attempt):
    for line in (SET, "remove shop --yes", "node revoke sparta"):
        run(attempt, line)
    subject = describe_edits(attempt.world.mesh, uncommitted(attempt))
    assert subject.startswith("Revoke the node sparta, remove shop@"), subject


def test_a_refused_edit_is_offered_with_the_edit_that_completes_it(asked):
    asked.world.edit(SHOP, ["values", "env.KEY"], {"secret": "shop-key"})
    assert run(asked, "set shop env.A=b") == 0
    assert "handed-missing" in asked.output and "sync --commit" not in asked.output
    assert run(asked, "set shop env.B=c --no-sync") == 0 and "sync --commit" not in asked.output
    assert run(asked, "set shop env.KEY --unset", "y") == 1
    assert (pushed(asked), uncommitted(asked)) == ([SHOP], [])


@pytest.mark.parametrize(("option", "code"), [("", 0), ("--no-sync", 0), ("--sync", 3), ("--pr", 3)])
def test_a_refused_edit_fails_if_it_was_to_be_published(asked, option, code):
    run(asked, f"assign gitea athens {option}", code=code)
    assert option == "--sync" or EDIT_REFUSED in "".join(asked.output.splitlines()[-2:])


def test_an_earlier_mesh_proposes_a_refused_edit_with_its_released_exit_code(attempt):
    run(attempt, "assign gitea athens --pr")
    assert EDIT_REFUSED in attempt.output.splitlines()[-1]


def test_a_credential_is_neither_shown_nor_offered(asked):
    assert run(asked, "set notes env.DB_PASSWORD=Tulip7x0123") == 0
    assert "Tulip" not in asked.output and "secret-exposed" in asked.output


def test_an_edit_starts_from_a_teammates_change(asked):
    asked.world.edit(ASSIGNMENT, ["values"], {"env.A": "theirs"})
    asked.world.commit_push()
    git(asked.world.mesh, "reset", "-q", "--hard", "start")
    assert run(asked, SET, "y") == 1 and "theirs → b" in asked.output
    assert uncommitted(asked) == []


def test_an_edit_works_offline(asked):
    git(asked.world.mesh, "remote", "set-url", "origin", str(asked.world.folder / "gone"))
    assert run(asked, SET) == 0 and "(not set) → b" in asked.output
    assert uncommitted(asked) == [ASSIGNMENT]


@pytest.mark.parametrize("name", ["add", "release", "restore", "backup_enable"])
@pytest.mark.system(except_for=["add", "restore"])
def test_an_operation_asks_once(asked, name):
    asked.is_confirmed, asked.typed = False, "n\n"
    assert getattr(asked, name)() == 1 and asked.output.count("? [") == 1, asked.output
    assert (pushed(asked), uncommitted(asked)) == ([], [])
    assert "cancelled: " in asked.output and "error:" not in asked.output and "[p]" not in asked.output
    assert name != "release" or "ghcr.io/example/shop:" in asked.output.rpartition("? [")[2]
    asked.typed = "p\n"
    # Without a forge, `release` reports that no pull request was opened.
    assert getattr(asked, name)() == 75 * (name == "release") and not pushed(asked), asked.output
    assert git(asked.world.bare, "branch", "--list", "*-*")


def test_forge_setup_asks_before_it_creates_anything(asked):
    asked.typed = "n\n"
    assert asked.forge_setup() == 1 and asked.output.count("? [") == 1, asked.output
    assert not pushed(asked) and {method for method, *_ in asked.forge.requests} == {"GET"}


def test_a_value_that_only_contains_a_short_option_is_a_value(attempt):
    assert run(attempt, "set notes env.FLAGS -Xy") == 0
    assert "-Xy" in (attempt.world.mesh / ASSIGNMENT).read_text()


def test_ctrl_c_at_a_real_terminal_pushes_nothing(asked):
    code, said = run_on_terminal(asked.world.mesh, *SET.split(), question=QUESTION.encode(), given=b"\x03")
    assert code == 130 and "working tree" in said, said
    assert (pushed(asked), uncommitted(asked)) == ([], [ASSIGNMENT])
    code, said = run_on_terminal(asked.world.mesh, *SET.split(), question=QUESTION.encode(), given=b"p\n")
    assert (code, uncommitted(asked)) == (0, []), said


def test_a_push_prints_only_its_new_warnings(attempt):
    assert run(attempt, "set notes env.STORE=/opt/notes --sync") == 0 and "env.STORE:" in attempt.output
    assert run(attempt, f"{SET} --sync") == 0 and "env.STORE:" not in attempt.output
    assert run(attempt, "set notes env.MORE=/opt/more --pr") == 0 and "env.MORE:" in attempt.output


def test_a_dry_run_plans_the_declined_edit_that_sync_would_push(attempt):
    assert run(attempt, SET) == 0
    assert run(attempt, f"{SET} --sync --dry-run") == 0 and "(not set) → b" in attempt.output


def test_a_deployed_removal_does_not_block_a_handwritten_service(attempt):
    world = attempt.world
    for line in ("assign wiki sparta --sync", "remove wiki --yes --sync"):
        run(attempt, line)
        assert not world.deploy().refusals
    git(world.mesh, "fetch", "-q")
    assert open_mesh(world.mesh).mesh.allow_drop
    world.write("assignments/sparta/shop.yaml", "")
    run(attempt, "sync --commit")
    assert not open_mesh(world.bare, "main").mesh.allow_drop and not uncommitted(attempt)


def test_a_plan_promises_no_step_on_a_revoked_node(attempt):
    assert run(attempt, SET) == 0
    assert run(attempt, "node revoke athens") == 0
    assert run(attempt, "plan --verbose") == 0 and "recreate" not in attempt.output, attempt.output
