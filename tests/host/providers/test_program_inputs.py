"""The manual's provisioner removes and purges `memos` by its served name, and never harms `notes`."""

import json

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import UNKNOWN_VALUE
from gitmesh.host.node.state import PROGRAM_INPUTS, SERVED
from gitmesh.host.providers.program_inputs import with_stored_inputs
from gitmesh.host.runtimes.files import FilesRuntime
from tests.authoring.guide import documented_examples
from tests.catalogue.desk_mesh import CONSUMER, CONTRACT, PROGRAM, PROVIDER, Mesh, desk_shell
from tests.real import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("D5")]

MEMOS, NOTES = "assignments/athens/memos.yaml", "assignments/athens/notes.yaml"
IDLE = "module: idle\ncontainers: {idle: {image: 'docker.io/example/idle:1.0.0@sha256:%s'}}" % ("0" * 64)
READ_NAME = 'name=$(cat "$input/serves/space")'
TOLERANT = 'name=$(cat "$input/serves/space" || true); echo "$verb $name" >> "$data/calls"'
"""With a missing or empty name, this program would purge the directory of all spaces."""


class Desk(Mesh):
    """The manual's mesh with a second consumer, and spaces named `app_IDENTITY`."""

    def __init__(self, folder, read_name=TOLERANT):
        super().__init__(folder / "mesh", ("delphi", "sparta", "athens"))
        self.node = self.world.root("sparta")
        (example,) = (each for each in documented_examples("how-to/providers.md") if PROGRAM in each)
        for path, blob in (example | {MEMOS: b"", NOTES: b""}).items():
            self.world.write(path, blob.decode())
        self.world.write(
            CONSUMER.replace("notes", "memos"), example[CONSUMER].decode().replace("notes", "memos")
        )
        self.world.write("modules/idle/module.yaml", IDLE)  # a node must not lose its last assignment
        self.world.write("assignments/athens/idle.yaml", "")
        self.edit(PROVIDER, "${consumer:as}", "app_${consumer:as}")
        self.edit(PROGRAM, READ_NAME, read_name)
        assert self.deploy() == []

    def edit(self, path, old, new):
        text = (self.world.mesh / path).read_text()
        assert old in text
        self.world.write(path, text.replace(old, new))

    def assert_consumer_works(self):
        """Do nothing, because these tests also remove and break `notes`. They compare the spaces instead."""

    def spaces(self):
        return {each.name for each in self.node.glob("desk/spaces/*")}

    def calls(self):
        """Return and forget the distinct calls that the program has logged."""
        found = set((self.node / "desk/calls").read_text().splitlines())
        (self.node / "desk/calls").unlink()
        return found

    def remove(self, *assignments):
        for each in assignments:
            (self.world.mesh / each).unlink()
        return self.deploy()

    def purge(self, id_, *options):
        """Deploy a purge request, and return the reasons of the problems that remain."""
        self.run("purge", id_, *options)
        return [each.reason for conditions in self.deploy() for each in conditions]

    def purge_line(self, id_):
        """Deploy a purge request that succeeds, and return the node's change line."""
        self.run("purge", id_)
        self.world.commit_push()
        self.world.deploy()
        (line,) = (each for each in self.world.pull("sparta").new if "purged" in each)
        return line

    def forget_inputs(self):
        """Leave the state of a release before 0.7.0, which another machine would lack too."""
        (self.node / PROGRAM_INPUTS).unlink()


BOTH = {"app_memos_athens", "app_notes_athens"}


@pytest.fixture(params=[False, True], ids=["current", "0.6.0"])
def lacks_inputs(request, monkeypatch):
    """Return whether the node reads its declaration as one from before 0.7.0, which listed no inputs."""

    def without_inputs(consumer, spec, provision, *rest, **options):
        return with_stored_inputs(consumer, spec, replace(provision, inputs=None), *rest, **options)

    if request.param:
        monkeypatch.setattr("gitmesh.host.providers.deprovision.with_stored_inputs", without_inputs)
    return request.param


BY_IDENTITY = 'name=app_$(cat "$input/as")'


@pytest.fixture(autouse=True)
def _run_the_program_here(monkeypatch):
    monkeypatch.setattr(FilesRuntime, "enter", property(desk_shell))
    monkeypatch.setattr(FilesRuntime, "not_run", lambda *_: ())


def test_upgraded_node_passes_the_served_name_to_every_operation(tmp_path):
    desk = Desk(tmp_path)
    served = (desk.node / SERVED).read_bytes()
    desk.forget_inputs()
    assert desk.world.pull("sparta").new == []
    assert (desk.node / SERVED).read_bytes() == served
    assert desk.url().password not in (desk.node / PROGRAM_INPUTS).read_text()

    (desk.node / "desk/calls").unlink()
    assert desk.remove(MEMOS) == []
    assert desk.spaces() == BOTH
    assert desk.purge("o1") == []
    assert desk.spaces() == {"app_notes_athens"}
    calls = set((desk.node / "desk/calls").read_text().splitlines()) - {"confirm app_notes_athens"}
    assert calls == {f"{verb} app_memos_athens" for verb in ("retire", "remove", "purge")}


@pytest.mark.parametrize("removed", [[MEMOS], [MEMOS, NOTES]], ids=["beside a consumer", "beside an orphan"])
@pytest.mark.system(except_for=["beside an orphan"])
def test_purge_of_an_unknown_name_deletes_nothing_until_the_consumer_has_returned(tmp_path, removed):
    desk = Desk(tmp_path)
    desk.remove(*removed)
    desk.forget_inputs()
    assert desk.purge("o1") == ["provider-refused"]
    assert desk.spaces() == BOTH

    desk.run("purge", "o1", "--done")
    desk.world.write(MEMOS, "")
    assert desk.deploy() == desk.remove(MEMOS) == []
    assert desk.purge(f"o{len(removed) + 1}") == []
    assert desk.spaces() == {"app_notes_athens"}


@pytest.mark.system(except_for=["current"])
def test_program_that_reads_only_the_identity_purges_an_unknown_consumer(tmp_path, lacks_inputs):
    desk = Desk(tmp_path, f"{BY_IDENTITY}  # desk serves /tasks/ to whoever asks")
    desk.remove(MEMOS)
    desk.forget_inputs()
    assert desk.purge("o1") == []
    assert desk.spaces() == {"app_notes_athens"}


def test_purge_that_fails_for_an_unknown_name_has_deleted_nothing(tmp_path):
    """This program reads the name, but deletes by identity."""
    desk = Desk(tmp_path, f'cat "$input/serves/space" > /dev/null; {BY_IDENTITY}')
    desk.remove(MEMOS)
    desk.forget_inputs()
    assert desk.purge("o1") == ["provider-refused"]
    assert desk.spaces() == BOTH


def test_purge_uses_the_name_that_the_program_last_accepted(tmp_path):
    desk = Desk(tmp_path)
    desk.edit(PROVIDER, "app_${consumer:as}", "new_${consumer:as}")
    assert desk.deploy()  # the program does not find the spaces
    desk.remove(MEMOS)
    desk.purge("o1")
    assert desk.spaces() == {"app_notes_athens"}


def test_name_is_unknown_after_an_older_release_has_provisioned_other_values(tmp_path):
    desk = Desk(tmp_path)
    desk.remove(MEMOS)
    served = json.loads((desk.node / SERVED).read_text())
    served["consumers"]["desk@sparta/ticket/memos_athens"]["mark"] = "of other values"
    (desk.node / SERVED).write_text(json.dumps(served))
    assert desk.purge("o1") == ["provider-refused"]
    assert desk.spaces() == BOTH


@pytest.mark.system
def test_unchanged_program_keeps_the_old_name_of_a_renamed_field(tmp_path):
    desk = Desk(tmp_path)
    desk.edit(CONTRACT, "  space: {", "  space: {type: string, derived: '{room}'}\n  room: {")
    desk.edit(PROVIDER, " space: ", " room: ")
    assert desk.deploy() == desk.remove(MEMOS) == desk.purge("o1") == []
    assert desk.spaces() == {"app_notes_athens"}


def test_orphans_of_an_older_release_lose_their_logins_and_keep_their_data(tmp_path, lacks_inputs):
    desk = Desk(tmp_path)
    logins = desk.logins()
    desk.remove(MEMOS, NOTES)
    desk.forget_inputs()
    desk.calls()
    for name, content in logins.items():  # a backup is restored, and the container restarts
        (desk.node / "desk/tokens" / name).write_text(content)
    for each in desk.node.glob("desk/gitmesh-done.*"):
        each.unlink()
    if lacks_inputs:  # it does not tell the node which inputs are names
        assert "serves/space" in desk.purge_line("o1")
    else:
        assert desk.purge("o1") == ["provider-refused"]
    assert (desk.spaces(), desk.logins()) == (BOTH, {})
    verbs = ("retire", "remove", "purge") if lacks_inputs else ("retire", "remove")
    assert desk.calls() == {f"{verb} {UNKNOWN_VALUE}" for verb in verbs}


@pytest.mark.parametrize("lacks_inputs", [True], indirect=True)
def test_purge_is_refused_if_a_computed_file_name_would_have_no_placeholder(tmp_path, lacks_inputs):
    desk = Desk(tmp_path, 'name=$(cd "$input"/serves && cat space || true)')
    desk.remove(MEMOS, NOTES)
    desk.forget_inputs()
    assert desk.purge("o1") == ["provider-refused"]
    assert desk.spaces() == BOTH


@pytest.mark.parametrize(
    ("read_name", "removed", "left"),
    [
        (BY_IDENTITY, [MEMOS, NOTES], {"app_notes_athens"}),
        ('name=$(cat "$input"/se?ves/space || true)', [MEMOS], BOTH),
    ],
    ids=["by identity", "by served name"],
)
@pytest.mark.system(except_for=["*-by served name"])
def test_program_in_the_image_purges_an_unknown_consumer_with_a_caveat(
    tmp_path, lacks_inputs, read_name, removed, left
):
    desk = Desk(tmp_path, read_name)
    desk.edit(PROVIDER, "command: [/opt/mesh/provision]", "command: [/usr/bin/provision]")
    assert desk.deploy() == desk.remove(*removed) == []
    desk.forget_inputs()
    assert "serves" in desk.purge_line("o1")
    assert desk.spaces() == left


@pytest.mark.parametrize("removed", [[MEMOS], [MEMOS, NOTES]], ids=["beside a consumer", "beside an orphan"])
@pytest.mark.parametrize(
    "program",
    [
        "mesh-repo-template/modules/umami/provision.mjs",
        "mesh-repo-template/modules/gitea/provision.sh",
        "catalogue/modules/postfix/provision.sh",
    ],
)
@pytest.mark.system
def test_text_of_a_bundled_program_does_not_prevent_the_purge_of_an_old_orphan(
    tmp_path, lacks_inputs, removed, program
):
    text = (PROJECT / program).read_text()
    desk = Desk(tmp_path, f"{BY_IDENTITY}\n: <<'UNUSED'\n{text}\nUNUSED")
    desk.edit(CONTRACT, "fields:", "asks: {domain: {type: string, default: example.org}}\nfields:")
    assert desk.deploy() == desk.remove(*removed) == []
    desk.forget_inputs()
    assert desk.purge("o1") == []
    assert desk.spaces() == {"app_notes_athens"}


def ask_for_the_same_name(desk, contract):
    """Remove `notes`, and let `memos` ask for the name `shop`, as `notes` will."""
    desk.remove(NOTES)
    desk.purge("o1")
    desk.edit(CONTRACT, "fields:", f"{contract}\nfields:")
    desk.edit(CONSUMER, "{module: ticket}", "{module: ticket, name: shop}")
    desk.edit(CONSUMER.replace("notes", "memos"), "{module: ticket}", "{module: ticket, name: shop}")


def replace_memos(desk):
    """Replace `memos` with a new service that has the parameters of `notes`."""
    module = (desk.world.mesh / CONSUMER).read_text().replace("module: notes", "module: heir")
    desk.world.write("modules/heir/module.yaml", module)
    desk.world.write("assignments/athens/heir.yaml", "")
    assert desk.remove(MEMOS) == []


def test_removed_consumer_does_not_harm_the_one_that_took_its_name(tmp_path, lacks_inputs):
    desk = Desk(tmp_path)
    ask_for_the_same_name(
        desk, "asks: {name: {type: string}, size: {type: integer, default: 1}}\nunique: [name]"
    )
    desk.edit(PROGRAM, "serves/space", "asks/name")
    desk.edit(PROGRAM, "space=$data", 'cat "$input/as" "$input/asks/size" > /dev/null; space=$data')
    desk.edit(CONSUMER, "name: shop", "name: shop, size: 2")
    (desk.node / "desk/spaces/app_memos_athens").rename(desk.node / "desk/spaces/shop")
    assert desk.deploy() == []
    desk.calls()

    replace_memos(desk)
    assert {"retire shop", f"remove {UNKNOWN_VALUE}"} <= (calls := desk.calls())
    assert "remove shop" not in calls
    assert set(desk.logins()) == {"heir_athens_a"}
    if lacks_inputs:
        assert "asks/name" in desk.purge_line("o2")
    else:
        assert desk.purge("o2") == ["provider-refused"]
    assert desk.spaces() == {"shop"}
    assert desk.purge("o2", "--done") == []


@pytest.mark.parametrize(
    ("unique", "read", "forget"),
    [("unique: [name]", "serves/host", False), ("", "asks/name", False), ("", "asks/name", True)],
    ids=["unread name", "shared parameter", "unknown parameter"],
)
@pytest.mark.system
def test_values_that_name_no_resource_do_not_prevent_a_purge(tmp_path, unique, read, forget):
    desk = Desk(tmp_path, BY_IDENTITY)
    ask_for_the_same_name(desk, f"asks: {{name: {{type: string}}}}\n{unique}")
    desk.edit(PROGRAM, "space=$data", f'cat "$input/serves/port" "$input/{read}" > /dev/null; space=$data')
    assert desk.deploy() == []
    replace_memos(desk)
    if forget:
        desk.forget_inputs()
    assert desk.purge("o2") == []
    assert desk.spaces() == {"app_heir_athens"}


def test_purge_reports_the_served_name(tmp_path):
    desk = Desk(tmp_path)
    desk.remove(MEMOS)
    assert desk.purge_line("o1").endswith("space: app_memos_athens")
