"""`assign --replicas`, and the names of replicas in other editing commands."""

import json

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.app.edits.assign import AssignOptions, draft_assignment
from gitmesh.app.edits.current_settings import service_settings
from gitmesh.app.services.rollback import _other_services
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.core.model.list_keys import LIST_KEYS
from gitmesh.repo.yaml.document import read
from tests.cases.support import mesh_files
from tests.core.replicated import SHOP, SHOP_MODULE, generated_shop, shop_mesh
from tests.core.resolve.support import BASE_CASE

pytestmark = pytest.mark.rule("B26")


@pytest.fixture
def mesh(tmp_path):
    changes = {path: text.encode() for path, text in shop_mesh().items()}
    changes[SHOP] = b"values: {web.name: shop.example.org}\n"
    for path, blob in {**mesh_files(BASE_CASE), **changes}.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_bytes(blob)
    return tmp_path


def run(mesh, *arguments):
    return CliRunner().invoke(cli, [*arguments, "--repo", str(mesh)]).exit_code


def replicas(mesh):
    return open_mesh(mesh).mesh.assignments["shop@athens"].replicas


LIST_VALUES = {
    "connects": "node:athens:22",
    "outbound": "192.0.2.0/24",
    "replicas": "sparta",
    "lead-only": "worker",
}


@pytest.mark.parametrize("name", LIST_KEYS)
@pytest.mark.parametrize("command", [("set", "shop"), ("assign", "shop", "--set")])
def test_every_list_key_can_be_set_listed_and_shortened(mesh, name, command):
    def listed():
        return {each.key: each.value for each in service_settings(open_mesh(mesh).mesh, "shop@athens")}

    run(mesh, *command, f"{name}={LIST_VALUES[name]}")
    assert listed()[name] == LIST_VALUES[name]
    run(mesh, *command, f"{name}-={LIST_VALUES[name]}")
    assert listed().get(name) == ("none" if name == "outbound" else None)


@pytest.mark.parametrize(
    "options",
    [
        ("--set", "replicas=athens"),
        ("--set", "replicas=2"),
        ("--set", "replicas=sparta", "--replicas", "nowhere"),
        ("--set", "connects=nothing"),
        ("--set", "outbound=somewhere"),
    ],
)
def test_set_option_validates_a_list_before_it_writes(mesh, options):
    before = (mesh / SHOP).read_bytes()
    assert run(mesh, "assign", "shop", *options) == 2
    assert (mesh / SHOP).read_bytes() == before


@pytest.mark.parametrize("command", [("set", "shop"), ("assign", "shop", "--set")])
@pytest.mark.parametrize(
    ("name", "written", "kept"),
    [("outbound", "[10.0.0.0/8]", ["10.0.0.0/8"]), ("outbound", "none", []), ("lead-only", "[web]", ["web"])],
)
def test_a_mistake_elsewhere_in_the_file_loses_no_entry(mesh, command, name, written, kept):
    (mesh / SHOP).write_text(f"{name}: {written}\ntypo: 1\n")
    run(mesh, *command, f"{name}+={LIST_VALUES[name]}")
    assert read(SHOP, (mesh / SHOP).read_bytes())[0][name] == [*kept, LIST_VALUES[name]]


def test_new_instance_can_limit_its_outbound_traffic(mesh):
    checkout = open_mesh(mesh)
    shop = checkout.mesh.modules["shop"]
    instance = replace(shop, name="copy", derived_from="shop")
    draft, _ = draft_assignment(checkout, instance, "athens", AssignOptions(values=("outbound=none",)))
    assert draft.after().mesh.assignments["copy@athens"].outbound == ()


def test_the_option_replaces_the_list_and_other_options_keep_it(mesh):
    for typed, expected in (("sparta, delphi,", ("delphi", "sparta")), ("sparta", ("sparta",)), ("", ())):
        assert run(mesh, "assign", "shop", "--replicas", typed) == 0
        assert run(mesh, "assign", "shop", "--no-auto-use") == 0
        assert replicas(mesh) == expected


def test_set_adds_and_drops_replicas_with_the_same_guards(mesh):
    for words, code, expected in (
        ("replicas=sparta", 0, ("sparta",)),
        ("replicas+=delphi env.A=1", 0, ("delphi", "sparta")),
        *((each, 2, ("delphi", "sparta")) for each in ("replicas=2", "replicas+=athens", "replicas-=spatra")),
        ("replicas-=sparta", 0, ("delphi",)),
        ("replicas --unset", 0, ()),
        ("replicas=sparta", 0, ("sparta",)),
        ("replicas=", 0, ()),
    ):
        assert (run(mesh, "set", "shop", *words.split()), replicas(mesh)) == (code, expected), words


def test_set_writes_lead_only_together_with_replicas(mesh):
    for path, text in generated_shop().items():
        (mesh / path).write_text(text)
    for words, succeeds, expected in (
        ("replicas=sparta lead-only=worker-2", True, ("worker-2",)),
        ("lead-only+=worker", True, ("worker", "worker-2")),
        *((each, False, ("worker", "worker-2")) for each in ("lead-only-=x", "lead-only+ --unset")),
        ("lead-only-=worker-2", True, ("worker",)),
        ("lead-only --unset", True, ()),
    ):
        assert (run(mesh, "set", "shop", *words.split()) == 0) == succeeds, words
        assert open_mesh(mesh).mesh.assignments["shop@athens"].lead_only == expected, words
    assert replicas(mesh) == ("sparta",)


@pytest.mark.parametrize("typed", ["2", "athens,sparta", "spatra"])
def test_a_number_the_lead_or_an_unknown_node_changes_nothing(mesh, typed):
    before = (mesh / SHOP).read_bytes()
    assert run(mesh, "assign", "shop", "--replicas", typed) == 2
    assert (mesh / SHOP).read_bytes() == before


@pytest.mark.parametrize("command", ["assign shop sparta", "set shop@sparta env.A=1", "remove shop@sparta"])
def test_a_replica_cannot_be_edited_by_itself(mesh, command):
    run(mesh, "assign", "shop", "--replicas", "sparta")
    assert run(mesh, *command.split()) == 2
    assert replicas(mesh) == ("sparta",) and not (mesh / "assignments/sparta/shop.yaml").exists()


def answer(mesh, command):
    done = CliRunner().invoke(cli, [*command.split(), "--repo", str(mesh), "--format=json"])
    return json.loads(done.stdout)


@pytest.mark.parametrize(
    ("had", "command"),
    [
        ("", "assign shop --replicas sparta delphi"),
        ("", "assign shop@sparta --replicas delphi"),
        ("sparta", "assign shop delphi"),
    ],
)
def test_a_misplaced_node_adds_no_assignment(mesh, had, command):
    run(mesh, "assign", "shop", "--replicas", had)
    meant = answer(mesh, command)["error"]["command"]
    assert [each.id for each in open_mesh(mesh).assignments_of("shop")] == ["shop@athens"]
    assert run(mesh, *meant.split()[1:]) == 0 and replicas(mesh) == ("delphi", "sparta")


def test_other_ways_to_scale_point_to_the_right_option(mesh):
    assert "set shop replicas" in answer(mesh, "set shop replicas=2 --mesh")["error"]["command"]
    run(mesh, "assign", "shop", "--replicas", "sparta")
    assert "--instance" in answer(mesh, "assign shop delphi --environment staging")["error"]["command"]


def test_replicas_without_an_http_check_get_a_warning(mesh):
    checked = answer(mesh, "assign shop --replicas sparta")["notes"]
    module = SHOP_MODULE.replace("{http: {port: http, path: /health}}", "{tcp: http}")
    (mesh / "modules/shop/module.yaml").write_text(module)
    assert len(answer(mesh, "assign shop --replicas delphi")["notes"]) == len(checked) + 1


def test_a_rollback_does_not_count_copies_as_other_services(mesh):
    run(mesh, "assign", "shop", "--replicas", "delphi,sparta")
    current = open_mesh(mesh)
    earlier = {"modules/shop/module.yaml": SHOP_MODULE.replace("shop:1.0", "shop:0.9").encode()}
    assert _other_services(current, current.with_files(earlier), "shop@athens") == []
