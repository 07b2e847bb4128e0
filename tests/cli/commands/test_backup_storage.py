"""`backup enable` reads the location and credential, and tests them against real servers."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.app.backup.probe import probe_storage
from gitmesh.app.backup.storage import read_credential, read_storage_url
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.trust.secret import Secret
from tests.cli.commands.test_backup import URL, backup, gitmesh
from tests.host.backup.storage_servers import CREDENTIAL, rest_storage, s3_storage, sftp_storage
from tests.world import World, git

S3 = "s3:https://s3.example.org/bucket"


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        (" S3:HTTPS://s3.example.org/bucket\n", S3),
        ("me@nas:/srv/backups", "sftp:me@nas:/srv/backups"),
        ("sftp:me@nas:~/backups", "sftp:me@nas:backups"),
        ("sftp://me@nas:23/~/backups", "sftp://me@nas:23/backups"),
        ("s3:https://bucket.s3.example.org/", S3),
    ],
)
def test_unambiguous_urls_are_accepted(typed: str, url: str) -> None:
    assert read_storage_url(typed) == read_storage_url(url) == url


@pytest.mark.parametrize(
    "typed", ["s3://bucket/a", "https://u:GMCANARY@host/a", "sftp://me@nas:99999/a", "rest:http://[:]/a"]
)
def test_other_urls_are_refused_without_quoting_them(typed: str) -> None:
    with pytest.raises(UsageError) as raised:
        read_storage_url(typed)
    assert "GMCANARY" not in raised.value.message


@pytest.mark.parametrize(
    "content",
    [
        "id:s/3=\r\n".encode("utf-8-sig"),
        "id:s/3=\r\n".encode("utf-16"),
        b"id : s/3=",
        b"export AWS_SECRET_ACCESS_KEY='s/3='\r\nexport AWS_ACCESS_KEY_ID=\"id\"\r\n",
        b"[default]\naws_access_key_id = id\naws_secret_access_key = s/3=\n",
    ],
)
def test_credential_files_are_read_as_written(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "key").write_bytes(content)
    assert read_credential(S3, tmp_path / "key", None).text() == "id:s/3="


@pytest.mark.parametrize(
    "content",
    [b'"id:s"', b'id:"s"', b'{"id":"s"}', b"id:\xff", b"aws_access_key_id=a\naws_secret_access_key=b\n" * 2],
)
def test_unclear_credential_files_are_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "key").write_bytes(content)
    with pytest.raises(UsageError):
        read_credential(S3, tmp_path / "key", None)


@pytest.mark.integration
@pytest.mark.real
def test_a_typo_does_not_replace_working_storage(world: World, tmp_path: Path) -> None:
    (tmp_path / "wrong").write_text("backup:mistyped")
    with rest_storage(tmp_path / "storage", "--append-only") as storage:
        backup(world, "enable", storage.url, "--wait=0")
        head = git(world.mesh, "rev-parse", "HEAD")
        for code, *arguments in (
            (1, storage.url, f"--storage-key={tmp_path}/wrong"),
            (1, storage.url.replace("http:", "https:")),
            (1, storage.url.replace("rest:", "s3:") + "/bucket", f"--storage-key={tmp_path}/wrong"),
            (1, URL),
            (2, "sftp:me@127.0.0.9:23/backups"),
        ):
            result = gitmesh(world, "backup", "enable", "--wait=0", *arguments)
            assert result.exit_code == code and "mistyped" not in result.output
    assert (git(world.mesh, "rev-parse", "HEAD"), git(world.mesh, "status", "-s")) == (head, "")
    assert not any(each.is_file() for each in (tmp_path / "storage").rglob("*"))


@pytest.mark.system
@pytest.mark.real
def test_s3_options_belong_to_their_server(world: World, tmp_path: Path) -> None:
    (tmp_path / "key").write_text(CREDENTIAL.text())
    with s3_storage(tmp_path / "storage") as storage:
        probe_storage(storage)
        with pytest.raises(BackupError) as raised:
            probe_storage(replace(storage, credential=Secret("backup:wrong")))
        assert raised.value.cause is BackupCause.DENIED
        options = ("--s3-region=north", "--s3-lookup=path", f"--storage-key={tmp_path}/key")
        backup(world, "enable", f"{storage.url}/a/b/", "--wait=0", *options)
    assert open_mesh(world.mesh).mesh.backup.s3_region == "north"
    backup(world, "enable", "rest:http://127.0.0.10:1", "--wait=0", "--no-check")
    assert not open_mesh(world.mesh).mesh.backup.s3_region


@pytest.mark.integration
@pytest.mark.real
def test_sftp_needs_both_keys_and_a_writable_folder(tmp_path: Path) -> None:
    with sftp_storage(tmp_path) as storage:
        probe_storage(replace(storage, url=f"{storage.url}/new/folder"))
        assert not list((tmp_path / "data/new/folder").iterdir())
        (tmp_path / "data/file").touch()
        for wrong in (
            replace(storage, credential=Secret((tmp_path / "host").read_bytes())),
            replace(storage, host_key=(tmp_path / "client.pub").read_text()),
            replace(storage, url=f"{storage.url}/file"),
        ):
            with pytest.raises(BackupError):
                probe_storage(wrong)
