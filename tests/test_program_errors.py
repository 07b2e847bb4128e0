"""A user's names never decide how another program's error is classified."""

import subprocess
from pathlib import Path

import pytest

from gitmesh.app.publish.publisher import _PROTECTED
from gitmesh.app.release import engine
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.ssh import LoginRejectedError, check_login
from gitmesh.assess.overview import suggested_commands
from gitmesh.assess.reported_facts import with_facts
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.host.adapters.edge.adapter import _fix_hint
from gitmesh.host.backup.restic import BackupCause, BackupStorage, Repository
from gitmesh.host.data.drivers.database import _extract_error
from gitmesh.host.data.drivers.postgres_load import _LACKS_RIGHTS
from gitmesh.repo.git.error_messages import push_failure
from gitmesh.repo.git.run import PushDeclinedError, PushRaceError, RemoteError
from gitmesh.trust.secret import Secret

B2 = "Save(<data/011a19a1fa>) returned error, retrying after 1s: client.PutObject:"


@pytest.mark.real
@pytest.mark.usefixtures("each_restic")
@pytest.mark.parametrize("name", ["quotations", "signatures", "quota", "accessdenied"])
def test_missing_repository_is_recognised_under_any_name(tmp_path, name):
    storage = BackupStorage(str(tmp_path / "no space left"), Secret(""))
    assert not Repository(storage, name, Secret("password")).exists()


@pytest.mark.parametrize(
    ("output", "cause"),
    [
        (f"{B2} Cannot upload files, storage cap exceeded. See the Caps & Alerts page.", BackupCause.FULL),
        (f"{B2} Bucket quota exceeded", BackupCause.FULL),
        (f"{B2} Error response code QuotaExceeded.", BackupCause.FULL),
        ("Load(<data/01>) returned error: transaction (Class B) cap exceeded.", BackupCause.DENIED),
        ("Stat: The request signature we calculated does not match the signature", BackupCause.DENIED),
        ("Fatal: unable to open config file: Stat: Access Denied.", BackupCause.DENIED),
        ("write /srv/quotations/a: no space left on device", BackupCause.DISK_FULL),
        ("ssh: Could not resolve hostname quota: Name or service not known", BackupCause.UNREACHABLE),
        ('Head "https://signature.example.org/storagefull/config": dial tcp: i/o', BackupCause.UNREACHABLE),
        ("ignoring error for /srv/mail/Re quota exceeded.eml: input/output error", BackupCause.OTHER),
    ],
)
def test_restic(output, cause):
    repository = Repository(BackupStorage("s3:example.org/bucket", Secret("")), "shop", Secret(""))
    assert repository._explain(output, "restic failed", BackupCause.OTHER).cause is cause


@pytest.mark.parametrize(
    ("output", "command"),
    [
        ("Error: trying to reuse blob at example.org/denied: unexpected EOF", None),
        ("Error: writing to example.org/x509: denied: not your project", "podman login example.org"),
        ("5f70bf18a086: Preparing\nunauthorized: incorrect password", "podman login example.org"),
    ],
)
def test_image_push(output, command, monkeypatch):
    monkeypatch.setattr(engine, "_why_unreachable", lambda _host: "")
    assert engine.BuildEngine("podman")._push_error("example.org/shop:1", output).command == command


@pytest.mark.parametrize(
    ("summary", "kind"),
    [
        ("[remote rejected] (no permission for refs/heads/webhook)", RemoteError),
        ("[remote rejected] (no permission for refs/heads/non-fast-forward)", RemoteError),
        ("[remote rejected] (pre-receive hook declined)", PushDeclinedError),
        ("[remote rejected] (deny updating a hidden ref)", PushDeclinedError),
        ("[rejected] (non-fast-forward)", PushRaceError),
    ],
)
def test_git_push(summary, kind):
    done = subprocess.CompletedProcess([], 1, f"!\tHEAD:refs/heads/a\t{summary}\n", "")
    assert type(push_failure(done, "ssh://example.org/mesh.git", Path("cache"))) is kind


def test_protected_branch():
    assert _PROTECTED.search("remote: error: GH013: Repository rule violations found for refs/heads/main.")
    assert not _PROTECTED.search("error: failed to push some refs to 'example.org:gh013/mesh.git'")


@pytest.mark.parametrize(
    ("output", "is_about_sudo"),
    [
        (b"Could not chdir to home directory /home/sudoku: No such file or directory", False),
        (b"sudo: a password is required", True),
        (b"sudo-rs: interactive authentication is required", True),
        (b"sh: 1: exec: sudo: not found", True),
        (b"ada is not in the sudoers file.", True),
        (b"Sorry, user ada may not run sudo on athens.", True),
    ],
)
def test_ssh_login(output, is_about_sudo):
    with pytest.raises(LoginRejectedError) as raised:
        check_login(Route("athens"), 1, output)
    assert ("visudo" in raised.value.command) is is_about_sudo


@pytest.mark.parametrize(
    ("error", "lacks_rights"),
    [
        ('ERROR:  column "is_superuser" of relation "auth_user" does not exist', False),
        ('ERROR:  relation "superuser" already exists', False),
        ("ERROR:  must be superuser to create a base type", True),
        ("ERROR:  only superuser can define a leakproof function", True),
        ('FATAL:  no pg_hba.conf entry for host "[local]"', True),
        ('ERROR:  query would be affected by row-level security policy for table "a"', True),
    ],
)
def test_postgres_load(error, lacks_rights):
    assert bool(_LACKS_RIGHTS.search(error)) is lacks_rights


@pytest.mark.parametrize("error", ["ERROR 1062 (23000) at line 9: Duplicate", "psql:<stdin>:9: ERROR:  no"])
def test_database_client(error):
    assert _extract_error(f"-----\nINSERT INTO `errors` VALUES (1,'private')\n-----\n{error}\n") == error


def test_caddy():
    assert _fix_hint("loading module 'proxy_protocol': unknown module: caddy.listeners.proxy_protocol")
    assert not _fix_hint("route proxy_protocol_athens: invalid upstream address")


@pytest.mark.parametrize(
    ("cause", "is_limited"), [("toomanyrequests: wait", True), ("unexpected EOF", False)]
)
def test_status_explains_only_a_real_rate_limit(cause, is_limited):
    message = f"podman pull: reading manifest 1 in docker.io/a/toomanyrequests: {cause}"
    condition = with_facts(Condition("shop@athens", Reason.IMAGE_UNAVAILABLE, message, Severity.FAILED))
    commands = [each.command for each in suggested_commands(condition, MeshStatus("hellas", 1, "", []))]
    assert ("gitmesh help update-images rate-limits" in commands) is is_limited
    assert ("gitmesh image pin shop" in commands) is not is_limited
