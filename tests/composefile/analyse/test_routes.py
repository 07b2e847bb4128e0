"""Routes that must start disabled, and the commands that the import suggests."""

import json
import shlex

import pytest

from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.cli.mesh_setup import gitmesh
from tests.composefile.drafts import AnyImageRegistry, draft_compose, run_import, template_mesh


@pytest.mark.parametrize("rule", ["Host(`shop.net`) && PathPrefix(`/api`)", "Host(`shop.net`)"])
def test_a_shared_host_name_is_left_out_and_the_suggested_commands_work(tmp_path, rule):
    services = {
        name: {"image": f"a/{name}:1", "labels": {f"traefik.http.routers.{name}.rule": text}}
        for name, text in (("web", "Host(`shop.net`)"), ("api", rule))
    }
    services["web"]["volumes"] = ["/srv/my shop:/data"]
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    lists = json.loads(run_import(tmp_path, "--format", "json").stdout)["lists"]
    assert {each["about"] for each in lists["left"]} == {"api.labels"}
    commands = [each["command"] for each in lists["asks"] if each["command"]]
    assert len(commands) == 2
    for command in (*commands, "gitmesh check"):
        result = gitmesh(
            *shlex.split(command.replace("=NAME", "=api.shop.net"))[1:], "--repo", tmp_path / "mesh"
        )
        assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    ("image", "variables", "is_disabled"),
    [
        ("n8nio/n8n:2", "", True),
        ("n8nio/n8n:2", "VIRTUAL_HOST: shop.net", True),
        ("nextcloud:31", "NEXTCLOUD_ADMIN_USER: ann, NEXTCLOUD_ADMIN_PASSWORD: '${UNSET}'", True),
        ("nextcloud:31", "NEXTCLOUD_ADMIN_USER: ann, NEXTCLOUD_ADMIN_PASSWORD: tulip-seven", False),
    ],
)
def test_an_open_setup_page_is_not_published(tmp_path, image, variables, is_disabled):
    done = draft_compose(tmp_path, f"services: {{app: {{image: '{image}', environment: {{{variables}}}}}}}")
    assert done.module["requires"]["web"].get("optional", False) is is_disabled


def test_a_route_that_an_earlier_release_enabled_stays_enabled(tmp_path):
    before = draft_compose(tmp_path, "services: {My_App: {image: 'n8nio/n8n:2'}}").as_previous
    del before["requires"]["web"]["optional"]
    again = draft_module(
        load([tmp_path / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        before=before,
    )
    assert again.module["requires"] == before["requires"]
