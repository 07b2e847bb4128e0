"""Merging this release's bundled definitions into a mesh's copies."""

import re

import pytest

from gitmesh.catalogue import bundled, merge
from gitmesh.catalogue.bundled import definitions, origin_of, release_files, releases, stamped, unstamped
from gitmesh.catalogue.merge import merge_definition
from gitmesh.repo.conversions.modules import without_omitted_keys
from gitmesh.repo.yaml.document import read
from tests.real import PROJECT
from tests.years.released import RELEASES

MAIN, SCRIPT = "modules/notes/module.yaml", "modules/notes/start.sh"
A, B = (f"@sha256:{digit * 64}" for digit in "ab")


def notes(image="notes:1.0", user="1", container="app"):
    return {
        MAIN: f"module: notes\ncontainers:\n  {container}:\n    image: {image}\n    user: '{user}'\n".encode()
    }


@pytest.fixture
def merged(monkeypatch):
    def run(base, ours, theirs):
        for module in (bundled, merge):
            monkeypatch.setattr(
                module, "release_files", lambda release="": base if release == "0.2.0" else theirs
            )
        return merge_definition(stamped(ours, "0.2.0"), MAIN)

    return run


@pytest.mark.parametrize(
    ("base", "ours", "theirs", "kept"),
    [
        ("notes:1.0", f"notes:1.0{A}", "notes:1.2", "notes:1.2"),
        ("notes:1.0", f"notes:1.0{A}", "notes:1.0", f"notes:1.0{A}"),
        ("notes:1.0", f"notes:1.1{A}", "notes:1.2", "notes:1.2"),
        ("notes:1.0", f"notes:1.10{A}", "notes:1.2", f"notes:1.10{A}"),
        ("notes:1.0", f"notes:0.9{A}", "notes:1.2", f"notes:0.9{A}"),
        ("notes:1.0", f"notes:1.0-alpine{A}", "notes:1.2", f"notes:1.0-alpine{A}"),
        ("notes:1.0", f"fork:1.0{A}", "notes:1.2", f"fork:1.0{A}"),
        ("notes:1.0", f"notes:latest{A}", "notes:1.2", f"notes:latest{A}"),
        ("notes:1.0", f"notes:1{A}", "notes:1.2", f"notes:1{A}"),
        ("notes:1.0", f"notes:1.2{A}", "notes:1.2.1", f"notes:1.2{A}"),
        ("notes:1.2", f"notes:1.2{A}", "notes:1.1", f"notes:1.2{A}"),
        (f"notes:1.0{A}", f"notes:1.0{B}", f"notes:1.0{A}", f"notes:1.0{B}"),
        (f"notes:1.0{A}", f"notes:1.0{A}", f"notes:1.0{B}", f"notes:1.0{B}"),
    ],
)
def test_images_are_never_downgraded_and_never_conflict(merged, base, ours, theirs, kept):
    result = merged(notes(base), notes(ours), notes(theirs, "2"))
    assert not result.conflicts
    assert read(MAIN, result.changes[MAIN])[0]["containers"] == {"app": {"image": kept, "user": "2"}}


def test_renamed_container_keeps_its_newer_image(merged):
    result = merged(notes(), notes(f"notes:2.0{A}"), notes("notes:1.1", container="web"))
    assert result.changes == stamped(notes(f"notes:2.0{A}", container="web"))


def test_conflicts_keep_both_sides(merged):
    result = merged(notes() | {SCRIPT: b"old\n"}, notes(user="7") | {SCRIPT: b"mine\n"}, notes(user="8"))
    assert result.conflicts == [MAIN, SCRIPT]
    assert b"'7'" in result.changes[MAIN] and b"'8'" in result.changes[MAIN]
    assert b"<<<<<<< yours\nmine\n" in result.changes[SCRIPT]


def test_removed_files_are_removed_and_local_files_stay(merged):
    base = notes() | {SCRIPT: b"old\n"}
    changes = merged(base, base | {"modules/notes/mine.sh": b""}, notes()).changes
    assert changes == stamped(notes()) | {SCRIPT: None}


def without_postgres_tags(definition):
    """A copy keeps the major version of its PostgreSQL."""
    return re.sub(rb"(image: \S+/postgres):\S+", rb"\1", definition)


@pytest.mark.integration
@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.system(except_for=[RELEASES[0], RELEASES[-1]])
def test_unedited_definitions_of_each_release_become_current(release):
    assert release in releases(), "archive the release as docs/development/extending.md describes"
    files = dict(release_files(release))
    for main in definitions(files):
        files |= merge_definition(files, main).changes
        assert without_postgres_tags(unstamped(files[main])) == without_postgres_tags(release_files()[main])
        assert not merge_definition(files, main).changes


@pytest.mark.system
def test_live_marks_arrive_in_copies_that_were_made_without_them():
    files = stamped(release_files("0.4.0"), "0.4.0")
    for main in definitions(files):
        files[main] = without_omitted_keys(files[main], b"")
        assert b"backup-live:" not in files[main]
        merged = merge_definition(files, main)
        files |= merged.changes
        assert not merged.conflicts
        assert (b"backup-live" in files[main]) is (b"backup-live" in release_files()[main])
    assert b"backup-live" in files["modules/immich/module.yaml"]


def test_own_module_with_a_bundled_name_is_not_a_copy():
    main = "modules/gitea/module.yaml"
    assert origin_of({main: notes()[MAIN].replace(b"notes", b"gitea")}, main) is None
    assert release_files(origin_of(release_files(), main))[main] == release_files()[main]


@pytest.mark.parametrize("main", ["contracts/amqp-vhost.yaml", "modules/rabbitmq/module.yaml"])
def test_own_broker_definitions_are_not_updated(main):
    own = {main: (PROJECT / "tests/example-mesh" / main).read_bytes()}
    assert own[main] != release_files()[main]
    assert not merge_definition(own, main).changes
