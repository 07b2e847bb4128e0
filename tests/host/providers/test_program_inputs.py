"""The manual's provisioner removes and purges `memos` by its served name, and never harms `notes`."""

import json

import pytest

from gitmesh.host.node.state import PROGRAM_INPUTS, SERVED
from gitmesh.host.runtimes.files import FilesRuntime
from tests.authoring.guide import documented_examples
from tests.catalogue.desk_mesh import CONSUMER, CONTRACT, PROGRAM, PROVIDER, Mesh, desk_shell

pytestmark = [pytest.mark.integration, pytest.mark.rule("D5")]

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
        (example,) = (each for each in documented_examples("reference/providers.md") if PROGRAM in each)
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

    def remove(self, *assignments):
        for each in assignments:
            (self.world.mesh / each).unlink()
        return self.deploy()

    def purge(self, id_, *options):
        """Deploy a purge request, and return the reasons of the problems that remain."""
        self.run("purge", id_, *options)
        return [each.reason for conditions in self.deploy() for each in conditions]

    def forget_inputs(self):
        """Leave the state of a release before 0.7.0, which another machine would lack too."""
        (self.node / PROGRAM_INPUTS).unlink()


BOTH = {"app_memos_athens", "app_notes_athens"}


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


def test_program_that_reads_only_the_identity_purges_an_unknown_consumer(tmp_path):
    desk = Desk(tmp_path, 'name=app_$(cat "$input/as")')
    desk.remove(MEMOS)
    desk.forget_inputs()
    assert desk.purge("o1") == []
    assert desk.spaces() == {"app_notes_athens"}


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


def test_unchanged_program_keeps_the_old_name_of_a_renamed_field(tmp_path):
    desk = Desk(tmp_path)
    desk.edit(CONTRACT, "  space: {", "  space: {type: string, derived: '{room}'}\n  room: {")
    desk.edit(PROVIDER, " space: ", " room: ")
    assert desk.deploy() == desk.remove(MEMOS) == desk.purge("o1") == []
    assert desk.spaces() == {"app_notes_athens"}
