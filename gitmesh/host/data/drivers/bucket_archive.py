"""A bucket's dump: an uncompressed ZIP file with each object's headers and tags in its comment, as JSON.

Unlike a directory, the archive can hold any object name.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import string
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from copy import copy
from itertools import groupby
from pathlib import Path
from typing import IO, BinaryIO, cast
from urllib.parse import quote
from zipfile import BadZipFile, ZipFile, ZipInfo

from minio import Minio
from minio.commonconfig import Tags
from minio.datatypes import Object
from minio.error import InvalidResponseError, S3Error, ServerError
from urllib3.exceptions import ProtocolError, ReadTimeoutError

from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.drivers.bucket_index import INDEX, read_index, segment_name
from gitmesh.host.data.drivers.rsync import run_to_end

_HEADERS = ("content-type", "content-encoding", "content-disposition", "content-language", "cache-control")


def list_objects(client: Minio, bucket: str) -> dict[str, Object]:
    return {str(each.object_name): each for each in client.list_objects(bucket, recursive=True)}


def bucket_size(client: Minio, bucket: str) -> int:
    return sum(each.size or 0 for each in client.list_objects(bucket, recursive=True))


def write_archive(client: Minio, bucket: str, file: Path) -> None:
    """Copy a bucket into the new archive `file`."""
    with ZipFile(file, "w") as archive:
        for name in sorted(list_objects(client, bucket)):
            add_object(archive, client, bucket, name)


def add_object(archive: ZipFile, client: Minio, bucket: str, name: str) -> ZipInfo | None:
    """Download an object and return its entry, or None if the running application has deleted it."""
    entry = ZipInfo(name)  # with a fixed date, so that restic deduplicates unchanged objects
    try:
        with closing(client.get_object(bucket, name)) as response:
            entry.comment = object_metadata(client, bucket, name, response.headers)
            response.decode_content = False
            with archive.open(entry, "w", force_zip64=True) as file:
                shutil.copyfileobj(response, file)
    except S3Error as error:
        if not _is_deleted(client, bucket, name, error):
            raise
        return None
    return entry


def _is_deleted(client: Minio, bucket: str, name: str, error: S3Error) -> bool:
    # An object that is still listed is unreadable.
    listed = (each.object_name for each in client.list_objects(bucket, prefix=name))
    return error.code == "NoSuchKey" and name not in listed


def object_digest(metadata: bytes, content: IO[bytes]) -> str:
    digest = hashlib.sha256(metadata)
    while chunk := content.read(1 << 20):
        digest.update(chunk)
    return digest.hexdigest()[:32]


def read_digest(client: Minio, bucket: str, name: str) -> str | None:
    """Return the digest of a live object, an empty string if it is unreadable, or None if it is deleted."""
    try:
        with closing(client.get_object(bucket, name)) as response:
            response.decode_content = False
            metadata = object_metadata(client, bucket, name, response.headers)
            return object_digest(metadata, cast("BinaryIO", response))
    except (S3Error, ServerError, InvalidResponseError, ProtocolError, ReadTimeoutError) as error:
        if isinstance(error, S3Error) and _is_deleted(client, bucket, name, error):
            return None
        next(client.list_objects(bucket, prefix=name), None)  # raises if the whole server has failed
        return ""


def object_metadata(client: Minio, bucket: str, name: str, received: Mapping[str, str]) -> bytes:
    """Return the comment for an object's entry, given the headers of a GET or HEAD response."""
    # The client can upload only ASCII headers.
    headers = {
        key.lower(): quote(each, f" {string.punctuation}", "latin-1") for key, each in received.items()
    }
    tags = client.get_object_tags(bucket, name) if "x-amz-tagging-count" in headers else None
    kept = {key: each for key, each in headers.items() if key.startswith((*_HEADERS, "x-amz-meta-"))}
    return json.dumps({"headers": kept, "tags": tags or {}}, sort_keys=True).encode()


def segments_of(dump: Path, index: str = INDEX) -> Iterator[tuple[Path, list[str] | None]]:
    """Yield each archive of a folder with its current objects, or a single archive with None for all."""
    if not dump.is_dir():
        yield dump, None
        return
    for segment, objects in groupby(read_index(dump / index), key=lambda each: each.segment):
        yield dump / segment_name(segment), [each.name for each in objects]


def check_archive(dump: Path, index: str = INDEX) -> int:
    """Verify an archive or a folder of segments, and return the number of objects. Raises `TransferError`."""
    count = 0
    for file, names in segments_of(dump, index):
        with _open_archive(file) as archive:
            if archive.testzip() is not None:
                raise BadZipFile
            count += len(_entries(archive, names))
    return count


def load_archive(client: Minio, bucket: str, file: Path, names: list[str] | None = None) -> None:
    """Upload the objects `names` of an archive, or all of them."""
    with _open_archive(file) as archive:
        for entry in _entries(archive, names):
            with archive.open(entry) as content:
                _upload(client, bucket, entry, cast("BinaryIO", content))


def trim_archive(file: Path, names: list[str]) -> None:
    """Atomically reduce an archive to the objects `names`."""
    partial = file.with_suffix(".partial")
    with _open_archive(file) as archive:
        if len(archive.filelist) == len(names):
            return
        with ZipFile(partial, "w") as trimmed:
            for entry in _entries(archive, names):
                with archive.open(entry) as content, trimmed.open(copy(entry), "w") as target:
                    shutil.copyfileobj(content, target)
    run_to_end("sync", str(partial))
    partial.replace(file)


def copy_object(client: Minio, source: Object, bucket: str) -> None:
    """Stream a listed object into another `bucket`, unless it has been deleted."""
    entry = ZipInfo(str(source.object_name))
    try:
        with closing(client.get_object(source.bucket_name, entry.filename)) as response:
            entry.comment = object_metadata(client, source.bucket_name, entry.filename, response.headers)
            entry.file_size = int(response.headers.get("content-length", source.size or 0))
            response.decode_content = False
            _upload(client, bucket, entry, cast("BinaryIO", response))
    except S3Error as error:
        if not _is_deleted(client, source.bucket_name, entry.filename, error):
            raise


def delete_objects(client: Minio, bucket: str, names: Iterable[str]) -> None:
    """Delete objects, and the emptied folders, which would block objects with their names."""
    for parent, siblings in groupby(names, key=lambda name: name.rpartition("/")[0]):
        for name in siblings:
            client.remove_object(bucket, name)
        folder = parent
        while folder and next(client.list_objects(bucket, f"{folder}/"), None) is None:
            client.remove_object(bucket, f"{folder}/")
            folder = folder.rpartition("/")[0]


def leaves_bucket(name: str) -> bool:
    return ".." in name.replace("\\", "/").split("/")


def make_empty_bucket(client: Minio, bucket: str) -> None:
    """Create `bucket`, or delete all its objects."""
    if not client.bucket_exists(bucket):
        client.make_bucket(bucket)
    _remove_objects(client, bucket, "")


def _remove_objects(client: Minio, bucket: str, prefix: str) -> None:
    for each in client.list_objects(bucket, prefix):
        name = str(each.object_name)
        if name == prefix:
            continue
        if each.is_dir:
            _remove_objects(client, bucket, name)
        # SeaweedFS keeps an emptied folder for a while, and rejects an object with its name until then.
        client.remove_object(bucket, name)


def _upload(client: Minio, bucket: str, entry: ZipInfo, content: BinaryIO) -> None:
    saved, tags = json.loads(entry.comment), Tags.new_object_tags()
    tags.update(saved["tags"])
    client.put_object(
        bucket,
        entry.filename,
        content,
        entry.file_size,
        content_type=saved["headers"].pop("content-type", ""),
        metadata=saved["headers"],
        tags=tags,
        num_parallel_uploads=1,
    )


def _entries(archive: ZipFile, names: list[str] | None) -> list[ZipInfo]:
    try:
        return archive.infolist() if names is None else [archive.getinfo(name) for name in names]
    except KeyError:
        raise BadZipFile from None


@contextmanager
def _open_archive(file: Path) -> Iterator[ZipFile]:
    try:
        if file.is_symlink():  # to another application's archive
            raise BadZipFile
        with ZipFile(file) as archive:
            # Another node wrote the names, and the administrator uploads them.
            if any(map(leaves_bucket, archive.namelist())):
                raise BadZipFile
            yield archive
    except (BadZipFile, EOFError, FileNotFoundError):
        raise TransferError("the bucket's archive is damaged") from None
