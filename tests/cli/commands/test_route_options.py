"""`gitmesh set` with a route's lists and certificate."""

import re

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from tests.certificates import self_signed
from tests.core.random_edits import GATE


@pytest.mark.integration
def test_only_a_usable_certificate_is_stored_and_it_leaves_with_its_option(world, monkeypatch):
    def set_option(*arguments, given=None):
        return CliRunner().invoke(cli, ["set", "gitea@athens", *arguments], input=given).exit_code

    monkeypatch.chdir(world.mesh)
    before, good = set(open_mesh(None).mesh.handed), self_signed("*.example.org")
    without_key = good.partition(b"-----BEGIN PRIVATE")[0]
    for bad in (without_key, without_key + self_signed("other.org"), self_signed("a.org", days=-1)):
        assert set_option("web.certificate", "--secret", given=bad) == 3
    assert set_option("web.certificate", "--secret", given=self_signed("unrelated.org")) == 3
    assert set_option("web.certificate", "own.pem") == 2
    for _ in range(2):
        assert set_option("web.certificate", "--secret", given=good) == 0
    assert len(open_mesh(None).mesh.handed.keys() - before) == 1
    assert set_option("web.aliases", "*.a.example.org, b.example.org") == 0
    values = open_mesh(None).mesh.assignments["gitea@athens"].values
    assert values["web.aliases"] == ["*.a.example.org", "b.example.org"]
    assert set_option("web.certificate", "--secret", given=good) == 3  # it lacks the new wildcard
    renew = ["set", "gitea@athens", "web.certificate", "--secret"]
    renewed = CliRunner().invoke(cli, renew, input=self_signed("*.A.example.org"))
    assert renewed.exit_code == 0 and "assignments/" not in renewed.output
    assert [set_option(each, "--unset") for each in ("web.aliases", "web.certificate")] == [0, 0]
    assert set(open_mesh(None).mesh.handed) == before


@pytest.mark.integration
def test_suggested_commands_turn_sign_in_off(world, monkeypatch):
    def run(command):
        return CliRunner().invoke(cli, command)

    monkeypatch.chdir(world.mesh)
    (world.mesh / "modules/gate").mkdir()
    (world.mesh / "modules/gate/module.yaml").write_bytes(GATE)
    assert run("assign gate delphi").exit_code == 0
    run("set gitea web.sign-in true")
    run("set gitea web.groups staff")
    output = run("remove gate@delphi").output
    for _ in ("sign-in", "groups"):
        output = run(re.findall("gitmesh (set .*)", output)[0]).output
    assert [run(each).exit_code for each in ("remove gate@delphi", "check")] == [0, 0]
