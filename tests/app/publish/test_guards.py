"""The publisher pushes only its own change, and loses nobody's work when it stops."""

import pytest

from gitmesh.app.edits.save_edits import WriteLog
from gitmesh.app.errors import CommandError
from gitmesh.app.publish.base import prepare_clone, update_main
from gitmesh.app.publish.commit_check import CommitRefusedError
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.publish.edit_scope import affected_services, publish_all_changes
from gitmesh.app.publish.labels import unedited_commit
from gitmesh.app.publish.last_edit import remember_edit, uncommitted_edit
from gitmesh.app.publish.publisher import MeshChange, PushFailedError, commit_without_push, publish
from gitmesh.app.publish.pull_requests import find_proposal
from gitmesh.app.publish.scratch import CompetingEditError
from gitmesh.trust.documents import MOVED_REF
from tests.app.publish.conditions import PASSWORD, before_next_push, once, protect_main
from tests.app.publish.team import PULLS, Team, forge_of, open_request
from tests.cli.small_mesh import FILES, git, write_mesh
from tests.formats import with_release

pytestmark = pytest.mark.integration

GITEA, CADDY = "assignments/athens/gitea.yaml", "assignments/delphi/caddy.yaml"
WORKERS = f"{FILES[GITEA]}  workers: 4\n"
EXPOSED = f"{FILES[GITEA]}  title: {PASSWORD}\n"
BROKEN = {"assignments/delphi/unknown.yaml": "{}\n"}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return Team.create(tmp_path_factory.mktemp("team"))


@pytest.fixture
def team(original, tmp_path):
    return original.copy_to(tmp_path / "team")


@pytest.fixture
def forge(team, monkeypatch):
    with forge_of(team, monkeypatch) as mock:
        yield mock


def change(files=None, **options):
    files = files or {GITEA: WORKERS, "notes.txt": "Ours\n"}
    return MeshChange("Edit", {path: text and text.encode() for path, text in files.items()}, **options)


def edits_gitea(commit):
    return commit.paths == {GITEA}


def refuse(team, action, *arguments, error=CommandError, **options):
    """Return the error of an action, which must change neither origin nor the operator's work."""
    before = team.state()
    with pytest.raises(error) as raised:
        action(*arguments, **options)
    assert team.state() == before
    return raised.value


# --- Before the draft ---


@pytest.mark.rule("I12")
@pytest.mark.parametrize("order", [(GITEA, "mine.txt"), ("mine.txt", GITEA)])
def test_an_earlier_runs_commit_does_not_carry_the_operators(team, order):
    for path in order:
        team.commit({path: WORKERS})
    message = refuse(team, prepare_clone, team.clone, edits_gitea).message
    assert "mine.txt" in message and GITEA not in message


def test_an_earlier_runs_commit_survives_a_competing_edit(team):
    team.commit({GITEA: WORKERS})
    team.teammate_pushes({GITEA: WORKERS.replace("4", "5")})
    refuse(team, prepare_clone, team.clone, edits_gitea)


@pytest.mark.rule("I12")
def test_updating_the_clone_overwrites_no_edit(team):
    team.teammate_pushes({GITEA: WORKERS, "new.txt": "Theirs\n"})
    git(team.mesh, "config", "merge.autoStash", "true")
    for path in (GITEA, "new.txt"):
        write_mesh(team.mesh, {path: "Mine\n"})
        refuse(team, prepare_clone, team.clone)
        assert (team.mesh / path).read_text() == "Mine\n"
        git(team.mesh, "restore", GITEA)


def test_a_frozen_or_unreachable_origin_is_refused(team):
    git(team.bare, "update-ref", MOVED_REF, "main")
    assert refuse(team, prepare_clone, team.clone).command.startswith("git remote set-url")
    git(team.mesh, "remote", "set-url", "origin", str(team.folder / "missing"))
    for update in (prepare_clone, update_main):
        assert refuse(team, update, team.clone).command == "git fetch"


@pytest.mark.rule("I12")
def test_a_branch_gets_no_change_that_would_publish_or_repeat_its_commits(team, forge):
    git(team.mesh, "switch", "-qc", "topic")
    team.commit({"mine.txt": "Mine\n"})
    assert refuse(team, prepare_clone, team.clone).command == "git push -u origin HEAD"
    assert refuse(team, update_main, team.clone).command == "git switch main"
    assert prepare_clone(team.clone, pull_request=True).branch == "topic"
    team.teammate_pushes({"mine.txt": "Mine\n", "squashed.txt": ""})
    assert refuse(team, prepare_clone, team.clone, pull_request=True).command == "git switch main"
    git(team.mesh, "switch", "-q", "--detach")
    assert refuse(team, prepare_clone, team.clone, pull_request=True).command == "git switch main"


# --- Between the draft and the push ---


@pytest.mark.rule("I12")
@pytest.mark.parametrize(
    "script",
    [
        "git switch -qc topic",
        "touch mine.txt; git add mine.txt; git commit -qm Mine",
        f"echo '# mine' >> {GITEA}",
        f"echo '# mine' >> {GITEA}; git add -u",
        f"rm {GITEA}",
        "echo Mine > notes.txt",
        "echo Mine > notes.txt; echo notes.txt > .gitignore",
    ],
)
def test_work_that_began_after_the_draft_stops_the_change(team, script):
    base = prepare_clone(team.clone)
    git(team.mesh, "-c", f"alias.work=!{script}", "work")
    for action in (publish, commit_without_push):
        refuse(team, action, base, change())


@pytest.mark.parametrize("action", [publish, commit_without_push])
@pytest.mark.parametrize(
    "refused",
    [
        change(BROKEN),
        change(BROKEN, pull_request=True),
        change({GITEA: EXPOSED}, pull_request=True),
        change({GITEA: EXPOSED, **BROKEN}, must_resolve=False),
    ],
    ids=["broken", "broken proposal", "proposed password", "password that need not resolve"],
)
def test_a_refused_change_is_not_committed(team, action, refused):
    error = refuse(team, action, prepare_clone(team.clone), refused, error=CommitRefusedError)
    assert "Tulip" not in error.message


def test_a_password_in_an_earlier_runs_commit_is_refused(team):
    team.commit({GITEA: EXPOSED})
    base = prepare_clone(team.clone, edits_gitea)
    refuse(team, publish, base, change({"notes.txt": "Ours\n"}), error=CommitRefusedError)


def test_a_password_in_the_history_excuses_no_other(team):
    team.teammate_pushes({GITEA: EXPOSED.replace("Tulip", "Aster")})
    team.teammate_pushes({GITEA: WORKERS})
    refuse(team, publish, prepare_clone(team.clone), change({GITEA: EXPOSED}), error=CommitRefusedError)


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ({GITEA: None}, {GITEA: WORKERS}),
        ({GITEA: WORKERS}, {GITEA: None}),
        ({GITEA: f"{FILES[GITEA]}  title: Code\n"}, {GITEA: f"{WORKERS}  # four cores\n"}),
        ({"notes.txt": "Theirs\n", GITEA: f"{FILES[GITEA]}  title: Code\n"}, None),
    ],
    ids=["deleted by them", "deleted by us", "our comment", "one of two files"],
)
def test_a_merge_that_would_drop_an_edit_is_refused(team, theirs, ours):
    base = prepare_clone(team.clone)
    team.teammate_pushes(theirs)
    refuse(team, publish, base, change(ours), error=CompetingEditError)


@pytest.mark.rule("I12")
def test_the_operators_commits_are_never_rebased(team):
    team.commit({"mine.txt": "Mine\n"})
    team.teammate_pushes({"theirs.txt": "Theirs\n"})
    assert refuse(team, publish_all_changes, team.clone).command.startswith("git pull --rebase")


# --- The push ---


def test_a_rejected_push_opens_no_pull_request_and_shows_no_login(team):
    once(team.bare / "hooks/update", "echo https://ada:Tulip0123xq@git.example.org/ is full; exit 1")
    message = refuse(team, publish, prepare_clone(team.clone), change(), error=PushFailedError).message
    assert "is full" in message and "Tulip" not in message


def test_a_push_that_is_always_overtaken_fails(team):
    push = f"cd {team.teammate}; git commit -qm Again --allow-empty; git push -q"
    once(hook := team.mesh / ".git/hooks/pre-push", push)
    hook.write_text(hook.read_text().replace('rm "$0";', ""))
    with pytest.raises(PushFailedError):
        publish(prepare_clone(team.clone), change())
    assert "workers" not in team.on_origin(GITEA)


@pytest.mark.rule("I12")
@pytest.mark.parametrize("pull_request", [False, True])
def test_an_edit_during_the_push_is_kept_and_not_published(team, pull_request):
    base = prepare_clone(team.clone)
    write_mesh(team.mesh, {GITEA: WORKERS})
    before_next_push(team, f"echo '# mine' >> {team.mesh / GITEA}")
    if pull_request:
        branch = publish(base, change(pull_request=True)).branch
    else:
        with pytest.raises(CommandError):
            publish(base, change())
        branch = "main"
    assert team.on_origin(GITEA, branch) == WORKERS.strip()
    assert (team.mesh / GITEA).read_text() == f"{WORKERS}# mine\n"


@pytest.mark.rule("I12")
def test_a_branch_that_the_operator_starts_during_the_push_is_not_moved(team):
    base = prepare_clone(team.clone)
    before_next_push(team, f"git -C {team.mesh} switch -qc topic")
    with pytest.raises(CommandError):
        publish(base, change())
    assert git(team.mesh, "rev-parse", "topic") == base.commit != team.branches()["main"]


@pytest.mark.rule("I12")
def test_a_commit_during_the_push_of_a_proposal_stays_on_main(team):
    team.commit({GITEA: WORKERS})
    base = prepare_clone(team.clone, edits_gitea)
    before_next_push(team, f"git -C {team.mesh} commit -qm Mine --allow-empty")
    publish(base, change(pull_request=True))
    assert git(team.mesh, "log", "--format=%s", f"{base.commit}..main") == "Mine"


# --- Pull requests ---


def test_a_protected_main_gets_the_operators_commits_in_a_pull_request(team):
    mine, main = team.commit({"mine.txt": "Mine\n"}), team.branches()["main"]
    protect_main(team)
    _, proposal = publish_all_changes(team.clone)
    assert proposal.problem and team.branches() == {"main": main, proposal.branch: mine}
    assert git(team.mesh, "rev-parse", "main", proposal.branch).split() == [main, mine]


def test_a_repeated_proposal_keeps_corrections_and_another_gets_its_own_branch(team, forge):
    def propose(files=None):
        return publish(prepare_clone(team.clone), change(files, pull_request=True, label="release"))

    forge.overrides[PULLS] = (403, {"message": "Forbidden"}, {})
    first = propose()
    assert first.problem
    corrected = team.teammate_pushes({"notes.txt": "Corrected\n"}, first.branch, first.branch)
    forge.overrides.clear()
    of_fork = open_request(forge, first.branch, from_fork=True)
    of_teammate = open_request(forge, "experiment")

    again = propose()
    assert (again.branch, again.problem, team.branches()[first.branch]) == (first.branch, None, corrected)
    assert again.url not in (of_fork, of_teammate)
    # The label would let a later release delete the branch at that commit.
    body = forge.objects[PULLS][-1]["body"]
    assert unedited_commit(body, branch=first.branch, title="Edit") not in (None, corrected)
    other = propose({GITEA: WORKERS.replace("4", "5")})
    assert other.url != again.url and team.on_origin(GITEA, other.branch).endswith("5")


def test_only_an_open_pull_request_of_the_same_change_is_resumed(team, forge):
    team.teammate_pushes({CADDY: "{}\n"}, "another-1111111")
    team.teammate_pushes({GITEA: WORKERS}, "by-hand")
    team.teammate_pushes({GITEA: WORKERS}, "closed-2222222")
    team.teammate_pushes({GITEA: WORKERS}, "open-3333333")
    for branch in ("another-1111111", "by-hand"):
        open_request(forge, branch)
    open_request(forge, "closed-2222222", from_fork=True)
    team.clone.fetch()
    assert find_proposal(team.clone, edits_gitea) is None
    url = open_request(forge, "open-3333333")
    assert find_proposal(team.clone, edits_gitea).url == url
    team.teammate_pushes({GITEA: WORKERS, "squashed.txt": ""})
    team.clone.fetch()
    assert find_proposal(team.clone, edits_gitea) is None


# --- What counts as the command's own ---


def test_a_commit_with_one_more_key_is_not_recognised(team):
    def edits_only_values(text):
        return CommittedChange(team.clone, start, team.commit({GITEA: text})).edits_only(GITEA, ["values"])

    start = team.clone.head()
    assert edits_only_values(WORKERS)
    assert not edits_only_values(f"{WORKERS}stopped: true\n")
    assert not edits_only_values(f"{FILES[GITEA]}# only a comment\n")


def test_the_last_edit_is_recognised_only_without_other_work(team):
    log = WriteLog()
    log.folder, log.before, log.after = team.mesh, {GITEA: FILES[GITEA].encode()}, {GITEA: WORKERS.encode()}
    remember_edit(log, "set", "Set")
    write_mesh(team.mesh, {GITEA: f"{WORKERS}# mine\n"})
    assert uncommitted_edit(team.mesh) is None
    write_mesh(team.mesh, {GITEA: WORKERS})
    assert uncommitted_edit(team.mesh).title == "Set"

    team.commit({GITEA: WORKERS})
    assert uncommitted_edit(team.mesh) is None  # it would undo the operator's commit


def test_the_wait_covers_every_service_that_a_commit_may_affect(team):
    def awaited(files):
        team.commit(files)
        names = affected_services(team.clone, files).names
        return names if names is None else list(names)

    assert awaited({GITEA: WORKERS}) == ["gitea@athens"]
    assert awaited({GITEA: f"{WORKERS}# a comment\n"}) is None
    assert awaited({GITEA: FILES[GITEA], "nodes/sparta.yaml": "address: 10.7.0.12\n"}) == []
    module = "modules/caddy/module.yaml"
    both = awaited({GITEA: WORKERS, module: FILES[module].replace("2.10", "2.11")})
    assert both == ["caddy@delphi", "gitea@athens"]
    allowed = {"mesh.yaml": FILES["mesh.yaml"] + "allow: {drop: [athens]}\n"}
    assert "gitea@athens" in awaited({GITEA: None, **allowed})
    team.commit({GITEA: WORKERS, "mesh.yaml": FILES["mesh.yaml"]})
    assert awaited({GITEA: FILES[GITEA], "mesh.yaml": with_release(FILES["mesh.yaml"], "0.7.0")}) == []
    team.commit(BROKEN)
    assert awaited(dict.fromkeys(BROKEN)) == []
