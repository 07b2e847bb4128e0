"""PostgreSQL's files stay on their CPU architecture, while dumps and other files may cross."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import EMPTY, to_json
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.transfer import Storage
from gitmesh.core.resolve.checks.architecture_checks import foreign_postgres_servers
from gitmesh.trust.keys import SigningKey
from tests.core.commit_sequence import resolve_as, resolve_next
from tests.core.data.histories import BASE
from tests.core.resolve.support import APP
from tests.core.resolve.transfer_setup import (
    MOVE,
    MOVE_SERVER,
    PIN,
    SERVER,
    SETTINGS,
    START,
    deploy,
    end,
    transfers,
)

pytestmark = pytest.mark.rule("G8")
NEW_SERVER = "assignments/athens/postgres.yaml"
RESTORE = "restore: {point: 4f2a9c1e, request: 1}\n"
ROOM = {"assignments/sparta/idle.yaml": ""}


def machines(**architectures):
    """Return a mesh in which sparta, with the server, is x86-64 and athens is arm64."""
    architectures = {"sparta": "x86_64", "athens": "aarch64", "delphi": "aarch64"} | architectures
    files = {**ROOM, "mesh.yaml": START["mesh.yaml"]}
    for name, arch in architectures.items():
        path = f"nodes/{name}.yaml"
        files[path] = BASE[path] + (f"machine: {{arch: {arch}}}\n" if arch else "")
    return files


def refusals(record, *changes):
    return [(each.code, each.subject) for each in resolve_next(record, START, *changes)[0].refusals]


@pytest.fixture(scope="module")
def first():
    return deploy(EMPTY, machines()).record


def test_server_cannot_move_with_its_files(first):
    assert refusals(first, machines(), MOVE_SERVER) == [(Code.MOVE_UNSAID, "postgres@athens.data")]


def test_confirming_a_copy_in_the_same_commit_is_refused_too(first):
    copied = {**MOVE_SERVER, NEW_SERVER: MOVE_SERVER[NEW_SERVER] + "moved: [data]\n"}
    assert refusals(first, machines(), copied) == [(Code.MOVE_UNSAID, "postgres@athens.data")]


def test_manual_move_is_refused_too():
    unenrolled = machines()
    path = "nodes/athens.yaml"
    unenrolled[path] = "".join(each for each in unenrolled[path].splitlines(True) if "keys:" not in each)
    record = deploy(EMPTY, unenrolled).record
    resolution, codes = resolve_next(record, START, unenrolled, MOVE_SERVER)
    assert codes == {Code.MOVE_UNSAID} and not resolution.record.transfers


@pytest.mark.parametrize("architectures", [{"sparta": None}, {"athens": None}, {"athens": "amd64"}])
def test_unknown_or_equal_architecture_is_accepted(first, architectures):
    assert transfers(deploy(first, machines(**architectures), MOVE_SERVER).record, "postgres_sparta")


def test_older_mesh_is_not_refused(first):
    assert resolve_as("0.6.0", START, machines(), MOVE_SERVER, record=first).refusals == ()


def test_started_move_can_continue_and_be_reverted(first):
    started = deploy(first, machines(sparta=None), MOVE_SERVER).record
    assert not refusals(started, machines(), MOVE_SERVER)
    assert not refusals(started, machines(), {SERVER: MOVE_SERVER[NEW_SERVER]})


def test_dumps_and_other_directories_cross(first):
    (database,) = transfers(deploy(first, machines(), PIN).record)
    assert [(each.source.kind, each.target.node) for each in database.parts] == [(Storage.DATABASE, "delphi")]
    assert transfers(deploy(first, machines(delphi="x86_64"), MOVE).record)


def test_lost_server_starts_empty_but_its_files_are_not_restored(first):
    lost = machines()
    lost["nodes/sparta.yaml"] += "state: revoked\n"
    moved = {**MOVE_SERVER, NEW_SERVER: MOVE_SERVER[NEW_SERVER] + "fresh: [data]\n"}
    assert not refusals(first, lost, MOVE_SERVER)
    assert not refusals(first, lost, moved, {APP: moved[APP] + RESTORE})
    restored = {**MOVE_SERVER, NEW_SERVER: MOVE_SERVER[NEW_SERVER] + RESTORE}
    assert refusals(first, lost, restored) == [(Code.RESTORE_REFUSED, "postgres@athens.data")]


@pytest.mark.parametrize(("generation", "codes"), [(1, [Code.RESTORE_REFUSED]), (2, [])])
def test_point_has_the_architecture_of_its_generation(first, generation, codes):
    started = deploy(first, machines(sparta=None), MOVE_SERVER).record
    moved = end(started, "done", identity="postgres_sparta")
    request = MOVE_SERVER[NEW_SERVER] + RESTORE.replace("}", f", generation: {generation}}}")
    assert [code for code, _ in refusals(moved, machines(), MOVE_SERVER, {NEW_SERVER: request})] == codes


def replaced(arch):
    """Return the mesh after sparta has become another machine."""
    files = machines(sparta=arch)
    key = deploy(EMPTY, files).mesh.nodes["sparta"].keys.sign
    node = files["nodes/sparta.yaml"].replace(key, SigningKey.generate().public_text)
    return {**files, "nodes/sparta.yaml": node}


def restore_server(generation):
    return {SERVER: BASE[SERVER] + RESTORE.replace("}", f", generation: {generation}}}")}


@pytest.mark.parametrize(
    ("arch", "generation", "is_refused"),
    [("aarch64", 1, True), (None, 1, False), ("amd64", 1, False), ("aarch64", 2, False), (None, 2, False)],
)
def test_point_keeps_its_architecture_after_its_machine_is_replaced(first, arch, generation, is_refused):
    mesh = replaced(arch)
    record = deploy(deploy(first, mesh).record, mesh).record
    expected = [(Code.RESTORE_REFUSED, "postgres@sparta.data")] if is_refused else []
    assert refusals(record, mesh, restore_server(generation)) == expected


def test_file_may_describe_the_next_machine_while_its_token_is_open(first):
    waiting = machines(sparta="aarch64")
    waiting["nodes/sparta.yaml"] += f"enrol: '{SigningKey.generate().public_text}'\n"
    mesh = replaced("aarch64")
    record = deploy(deploy(first, waiting).record, mesh).record
    assert refusals(record, mesh, restore_server(1)) == [(Code.RESTORE_REFUSED, "postgres@sparta.data")]


def test_architectures_are_recorded(first):
    assert set(to_json(first, "mesh")["architectures"].values()) == {"x86_64", "aarch64"}


@pytest.mark.parametrize(
    ("name", "folder"),
    [("ghcr.io/immich-app/postgres", "/db"), ("docker.io/timescale/timescaledb", "/var/lib/postgresql/data")],
)
def test_server_inside_an_application_is_recognised_by_its_image_or_folder(name, folder):
    path = "modules/app/module.yaml"
    image = f"{name}:14@sha256:{'0' * 64}"
    server = f"containers:\n  db: {{image: '{image}', mounts: {{{folder}: data}}}}\n"
    mesh = {**machines(delphi="x86_64"), APP: SETTINGS, path: BASE[path].replace("containers:\n", server)}
    assert refusals(deploy(EMPTY, mesh).record, mesh, MOVE) == [(Code.MOVE_UNSAID, "app@delphi.data")]


@pytest.mark.parametrize(("machine", "found"), [("aarch64", ["app@athens"]), ("amd64", []), ("", [])])
def test_replacing_a_machine_names_only_servers_inside_applications(machine, found):
    path = "modules/app/module.yaml"
    image = f"docker.io/library/postgres:14@sha256:{'0' * 64}"
    server = f"containers:\n  db: {{image: '{image}', mounts: {{/db: data}}}}\n"
    files = {**machines(athens="x86_64"), path: BASE[path].replace("containers:\n", server)}
    mesh = deploy(EMPTY, files).mesh
    assert foreign_postgres_servers(mesh, mesh.nodes["athens"], machine) == found
    assert not foreign_postgres_servers(mesh, mesh.nodes["sparta"], machine)


def test_upgraded_mesh_records_the_architectures_of_existing_backups(first):
    assert deploy(replace(first, architectures={}), machines()).record == first
