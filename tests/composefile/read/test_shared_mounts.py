"""A mount's source is classified once for all services that use it."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import (
    AnyImageRegistry,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
)


def draft_two_services(folder, writer, reader, more=""):
    (folder / "up/sub").mkdir(parents=True)
    (folder / "up/sub/n.md").write_text("private note\n")
    (folder / "link").symlink_to("up")
    text = f"""\
services:
  backup: {{image: a/backup:1, volumes: ['{reader}']}}
  web: {{image: a/web:1, volumes: ['{writer}'], {more}}}
volumes: {{v: }}
"""
    return draft_compose(folder, text)


@pytest.mark.parametrize(
    ("writer", "reader"),
    [
        ("./up:/up", "./up:/up:ro"),
        ("./up:/up", "./up/:/etc/up"),
        ("./up:/up", "./link:/up:ro"),
        ("./up:/up", "./up/../up:/up:ro"),
        ("./up:/etc/letsencrypt", "./up:/etc/certs:ro"),
        ("./new.d:/up", "./new.d:/new.d:ro"),
        ("v:/up", "v:/cache:ro"),
    ],
)
def test_reader_and_writer_share_a_directory(folder, writer, reader):
    done = draft_two_services(folder, writer, reader)
    backup, web = done.module["containers"].values()
    (name,), (read,) = web["mounts"].values(), backup["mounts"].values()
    assert read in (name, {"from": name, "read-only": True})
    assert done.module["requires"][name]["host"] == "directory"
    assert not done.files and not refusals_for(done, values={"web.name": "a.example.net"})


@pytest.mark.parametrize(
    ("writer", "reader"),
    [("./up:/up", "./up/sub:/s:ro"), ("./up:/up", "./up/sub/n.md:/n.md:ro"), ("./up/sub:/s", "./up:/up:ro")],
)
def test_nested_mount_is_not_copied_and_needs_review(folder, writer, reader):
    done = draft_two_services(folder, writer, reader)
    assert not done.files
    assert any("is inside" in each.message for each in done.ledger.with_outcome(Disposition.ASKS))


def test_config_in_a_writable_folder_needs_review(folder):
    (folder / "up").mkdir()
    (folder / "up/a.ini").write_text("a = 1\n")
    text = (
        "services: {web: {image: a/b:1, volumes: ['./up:/up'], configs: [c]}}\nconfigs: {c: {file: up/a.ini}}"
    )
    assert any(
        "a copy" in each.message for each in draft_compose(folder, text).ledger.with_outcome(Disposition.ASKS)
    )


def test_writer_owns_the_directory(folder):
    done = draft_two_services(folder, "./up:/up", "./up:/up:ro", "environment: {PUID: 1234}")
    assert done.module["requires"]["up"]["owner"] == "1234:1234"


@pytest.mark.parametrize("writer", ["./up:/up:ro", ".:/src"])
def test_read_only_files_are_copied_into_the_module(folder, writer):
    assert "n.md" in draft_two_services(folder, writer, "./up:/up:ro").files


@pytest.mark.parametrize(
    ("volumes", "kind"),
    [
        ("'/srv/none/www:/x:ro'", "access"),
        ("'/var/log:/x'", "access"),
        ("'/mnt/:/x'", "access"),
        ("'/mnt/tank:/x', '/mnt/tank/music:/music:ro'", "access"),
        ("'/srv/none/app:/x', '/srv/none/app/www:/www:ro'", "directory"),
        ("'/srv/none/app:/x'", "directory"),
    ],
)
def test_externally_filled_folder_is_not_owned_by_the_module(folder, volumes, kind):
    done = draft_compose(folder, f"services: {{web: {{image: a/b:1, volumes: [{volumes}]}}}}")
    assert next(iter(done.module["requires"].values()))["host"] == kind
    assert not refusals_for(done, values={"web.name": "app.example.org"})


def test_placement_question_explains_changes_to_the_directory(folder):
    done = draft_compose(
        folder, "services: {web: {image: a/b:1, environment: [PUID=7], volumes: ['/srv/a:/a']}}"
    )
    assert "owner 7:7 and mode 0750" in ledger_messages(done, Disposition.ASKS)["web.volumes"]


def test_directory_survives_a_later_nested_mount(folder):
    text = "services: {web: {image: a/b:1, volumes: ['/mnt/tank:/x'%s]}}"
    before = draft_compose(folder, text % "").as_previous
    (folder / "compose.yaml").write_text(text % ", '/mnt/tank/music:/music'")
    done = draft_module(
        load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=AnyImageRegistry(), before=before
    )
    assert done.module["requires"]["tank"] == {"host": "directory"}


@pytest.mark.parametrize("outer", ["v:/app", "./data:/app", "/app", "/mnt/media:/app"])
@pytest.mark.parametrize(
    ("inner", "path"),
    [
        ("'./etc/a.conf:/app/a']", "etc/a.conf"),
        ("'./etc:/app/a:ro']", "etc"),
        ("], configs: [{source: c, target: /app/a}]", "etc/a.conf"),
    ],
)
def test_a_file_inside_another_mount_stays_where_it_is_and_keeps_its_password(folder, outer, inner, path):
    (folder / "etc").mkdir()
    (folder / "etc/a.conf").write_text("kv_password: GMCANARY1\n")
    text = f"""\
services:
  web: {{image: a/web:1, volumes: ['{outer}', {inner}}}
  kv: {{image: a/kv:1, environment: {{KV_PASSWORD: GMCANARY1}}}}
volumes: {{v: }}
configs: {{c: {{file: etc/a.conf}}}}
"""
    done = draft_compose(folder, text)
    mount = done.module["containers"]["web"]["mounts"]["/app/a"]
    name = mount if isinstance(mount, str) else mount["from"]
    assert done.assignment["place"][name] == str((folder / path).resolve()) and not done.files
    assert done.module["requires"]["kv-password"]["source"] == "operator" and "GMCANARY" not in repr(done)
    assert not any(each.about.startswith("web.") for each in done.ledger.with_outcome(Disposition.LEFT))
    assert all("handed-missing" in each for each in refusals_for(done, values={"web.name": "a.example.net"}))


@pytest.mark.parametrize(
    ("source", "volume", "is_asked"),
    [
        ("media", "{external: true}", True),
        ("media", "{name: media}", True),
        ("../media", "{}", True),
        ("media", "{external: false}", False),
        ("./media", "{}", False),
    ],
)
def test_mount_shareable_with_other_projects_needs_review(folder, source, volume, is_asked):
    text = f"services: {{web: {{image: a/web:1, volumes: ['{source}:/in']}}}}\nvolumes: {{media: {volume}}}\n"
    asked = ledger_messages(draft_compose(folder, text), Disposition.ASKS).values()
    assert any("`media` to `{host: access, allow: write}`" in each for each in asked) is is_asked
