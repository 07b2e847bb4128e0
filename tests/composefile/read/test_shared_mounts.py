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


def two(folder, writer, reader, more=""):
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
def test_who_reads_what_another_writes_has_the_same_directory(folder, writer, reader):
    done = two(folder, writer, reader)
    backup, web = done.module["containers"].values()
    (name,), (read,) = web["mounts"].values(), backup["mounts"].values()
    assert read in (name, {"from": name, "read-only": True})
    assert done.module["requires"][name]["host"] == "directory"
    assert not done.files and not refusals_for(done, values={"web.name": "a.example.net"})


@pytest.mark.parametrize(
    ("writer", "reader"),
    [("./up:/up", "./up/sub:/s:ro"), ("./up:/up", "./up/sub/n.md:/n.md:ro"), ("./up/sub:/s", "./up:/up:ro")],
)
def test_one_inside_the_other_is_not_frozen_and_is_asked(folder, writer, reader):
    done = two(folder, writer, reader)
    assert not done.files
    assert any("is inside" in each.message for each in done.ledger.with_outcome(Disposition.ASKS))


def test_a_config_that_lies_in_a_written_folder_is_asked(folder):
    (folder / "up").mkdir()
    (folder / "up/a.ini").write_text("a = 1\n")
    text = (
        "services: {web: {image: a/b:1, volumes: ['./up:/up'], configs: [c]}}\nconfigs: {c: {file: up/a.ini}}"
    )
    assert any(
        "a copy" in each.message for each in draft_compose(folder, text).ledger.with_outcome(Disposition.ASKS)
    )


def test_the_directory_belongs_to_who_writes(folder):
    done = two(folder, "./up:/up", "./up:/up:ro", "environment: {PUID: 1234}")
    assert done.module["requires"]["up"]["owner"] == "1234:1234"


@pytest.mark.parametrize("writer", ["./up:/up:ro", ".:/src"])
def test_what_nobody_writes_stands_beside_the_module(folder, writer):
    assert "n.md" in two(folder, writer, "./up:/up:ro").files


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
def test_a_folder_that_the_project_does_not_fill_is_not_the_modules_own(folder, volumes, kind):
    done = draft_compose(folder, f"services: {{web: {{image: a/b:1, volumes: [{volumes}]}}}}")
    assert next(iter(done.module["requires"].values()))["host"] == kind
    assert not refusals_for(done, values={"web.name": "app.example.org"})


def test_who_is_to_place_a_directory_is_told_what_the_node_changes_there(folder):
    done = draft_compose(
        folder, "services: {web: {image: a/b:1, environment: [PUID=7], volumes: ['/srv/a:/a']}}"
    )
    assert "owner 7:7 and mode 0750" in ledger_messages(done, Disposition.ASKS)["web.volumes"]


def test_a_directory_stays_one_when_a_persons_folder_inside_it_is_mounted_later(folder):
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
def test_of_what_other_projects_can_mount_too_one_is_asked(folder, source, volume, is_asked):
    text = f"services: {{web: {{image: a/web:1, volumes: ['{source}:/in']}}}}\nvolumes: {{media: {volume}}}\n"
    asked = ledger_messages(draft_compose(folder, text), Disposition.ASKS).values()
    assert any("`media` to `{host: access, allow: write}`" in each for each in asked) is is_asked
