"""An application's own OIDC client while its sign-on is disabled."""

import json
import shutil

from tests.cli.mesh_setup import gitmesh
from tests.template import TEMPLATE


def test_check_warns_about_a_client_without_sign_on(tmp_path):
    mesh = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    assert gitmesh("set", "gitea", "sso.client-id=git", "--repo", mesh).exit_code == 0
    result = json.loads(gitmesh("check", "--format", "json", "--repo", mesh).stdout)
    assert [each["code"] for each in result.get("warnings", ())] == ["setting-unused"]
