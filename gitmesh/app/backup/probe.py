"""Test backup storage from a machine that may lack restic.

Each test writes, reads and deletes a file that is named like a restic lock, because even append-only storage
must allow that.
"""

from __future__ import annotations

import hashlib
import io
import re
import ssl
import subprocess
import tempfile
import time
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from urllib.parse import SplitResult, urlsplit
from xml.etree.ElementTree import ParseError

from minio import Minio
from minio.error import MinioException, S3Error
from urllib3 import PoolManager, Retry, Timeout, make_headers
from urllib3.exceptions import HTTPError, MaxRetryError

from gitmesh import fsops
from gitmesh.app.log import warn
from gitmesh.app.remote.access import missing_ssh_errors
from gitmesh.host.backup.restic import (
    MEMORY,
    BackupCause,
    BackupError,
    BackupStorage,
    sftp_address,
    ssh_options,
)
from gitmesh.trust.secret import Secret

NO_CREDENTIAL = Secret(b"")
"""Limits the test of an SFTP server to its host key."""
_FOLDER = "gitmesh-check/locks"
_SECONDS = 60
_RETRY = Retry(5, connect=1, read=0, other=0, redirect=False, status_forcelist=(500, 503), backoff_factor=1)


class ForbiddenError(BackupError):
    """The storage responded with 403, as it also does if it admits only other addresses."""


def probe_storage(storage: BackupStorage) -> bool | None:
    """Raise `BackupError` unless the storage is usable. Like restic, create a missing bucket or folder.

    Return whether it keeps deleted files as versions, or None if it does not say.
    """
    content = f"gitmesh storage test {time.time_ns()}\n".encode()
    name = hashlib.sha256(content).hexdigest()
    tls = ssl.create_default_context()
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 rejects private CAs that restic accepts
    try:
        with PoolManager(timeout=Timeout(connect=10, read=_SECONDS), retries=_RETRY, ssl_context=tls) as pool:
            if storage.url.startswith("s3:"):
                return _probe_s3(storage, pool, name, content)
            if storage.url.startswith("rest:"):
                _probe_rest(storage, pool, name, content)
            else:
                _probe_sftp(storage, name, content)
    except S3Error as error:
        raise _status_error(error.response.status, f"{error.code}: {error.message}") from None
    except HTTPError as error:
        reason = (error.reason if isinstance(error, MaxRetryError) else None) or error
        raise BackupError(str(reason.__cause__ or reason), BackupCause.UNREACHABLE) from None
    except (MinioException, ParseError) as error:
        if f"Response code: {HTTPStatus.FORBIDDEN:d}," in str(error):  # a proxy's error page
            raise _status_error(HTTPStatus.FORBIDDEN, "a request returned 403 Forbidden") from None
        raise BackupError("the server does not respond like an S3 endpoint") from None
    except ValueError as error:  # the S3 client validates names and responses
        raise BackupError(str(error)) from None
    except subprocess.TimeoutExpired:
        raise BackupError("the server did not respond in time", BackupCause.UNREACHABLE) from None
    return None


def _status_error(status: int, message: str) -> BackupError:
    if status == HTTPStatus.FORBIDDEN:
        return ForbiddenError(message, BackupCause.DENIED)
    is_denied = status == HTTPStatus.UNAUTHORIZED
    return BackupError(message, BackupCause.DENIED if is_denied else BackupCause.OTHER)


def _probe_rest(storage: BackupStorage, pool: PoolManager, name: str, content: bytes) -> None:
    url = f"{storage.url.removeprefix('rest:').rstrip('/')}/{_FOLDER}/{name}"
    login = make_headers(basic_auth=storage.credential.reveal().decode("latin-1"))
    for method, body in (("POST", content), ("GET", None), ("DELETE", None)):
        reply = pool.request(method, url, body=body, headers=login, redirect=False)
        if reply.status != HTTPStatus.OK:
            raise _status_error(reply.status, f"a {method} request returned {reply.status} {reply.reason}")
        if method == "GET" and reply.data != content:
            raise BackupError("the server does not respond like restic's REST server")


def split_s3_url(url: str) -> SplitResult:
    location = url.removeprefix("s3:")
    return urlsplit(location if "://" in location else f"https://{location}")


def _probe_s3(storage: BackupStorage, pool: PoolManager, name: str, content: bytes) -> bool | None:
    url = split_s3_url(storage.url)
    bucket, _, prefix = url.path.strip("/").partition("/")
    key = str(PurePosixPath(prefix.lstrip("/"), _FOLDER, name))
    key_id, _, secret = storage.credential.text().partition(":")

    def connect(region: str | None) -> Minio:
        is_secure = url.scheme == "https"
        client = Minio(url.netloc, key_id, secret, secure=is_secure, region=region, http_client=pool)
        if storage.s3_lookup == "dns":
            client.enable_virtual_style_endpoint()  # type: ignore[no-untyped-call]  # untyped in minio
        elif storage.s3_lookup == "path":
            client.disable_virtual_style_endpoint()  # type: ignore[no-untyped-call]  # untyped in minio
        return client

    client, exists = connect(storage.s3_region or None), True
    try:
        exists = client.bucket_exists(bucket)
    except S3Error as error:
        # A restricted key may not query the bucket or its region. restic then continues in the same way.
        named = re.search(rb"<Region>([\w-]+)<", error.response.data)
        region = named[1].decode() if named else error.response.headers.get("x-amz-bucket-region")
        client = connect(storage.s3_region or region or "us-east-1")
    if not exists:
        client.make_bucket(bucket)
        warn(f"created the bucket {bucket} to test the storage; it stays even if you do not enable backups")
    client.put_object(bucket, key, io.BytesIO(content), len(content))
    try:
        is_listed = any(client.list_objects(bucket, prefix=key))
        if not is_listed or client.get_object(bucket, key).data != content:
            raise BackupError("the server did not return the test file")
    finally:
        client.remove_object(bucket, key)
    try:
        return client.get_bucket_versioning(bucket).status == "Enabled"
    except (MinioException, HTTPError, ParseError, ValueError):  # a restricted key may not ask
        return None


def _probe_sftp(storage: BackupStorage, name: str, content: bytes) -> None:
    url = storage.url
    user, host, port = sftp_address(url)
    path = urlsplit(url).path[1:] if url.startswith("sftp://") else url.split(":", 2)[2]
    folder = PurePosixPath(path, _FOLDER)
    # sftp ignores the failure of a command that starts with a hyphen.
    script = [f"-mkdir -- {each}" for each in (*reversed(folder.parents), folder)]
    script += [f"put test {folder / name}", f"get -- {folder / name} test", f"rm -- {folder / name}"]
    script += [f"-rmdir -- {folder}", f"-rmdir -- {folder.parent}"]
    files = {
        "key": storage.credential.reveal().strip() + b"\n",
        "hosts": f"storage {storage.host_key}\n".encode(),
        "test": content,
    }
    with tempfile.TemporaryDirectory(prefix="gitmesh-", dir=MEMORY) as scratch, missing_ssh_errors():
        for file, blob in files.items():
            fsops.write(Path(scratch, file), blob, 0o600)
        done = subprocess.run(
            ["sftp", "-b-", *ssh_options("key", "hosts").split(), f"-P{port}", f"{user}@[{host}]"],
            input="\n".join(script),
            cwd=scratch,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_SECONDS,
            check=False,
        )
    is_rejected = "Permission denied (" in done.stderr  # ssh checks the host key before it logs in
    if not done.returncode or (is_rejected and storage.credential == NO_CREDENTIAL):
        return
    is_unreachable = re.search("connect to host|resolve hostname|kex_exchange_ident|banner exch", done.stderr)
    cause = BackupCause.UNREACHABLE if is_unreachable else BackupCause.OTHER
    raise BackupError("; ".join(done.stderr.strip().splitlines()[-2:]), cause)
