"""A release builds what was checked, pins only what the engine reported, and shows no login."""

import os
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.release import intent, proposals, push_login, run, target, workflow
from gitmesh.app.release.engine import BuildEngine, find_engine
from gitmesh.app.release.private_files import private_file_warning, refuse_secret_files
from gitmesh.app.release.source import BuildSource
from gitmesh.trust.secret import Secret
from tests.app.release.scripted_engine import ScriptedEngine
from tests.stubs import stub

HOST = "registry.invalid"


@pytest.fixture
def engine(tmp_path, monkeypatch):
    return ScriptedEngine.install(tmp_path / "engine", monkeypatch)


@pytest.fixture
def source(tmp_path):
    (folder := tmp_path / "shop").mkdir()
    fields = {"stage": None, "arguments": (), "commit": None, "is_uncommitted": False}
    return BuildSource(folder=folder, dockerfile=folder / "Dockerfile", **fields)


@pytest.mark.parametrize("has_buildx", [True, False])
def test_the_checked_stage_is_built_and_loaded(engine, source, monkeypatch, has_buildx):
    stub(monkeypatch, BuildEngine, _uses_buildx=has_buildx)
    BuildEngine("docker").build(replace(source, stage="web", arguments=["A=1"]), "shop", "amd64")
    words = engine.read("calls").split()
    assert {"--target=web", "--build-arg=A=1"} <= {*words} and ("--load" in words) == has_buildx


@pytest.mark.parametrize(("name", "step"), [("podman", "image"), ("docker", "image"), ("docker", "tag")])
def test_an_image_that_the_engine_has_lost_is_not_pushed(engine, source, name, step):
    engine.ends_with(step, "exit 1")
    with pytest.raises(CommandError):
        BuildEngine(name).push(BuildEngine(name).build(source, "shop", "amd64"), f"{HOST}/shop:1", None)
    assert engine.steps == ["build"]


@pytest.mark.parametrize("name", ["podman", "docker"])
def test_a_push_without_a_digest_is_no_success(engine, monkeypatch, name):
    stub(monkeypatch, BuildEngine, _relay=(0, "done"))
    with pytest.raises(CommandError):
        BuildEngine(name).push(Mock(id="image"), f"{HOST}/shop:1", None)


@pytest.mark.parametrize(
    ("docker", "chosen"),
    [("echo 'Client:  Podman Engine'", "podman"), ("echo Client:", "docker"), ("exit 1", None)],
)
def test_podman_is_recognised_under_dockers_name_because_it_ignores_other_files(
    tmp_path, monkeypatch, docker, chosen
):
    (tmp_path / "docker").write_text(f"#!/bin/sh\n{docker}\n")
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with nullcontext() if chosen else pytest.raises(CommandError):
        assert find_engine(None).name == chosen


@pytest.mark.parametrize(
    ("dockerfile", "is_refused"),
    [
        ("FROM a\nCOPY token /token\nCOPY app /app", True),
        ("FROM a AS b\nCOPY token /renamed\nFROM a\nCOPY --from=b /renamed /", True),
        ("FROM a AS b\nCOPY app token /srv\nFROM a\nCOPY --from=b /srv/token /", True),
        ("FROM a\nRUN --mount=type=bind,target=/src cp /src/token /", False),
    ],
)
def test_a_secret_is_followed_through_renames_and_later_steps(source, dockerfile, is_refused):
    source.dockerfile.write_text(dockerfile)
    (secret := source.folder / "token").touch()
    assert private_file_warning(source, "docker", [secret])
    with pytest.raises(RefusedError) if is_refused else nullcontext():
        refuse_secret_files(source, "docker", [secret])


@pytest.mark.parametrize("assignment", [None, "registry@athens"])
@pytest.mark.parametrize("password", ["", "Tulip0123"])
def test_a_denied_push_does_not_quote_its_login(monkeypatch, assignment, password):
    monkeypatch.setenv("GITMESH_REGISTRY_PASSWORD", password)
    checkout = Mock(mesh=Mock(registries={HOST: Mock(assignment=assignment)}))
    error = push_login.denied_login_error(CommandError("denied"), checkout, HOST, Secret("ada:Tulip0123"))
    assert "Tulip" not in f"{error.message}{error.command}"


def test_the_meshs_registry_gets_no_hint_to_log_in():
    checkout = Mock(mesh=Mock(registries={HOST: Mock(assignment="registry@athens")}))
    error = push_login.denied_login_error(CommandError("denied", "podman login"), checkout, HOST, None)
    assert error.command.startswith("gitmesh reveal registry@athens")


def test_an_unreachable_registry_of_the_mesh_names_its_node_and_edge(monkeypatch):
    checkout = MagicMock(mesh=Mock(registries={HOST: Mock(assignment="registry@athens")}))
    checkout.resolve()[0].mesh.assignments = {"registry@athens": Mock(stopped=False)}
    monkeypatch.setattr(run.Site, "of", lambda *_: Mock(edge="caddy@delphi"))
    upload = run._Upload(
        Mock(push=Mock(side_effect=run.RegistryUnreachableError(""))), f"{HOST}/a", None, checkout
    )
    with pytest.raises(CommandError) as raised:
        upload.push_tag(Mock(), "1")
    assert raised.value.command == "gitmesh status registry@athens" and "caddy@delphi" in raised.value.message


def test_no_image_is_released_for_deletion_if_the_new_one_cannot_be_marked(monkeypatch):
    stub(monkeypatch, proposals, tags=["proposed-earlier"], _open_branches=[])
    proposals.mark_proposal(
        Mock(), "new", f"{HOST}/shop", {}, push := Mock(side_effect=CommandError("denied"))
    )
    assert [each.args[0].partition("-")[0] for each in push.call_args_list] == ["proposed"]


@pytest.mark.parametrize(
    ("has_module_file", "other_is_preview", "owner"),
    [(True, True, "shop"), (True, False, "shop@athens"), (False, True, "shop@athens")],
)
def test_a_module_is_pinned_only_if_no_other_service_runs_it(has_module_file, other_is_preview, owner):
    shop = Mock(id="shop@athens", source_module="shop", images={}, instance_of=None, disposable=None)
    running = [shop, Mock(id="other@athens", disposable=other_is_preview)]
    checkout = Mock(services_running=lambda _: running, files=["modules/shop/module.yaml"] * has_module_file)
    assert target.pin_owners(checkout, [shop]) == [owner]


@pytest.mark.parametrize("repositories", [[f"{HOST}/shop", f"{HOST}/worker"], ["ghcr.io/makers/shop"]])
def test_a_build_replaces_neither_two_repositories_nor_a_bundled_one(monkeypatch, repositories):
    lines = [Mock(repository=each, file="module.yaml") for each in repositories]
    bundled = {"module.yaml": b"image: ghcr.io/makers/shop:1"}
    stub(monkeypatch, target, select_for_tag=(lines, None), release_files=bundled)
    with pytest.raises(UsageError):
        target.released_lines(Mock(), ["shop"], None, ())


def test_the_operator_chooses_between_two_registries_of_the_mesh():
    with pytest.raises(UsageError):
        target.default_repository(Mock(registries={"a.invalid": Mock(), "b.invalid": Mock()}), "shop")


def test_a_service_does_not_get_the_image_of_another_module(monkeypatch):
    stub(monkeypatch, intent, released_services=[Mock(source_module="wiki")])
    with pytest.raises(UsageError):
        intent.decide_update(Mock(service=Mock(instance_of="shop", wishes=Mock(environment=None))), Mock())


@pytest.fixture
def workflow_request(source, monkeypatch):
    results = {
        "reviewed_forge": Mock(url="https://forge.invalid/mesh"),
        "git_output": os.fspath(source.folder),
    }
    results |= {
        "released_services": [Mock(environment="production")],
        "require_node": Mock(machine={"arch": ""}),
    }
    results |= {
        "released_lines": [Mock(repository=f"{HOST}/shop")],
        "render_template": b"new",
        "committed_text": "",
    }
    stub(monkeypatch, workflow, open_mesh=Mock(), pin_owners=[], build_architecture="amd64", **results)
    service = Mock(node=None, wishes=Mock(environment=None))
    service.name = "shop"
    return Mock(service=service, source=source, build_words=lambda _: ["."], engine=None, is_confirmed=False)


def test_an_edited_workflow_is_replaced_only_with_consent(workflow_request, source):
    source.dockerfile.write_text("FROM scratch\n")
    file = workflow.write_workflow(workflow_request, "github").file
    file.write_text("edited")
    with pytest.raises(UsageError):
        workflow.write_workflow(workflow_request, "github")
    assert file.read_text() == "edited"
    workflow_request.is_confirmed = True
    assert workflow.write_workflow(workflow_request, "github").file.read_text() == "new"


@pytest.mark.parametrize("mistake", ["environment", "dockerfile"])
def test_no_workflow_is_written_that_would_release_something_else(workflow_request, source, mistake):
    if mistake == "environment":
        workflow_request.service.wishes.environment = "staging"
    else:
        workflow_request.source = replace(source, dockerfile=Path("/elsewhere/Dockerfile"))
    with pytest.raises(UsageError):
        workflow.write_workflow(workflow_request, "github")
    assert not any(source.folder.iterdir())
