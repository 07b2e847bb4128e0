"""A release pins only what it built and pushed, only for its services, and keeps its login private."""

import json
import os
from base64 import b64encode
from hashlib import sha256
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.add.run import AddResult
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.publish.labels import unedited_commit, with_label
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.release import build_secrets, run
from gitmesh.app.release.engine import BuildEngine
from gitmesh.app.release.proposals import mark_proposal
from gitmesh.app.release.push_login import find_push_login
from gitmesh.app.release.request import ReleaseResult
from gitmesh.app.release.source import BuildSecret, open_source
from gitmesh.app.release.supersede import ReleaseLabel, supersede_releases
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.output.given_options import ChangeOptions
from gitmesh.cli.release_output import finish_release
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Registry
from gitmesh.images.registry import RegistryDownError, RegistryError, RemoteImage
from gitmesh.text.release_notes import listed_commits
from gitmesh.trust.secret import Secret
from tests.app.publish.conditions import protect_main, pushed_branches
from tests.app.publish.team import PULLS, Team, forge_of, open_request
from tests.app.release.scripted_engine import DIGEST, IMAGE_ID, ScriptedEngine
from tests.app.waiting.scripted_nodes import ScriptedNodes, failed, node, runs, status
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, commit, git, write_mesh

pytestmark = pytest.mark.integration

OLD = f"ghcr.io/example/shop:1@sha256:{'a' * 64}"
MODULE, SHOPS = "modules/shop/module.yaml", ["shop@athens", "shop@sparta"]
MESH = {
    **FILES,
    MODULE: f"module: shop\ncontainers:\n  shop:\n    image: {OLD}\n",
    "assignments/athens/shop.yaml": "",
    "assignments/sparta/shop.yaml": "",
    "assignments/athens/shop-staging.yaml": "module: shop\nenvironment: staging\n",
}
PASSWORD = "Tulip0123xq"
HEALTHY = status(
    node("athens", **runs("shop@athens", "shop-staging@athens")), node("sparta", **runs(SHOPS[1]))
)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return Team.create(tmp_path_factory.mktemp("team"), MESH)


@pytest.fixture
def team(original, tmp_path):
    return original.copy_to(tmp_path / "team")


@pytest.fixture
def forge(team, monkeypatch):
    with forge_of(team, monkeypatch) as mock:
        yield mock


@pytest.fixture
def engine(tmp_path, monkeypatch):
    return ScriptedEngine.install(tmp_path / "engine", monkeypatch)


@pytest.fixture
def lookup(monkeypatch):
    """The registry's answer about any image."""
    monkeypatch.setattr("gitmesh.images.registry.SKOPEO", "true")
    monkeypatch.setattr("gitmesh.images.registry.inspect", inspect := Mock(return_value=RemoteImage(DIGEST)))
    return inspect


@pytest.fixture
def nodes(monkeypatch):
    (scripted := ScriptedNodes(monkeypatch)).report(HEALTHY)
    return scripted


@pytest.fixture
def source(tmp_path):
    commit(folder := write_mesh(tmp_path / "shop", {"Dockerfile": "FROM scratch\n"}))
    return folder


@pytest.fixture
def release(team, source, engine, lookup, nodes):
    def run(name, *words, code=0, mesh=team.mesh):
        done = gitmesh("release", name, source, *words, "--arch=amd64", f"--repo={mesh}", "--format=json")
        assert done.exit_code == code, (done.output, done.exception)
        assert PASSWORD not in done.output
        return json.loads(done.stdout)

    return run


def released_services(team):
    mesh = open_mesh(team.bare, "main").mesh
    images = {
        id_: next(iter(module_with_images(mesh, each).runs), None) for id_, each in mesh.assignments.items()
    }
    return sorted(id_ for id_, each in images.items() if each and each.image.endswith(DIGEST))


# --- What is pinned ---


@pytest.mark.parametrize(
    ("name", "services"),
    [("shop", SHOPS), ("shop@sparta", ["shop@sparta"]), ("shop-staging", ["shop-staging@athens"])],
)
def test_only_the_named_services_get_the_image(team, release, nodes, name, services):
    result = release(name)
    assert result["services"] == released_services(team) == services and result["image"].endswith(DIGEST)
    assert nodes.woken == {each.partition("@")[2] for each in services}


@pytest.mark.parametrize("broken", SHOPS)
def test_a_release_fails_if_one_of_its_services_does(release, nodes, broken):
    def report(id_):
        return node(id_.partition("@")[2], *[failed(id_, Reason.ROLLED_BACK)] * (id_ == broken), **runs(id_))

    nodes.report(status(*map(report, SHOPS)))
    assert release("shop", code=1)["result"] == "failed"
    again = release("shop", code=1)
    assert (again["result"], again["changed"]) == ("failed", False)


@pytest.mark.parametrize("name", ["podman", "docker"])
@pytest.mark.parametrize("step", ["build", "push"])
def test_a_failed_build_or_push_pins_nothing(team, release, engine, name, step):
    """An image and a digest exist all the same, as they do after an earlier release."""
    before = team.state()
    engine.ends_with(step, "exit 1")
    release("shop", f"--engine={name}", code=1)
    assert (engine.steps[-1], team.state()) == (step, before)


@pytest.mark.parametrize(
    ("output", "is_login"), [("denied: access forbidden", True), ("permission denied: /var/tmp/layer", False)]
)
def test_only_the_registrys_denial_suggests_a_login(release, engine, output, is_login):
    engine.ends_with("push", f"echo '{output}'; exit 1")
    assert ("login" in (release("shop", code=1)["error"].get("command") or "")) is is_login


def test_an_image_for_another_architecture_is_not_pushed(team, release, engine):
    before = team.state()
    engine.builds_for("arm64")
    release("shop", code=1)
    assert (engine.steps, team.state()) == (["build"], before)


@pytest.mark.parametrize("answer", [RegistryError("no such image"), RemoteImage(f"sha256:{'e' * 64}")])
def test_a_digest_that_the_registry_does_not_confirm_is_not_pinned(team, release, lookup, answer):
    before = team.state()
    lookup.side_effect = [answer] * 9
    release("shop", code=1)
    assert team.state() == before


@pytest.mark.parametrize("arguments", [("postgres",), ("shop@delphi",), ("shop", "--container=other")])
def test_a_wrong_target_is_refused_before_the_build(release, engine, arguments):
    release(*arguments, code=2)
    assert not engine.steps


@pytest.mark.rule("I12")
def test_an_edited_pin_is_refused_before_the_build(team, release, engine):
    write_mesh(team.mesh, {"assignments/sparta/shop.yaml": "# mine\n"})
    before = team.state()
    release("shop", code=1)
    assert (engine.steps, team.state()) == ([], before)


def test_a_service_that_moves_during_the_build_stops_the_release(team, release, engine):
    moved = team.commit(
        {"assignments/sparta/shop.yaml": None, "assignments/delphi/shop.yaml": ""}, team.teammate
    )
    engine.ends_with("build", f"git -C {team.teammate} push -q")
    release("shop", code=1)
    assert (engine.steps, team.branches()) == (["build"], {"main": moved})


@pytest.mark.parametrize(
    ("path", "is_ancestor"), [(MODULE, False), ("assignments/sparta/shop.yaml", False), (MODULE, True)]
)
def test_only_an_older_release_during_the_build_is_replaced(team, release, engine, source, path, is_ancestor):
    built = git(source, "rev-parse", "HEAD")[:8] if is_ancestor else "12345678"
    pin = f"git-{built}-eeeeeeee@sha256:{'e' * 64}"
    text = (
        MESH[MODULE].replace(OLD.partition(":")[2], pin) if path == MODULE else f"images: {{shop: '{pin}'}}\n"
    )
    theirs = team.commit({path: text}, team.teammate)
    engine.ends_with("build", f"git -C {team.teammate} push -q")
    release("shop", code=0 if is_ancestor else 1)
    assert released_services(team) == SHOPS if is_ancestor else team.branches() == {"main": theirs}


def test_changes_during_the_build_are_kept_and_a_new_service_gets_no_image(team, release, engine):
    team.commit({"assignments/athens/shop-staging.yaml": None})
    git(team.mesh, "push", "-q")
    git(team.teammate, "pull", "-q")
    team.commit(
        {"assignments/delphi/shop.yaml": "", "assignments/athens/shop.yaml": "# theirs\n"}, team.teammate
    )
    engine.ends_with("build", f"git -C {team.teammate} push -q")
    release("shop")
    assert released_services(team) == SHOPS and "# theirs" in team.on_origin("assignments/athens/shop.yaml")


@pytest.mark.in_process_git
def test_a_failed_first_build_adds_no_registry(world, release, engine):
    before = pushed_branches(world)
    release("shop@athens", mesh=world.mesh, code=2)  # nobody confirms
    engine.ends_with("build", "exit 1")
    release("shop@athens", "--yes", mesh=world.mesh, code=1)
    assert (engine.steps, pushed_branches(world), git(world.mesh, "status", "-s")) == (["build"], before, "")


@pytest.mark.in_process_git
def test_nothing_is_pushed_before_the_registry_runs(world, release, engine):
    protect_main(world)
    waiting = release("shop@athens", "--yes", mesh=world.mesh, code=75)
    assert (waiting["image"], waiting["added"]["assignment"]) == (None, "registry@delphi")
    assert engine.steps == ["build"]


@pytest.mark.in_process_git
def test_a_first_release_waits_for_its_merge_and_is_not_built_again(world, release, engine):
    words, main = ("shop@athens", "--yes", "--image=ghcr.io/example/shop"), pushed_branches(world)
    engine.ends_with("push", "exit 1")
    release(*words, mesh=world.mesh, code=1)
    assert pushed_branches(world) == main
    engine.ends_with("push", "")
    protect_main(world)
    branch = release(*words, mesh=world.mesh, code=75)["pull_request"]["branch"]
    assert DIGEST in git(world.bare, "show", f"{branch}:{MODULE}")
    again = release(*words, mesh=world.mesh, code=75)
    assert (again["pull_request"]["branch"], again["image"], engine.steps.count("build")) == (branch, None, 2)


OPENED, STRANDED = PushedBranch("b", "https://forge.example/1"), PushedBranch("b", None, "no token")


@pytest.mark.parametrize(
    ("asked_for_request", "result", "code"),
    [
        (True, ReleaseResult(image=OLD, pull_request=OPENED), 0),
        (False, ReleaseResult(image=OLD, pull_request=OPENED), 75),
        (True, ReleaseResult(image=OLD, pull_request=STRANDED), 75),
        (True, ReleaseResult(added=AddResult(result="awaits-merge"), pull_request=OPENED), 75),
        (False, ReleaseResult(image=OLD, added=AddResult(result="awaits-approval")), 75),
    ],
)
def test_an_undeployed_release_succeeds_only_as_a_requested_pull_request(
    original, monkeypatch, asked_for_request, result, code
):
    options = ChangeOptions(pr=asked_for_request)
    monkeypatch.setattr("gitmesh.cli.release_output.change_options", lambda: options)
    request = Mock(service=Mock(folder=original.mesh))
    request.source = Mock(commit=None, is_uncommitted=False)
    assert finish_release(request, result, "json", set()) == code


# --- The login ---


@pytest.mark.parametrize("name", ["podman", "docker"])
def test_only_the_push_gets_the_login_and_only_in_a_file(team, release, engine, monkeypatch, name):
    for variable in ("GITMESH_REGISTRY_PASSWORD", "GITMESH_FORGE_TOKEN"):
        monkeypatch.setenv(variable, PASSWORD)
    release("shop", f"--engine={name}", code=2)  # no user
    monkeypatch.setenv("GITMESH_REGISTRY_USER", "ada")
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", "{}")
    result = release("shop", f"--engine={name}")
    auth = b64encode(f"ada:{PASSWORD}".encode()).decode()
    assert json.loads(engine.read("login"))["auths"] == {"ghcr.io": {"auth": auth}}
    visible = "".join(map(engine.read, ("calls", "build.env", "image.env", "push.env")))
    visible += git(team.bare, "log", "--patch", "main")
    assert PASSWORD not in visible and auth not in visible and result["image"].endswith(DIGEST)
    assert name == "podman" or "DOCKER_AUTH_CONFIG" not in engine.read("push.env")  # it would take precedence


@pytest.mark.parametrize("name", ["podman", "docker"])
def test_the_push_names_the_built_image_by_id_and_leaves_no_login(
    engine, source, tmp_path, monkeypatch, name
):
    (temporary := tmp_path / "temporary").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    image = BuildEngine(name).build(open_source(source, None, None, ()), "shop", "amd64")
    engine.ends_with("push", "echo 'unauthorized: no'; exit 1")
    with pytest.raises(CommandError) as raised:
        BuildEngine(name).push(image, "ghcr.io/example/shop:2", Secret(f"ada:{PASSWORD}".encode()))
    assert f"{IMAGE_ID} ghcr.io/example/shop:2" in engine.read("calls")
    assert PASSWORD not in raised.value.message and not any(temporary.iterdir())


def test_the_vaults_password_goes_only_to_its_deployed_registry(monkeypatch):
    """A branch can name any host as the mesh's registry."""
    own = Registry(assignment="registry@athens")
    deployed = {"a.example": Registry(assignment="other@athens"), "own.example": own, "ghcr.io": Registry()}
    published = Mock(declaration=lambda _: Mock(registries=deployed))
    monkeypatch.setattr("gitmesh.app.status.published.fetch_published", lambda *_: published)
    monkeypatch.setattr("gitmesh.app.remote.access.route_to", Mock())
    monkeypatch.setattr("gitmesh.app.nodes.site.read_secret", lambda _, name: Secret(name.encode()))
    checkout = Mock(mesh=Mock(registries={**deployed, "ghcr.io": own, "new.example": own}))
    assert find_push_login(checkout, "own.example").reveal() == b"push:registry@athens.admin"
    for host in ("ghcr.io", "new.example", "docker.io"):
        assert find_push_login(checkout, host) is None


# --- Other pull requests ---


def label(time, target="shop", has_options=False):
    return ReleaseLabel(target=target, source_time=time, has_options=has_options)


def propose(team, forge, branch, text, **options):
    git(team.bare, "branch", branch, "main")
    body = with_label("Plan", str(text), branch=branch, title="Release", commit=team.branches()[branch])
    open_request(forge, branch, title="Release", body=body, **options)
    return forge.objects[PULLS][-1]


def test_only_unedited_earlier_releases_of_the_target_are_deleted(team, forge):
    labels = {
        **dict.fromkeys(("old", "corrected", "retitled", "described"), label(1)),
        "staging": label(1, "staging"),
        "options": label(1, has_options=True),
        "newer": label(3),
        "own": label(2),
        "concurrent": label(2),
        "other": "restore",
    }
    requests = {branch: propose(team, forge, branch, text) for branch, text in labels.items()}
    propose(team, forge, "fork", label(1), from_fork=True)
    requests["retitled"]["title"] = "WIP: Release"
    requests["described"]["body"] += "\nWait."
    team.teammate_pushes({"notes.txt": ""}, "corrected", "corrected")
    team.clone.fetch()
    before = team.branches()

    others = supersede_releases(team.clone, label(2), "own")
    assert [each.branch for each in others.closed] == ["old"] and len(others.warnings) == 6
    assert team.branches() == {branch: tip for branch, tip in before.items() if branch != "old"}


def test_a_release_replaces_a_pull_request_only_with_its_own_and_for_the_same_services(
    team, forge, release, engine, source, monkeypatch
):
    def propose_again(name, code=0):
        git(source, "commit", "-qm", "Again", "--allow-empty")
        return release(name, "--pr", code=code)["pull_request"]["branch"]

    first, sparta = propose_again("shop@athens"), propose_again("shop@sparta")
    with monkeypatch.context() as patch:
        patch.setenv("GIT_COMMITTER_DATE", "2026-02-01T00:00:00Z")
        patch.setattr(forge, "write", Mock(side_effect=ValueError("no permission")))
        stranded = propose_again("shop@athens", code=1)
    assert team.branches().keys() == {"main", first, sparta, stranded}
    last = propose_again("shop@athens")
    assert team.branches().keys() == {"main", last, sparta, stranded} and not released_services(team)


def test_a_release_on_the_operators_branch_replaces_no_pull_request(team, forge, release):
    earlier = release("shop", "--pr")["pull_request"]["branch"]
    git(team.mesh, "switch", "-qc", "topic")
    release("shop", "--pr")
    assert team.branches().keys() == {"main", "topic", earlier}


@pytest.mark.parametrize("forge_answers", [True, False])
def test_the_images_of_open_pull_requests_stay_marked(team, forge, monkeypatch, forge_answers):
    def mark(branch):
        known = set(tags)
        mark_proposal(team.clone, branch, "shop", {}, tags.add)
        return tags - known

    tags, marks = set(), {}
    monkeypatch.setattr("gitmesh.app.release.proposals.tags", lambda *_: list(tags))
    if not forge_answers:
        forge.overrides[PULLS] = (403, {"message": "Forbidden"}, {})
    for branch in ("open", "ended"):
        propose(team, forge, branch, label(1))
        (marks[branch],) = mark(branch)
    forge.objects[PULLS].pop()
    git(team.bare, "branch", "-D", "ended")
    assert mark(None) == {marks["ended"].replace("proposed-", "closed-")}


def test_a_proposed_image_in_the_meshs_registry_is_marked(team, release, engine, monkeypatch):
    def with_own_registry(checkout, _):
        return replace(checkout.mesh, registries={"ghcr.io": Registry(assignment="registry@athens")})

    monkeypatch.setattr("gitmesh.app.release.run.with_logins", with_own_registry)
    monkeypatch.setattr("gitmesh.app.release.proposals.tags", lambda *_: [])
    protect_main(team)
    release("shop", code=75)
    assert "push ghcr.io/example/shop:proposed-" in engine.read("calls") and not released_services(team)


def test_a_dry_run_in_a_clone_that_is_behind_plans_from_origins_main(team, release, engine, monkeypatch):
    monkeypatch.setattr("gitmesh.app.add.draft._why_unavailable", lambda _: "")
    blog = {
        "modules/blog/module.yaml": MESH[MODULE].replace("shop", "blog"),
        "assignments/athens/blog.yaml": "",
    }
    team.teammate_pushes({**blog, "assignments/sparta/shop.yaml": None})
    git(team.mesh, "fetch", "-q")
    before = team.state()

    def planned(*words):
        return {
            each["assignment"]: each["change"] for each in release(*words, "--dry-run")["plan"]["services"]
        }

    assert planned("blog") == {"blog@athens": "changed"}
    assert planned("shop") == {"shop@athens": "changed"}
    assert planned("blog-staging", "--node=athens") == {"blog-staging@athens": "new"}
    assert team.state() == before and not engine.steps


def test_a_first_dry_run_announces_the_registry(release, monkeypatch):
    monkeypatch.setattr("gitmesh.app.add.draft._why_unavailable", lambda _: "")

    def announces(*words):
        notes = release("blog", "--node=athens", "--port=none", "--dry-run", *words)["notes"]
        return any("gitmesh add registry" in each for each in notes)

    assert announces() and not announces("--image=ghcr.io/example/blog")


def test_the_question_about_the_registry_names_it(release, monkeypatch):
    monkeypatch.setattr("gitmesh.app.add.draft._why_unavailable", lambda _: "")
    monkeypatch.setattr("gitmesh.app.release.run.add_service", add := Mock(side_effect=CommandError("no")))
    release("blog", "--node=athens", "--port=none", "--yes", code=1)
    assert "registry@delphi" in add.call_args.args[0].subject


# --- What the user expects ---


def test_differences_from_the_last_release_reach_the_warnings_and_the_commit(
    team, release, engine, lookup, source
):
    release("shop-staging", f"--build-arg=API={PASSWORD}")
    (label,) = (each for each in engine.read("calls").split() if each.startswith("--label="))
    previous = RemoteImage(DIGEST, config={"Labels": dict([label.split("=", 2)[1:]])})
    lookup.side_effect = lambda image, _: previous if image == OLD else RemoteImage(DIGEST)
    engine.builds_for("amd64", Healthcheck={"Test": ["CMD", "/probe"]})
    git(source, "update-index", "--skip-worktree", "Dockerfile")
    write_mesh(source, {"Dockerfile": "FROM other\n"})

    options, hidden, health = release("shop", mesh=team.teammate)["warnings"]
    assert "API" in options and "Dockerfile" in hidden and MODULE in health and PASSWORD not in label
    message = git(team.bare, "log", "-1", "--format=%B", "main")
    assert all(each in message for each in (run._OTHER_OPTIONS, run._INCOMPLETE, run._OTHER_HEALTH))


def test_a_build_secret_reaches_only_the_build_and_only_in_a_file(team, release, engine, source, monkeypatch):
    before = team.state()
    write_mesh(source, {"Dockerfile": "FROM scratch\nCOPY . /\n", "token": PASSWORD})
    release("shop", f"--build-secret=TOKEN={source / 'token'}", code=3)
    with monkeypatch.context() as patch:
        patch.setenv("HOME", str(source))
        for option in ("--build-secret=TOKEN=~/token", "--secret=env.TOKEN=~/token"):
            release("shop", option, "--dry-run", code=3)  # found, and found in the image
    (source / "token").unlink()
    for mistake in (f"TOKEN={PASSWORD}", PASSWORD, "id=TOKEN,src=Dockerfile"):
        release("shop", f"--build-secret={mistake}", code=2)
    monkeypatch.setenv("TOKEN", PASSWORD)
    for argument in ("TOKEN", f"URL=https://a:{PASSWORD}@example.org"):
        release("shop", "--build-secret=TOKEN", f"--build-arg={argument}", code=3)
    assert (engine.steps, team.state()) == ([], before)

    engine.ends_with("build", 'for each; do case $each in --secret=*) cp -p "${each#*src=}" got;; esac; done')
    release("shop", "--build-secret=TOKEN", "--no-cache")
    assert engine.read("got") == PASSWORD and (engine.folder / "got").stat().st_mode & 0o077 == 0
    calls = engine.read("calls")
    assert PASSWORD not in calls + engine.read("build.env") + git(team.bare, "log", "--patch", "main")
    assert "--no-cache" in calls and not Path(calls.partition("src=")[2].split()[0]).exists()


@pytest.mark.parametrize(("version", "status"), [("5.8.1", 0), ("", 0), ("5.8.2", 0), ("5.10.0-dev", 1)])
def test_a_remote_podman_leaves_no_build_secret(tmp_path, monkeypatch, version, status):
    folder = write_mesh(tmp_path / "app", {"Dockerfile": "FROM scratch\n"})
    podman = f"""#!/bin/sh
    case $1 in info) echo true;; version) echo {version};; image) exit 1;; build)
        cd {tmp_path}
        for each; do case $each in --secret=*) cp "${{each#*src=}}" podman-build-secret-1;; esac; done
        cp podman-build-secret-1 app && touch built; exit {status};;
    esac"""
    write_mesh(tmp_path, {"podman": podman, "podman-build-secret-2": "of another build"})
    (tmp_path / "podman").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("TOKEN", PASSWORD)
    source = replace(open_source(folder, None, None, ()), secrets=[BuildSecret("TOKEN")])
    with pytest.raises(CommandError) as raised:  # this podman has no images
        BuildEngine("podman").build(source, "shop", "amd64")
    is_old = version in ("5.8.1", "")
    assert (isinstance(raised.value, RefusedError), (tmp_path / "built").exists()) == (is_old, not is_old)
    assert [each.name for each in tmp_path.rglob("podman-build-*")] == ["podman-build-secret-2"]


def test_a_copy_of_a_build_secret_that_remains_is_reported(tmp_path, monkeypatch):
    folder = write_mesh(tmp_path / "app", {"Dockerfile": "FROM scratch\n"})
    write_mesh(tmp_path, {"podman-build-secret-1": PASSWORD, "podman-build-secret-own": PASSWORD})
    secret = BuildSecret("TOKEN", tmp_path / "podman-build-secret-own")
    source = replace(open_source(folder, None, None, ()), secrets=[secret])
    monkeypatch.setattr("gitmesh.fsops.remove", Mock(side_effect=PermissionError))
    monkeypatch.setattr(build_secrets, "warn", warn := Mock())
    with build_secrets.secret_options(source, is_remote=True):
        pass
    assert warn.call_count == 1 and "podman-build-secret-1" in warn.call_args.args[0]


@pytest.mark.parametrize(("pushed", "code"), [(IMAGE_ID, 0), ("e" * 64, 1)])
def test_an_unreported_digest_counts_only_for_the_built_image(
    team, release, lookup, monkeypatch, pushed, code
):
    manifest = json.dumps({"config": {"digest": f"sha256:{pushed}"}}).encode()
    monkeypatch.setattr("gitmesh.images.registry.fetch_manifest", lambda *_: manifest)
    monkeypatch.setattr(BuildEngine, "_relay", lambda *_: (0, ""))
    lookup.return_value = RemoteImage(digest := f"sha256:{sha256(manifest).hexdigest()}")
    release("shop", "--engine=podman", code=code)
    assert (digest in team.on_origin("assignments/athens/shop.yaml")) == (code == 0)


@pytest.mark.parametrize(
    "words", [["shop"], ["blog@athens", "--yes", "--port=none", "--image=ghcr.io/example/blog"]]
)
def test_nothing_is_built_for_a_registry_that_is_down(team, release, engine, monkeypatch, words):
    monkeypatch.setattr("gitmesh.app.add.draft._why_unavailable", lambda _: "")
    down = Mock(side_effect=RegistryDownError("no response"))
    monkeypatch.setattr("gitmesh.app.release.availability.fetch_manifest", down)
    before = team.state()
    release(*words, code=1)
    assert down.called and (engine.steps, team.state()) == ([], before)


def test_a_silent_node_is_named_and_the_release_continues(team, release, monkeypatch):
    silent = status(replace(node("athens"), age=10**6), node("sparta"))
    monkeypatch.setattr("gitmesh.app.release.availability.status_if_readable", lambda _: silent)
    (warning,) = release("shop")["warnings"]
    assert "shop@athens" in warning and released_services(team) == SHOPS


# --- The application's commits ---


def test_the_pull_request_and_the_commit_list_the_commits(team, release, source, forge):
    def add_commit(subject):
        write_mesh(source, {"file": subject})
        git(source, "add", "-A")
        git(source, "commit", "-qm", subject)

    previous = f"shop:git-{git(source, 'rev-parse', 'HEAD')[:8]}-0123abcd@"
    write_mesh(team.mesh, {MODULE: MESH[MODULE].replace("shop:1@", previous)})
    git(team.mesh, "commit", "-qam", "Release shop")
    git(team.mesh, "push", "-q", "origin", "main")
    add_commit("Add a cart")
    add_commit("Fixes #12 [skip ci]")
    branch = release("shop", "--pr")["pull_request"]["branch"]

    (request,) = forge.objects[PULLS]
    message = git(team.bare, "log", "-1", "--format=%B", branch)
    expected = ["Fixes no. 12 (skip ci)", "Add a cart"]
    assert expected[0] in request["title"] and message.startswith(request["title"])
    for text in (message, request["body"]):
        assert [each.subject for each in listed_commits(text)] == expected
    assert unedited_commit(request["body"], branch=branch, title=request["title"])
