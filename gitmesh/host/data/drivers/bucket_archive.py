"""A bucket's dump: an uncompressed ZIP file with each object's headers and tags in its comment, as JSON.

Unlike a directory, the archive can hold any object name.
"""

from __future__ import annotations

import json
import math
import re
import shutil
import string
import time
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO, cast
from urllib.parse import quote
from zipfile import BadZipFile, ZipFile, ZipInfo

from minio import Minio
from minio.commonconfig import Tags
from minio.datatypes import Object
from minio.error import S3Error

from gitmesh.host.data.drivers.base import TransferError

_HEADERS = ("content-type", "content-encoding", "content-disposition", "content-language", "cache-control")


def list_objects(client: Minio, bucket: str) -> dict[str, Object]:
    return {str(each.object_name): each for each in client.list_objects(bucket, recursive=True)}


def bucket_size(client: Minio, bucket: str) -> int:
    return sum(each.size or 0 for each in client.list_objects(bucket, recursive=True))


class ArchiveWriter:
    """Copies a bucket into the new archive `file`, which is complete after `close`."""

    def __init__(self, file: Path, bucket: str) -> None:
        self._archive, self._bucket = ZipFile(file, "w"), bucket
        self._versions: dict[str, object] = {}

    def update(self, client: Minio, deadline: float = math.inf) -> int:
        """Apply the bucket's changes since the last call, and return the number of objects.

        Raises `TimeoutError` after the monotonic `deadline`.
        """
        archive, objects = self._archive, list_objects(client, self._bucket)
        versions = {name: (each.etag, each.last_modified) for name, each in objects.items()}
        # Outdated content stays in the file, but leaves its index.
        archive.filelist = [
            each for each in archive.filelist if self._versions[each.filename] == versions.get(each.filename)
        ]
        archive.NameToInfo = {each.filename: each for each in archive.filelist}
        self._versions = dict(versions)
        for name in sorted(versions.keys() - archive.NameToInfo.keys()):
            if time.monotonic() > deadline:
                raise TimeoutError
            try:
                self._add(client, name)
            except S3Error as error:
                # The running application may have deleted it. If it is still listed, it is unreadable.
                listed = (each.object_name for each in client.list_objects(self._bucket, prefix=name))
                if error.code != "NoSuchKey" or name in listed:
                    raise
        if time.monotonic() > deadline:
            raise TimeoutError
        return len(archive.filelist)

    def close(self) -> None:
        self._archive.close()

    def _add(self, client: Minio, name: str) -> None:
        entry = ZipInfo(name)  # with a fixed date, so that restic deduplicates unchanged objects
        with closing(client.get_object(self._bucket, name)) as response:
            # The client can upload only ASCII headers.
            headers = {
                key.lower(): quote(value, f" {string.punctuation}", "latin-1")
                for key, value in response.headers.items()
            }
            tags = client.get_object_tags(self._bucket, name) if "x-amz-tagging-count" in headers else None
            kept = {key: each for key, each in headers.items() if key.startswith((*_HEADERS, "x-amz-meta-"))}
            entry.comment = json.dumps({"headers": kept, "tags": tags or {}}, sort_keys=True).encode()
            response.decode_content = False
            with self._archive.open(entry, "w", force_zip64=True) as file:
                shutil.copyfileobj(response, file)


def check_archive(file: Path) -> int:
    """Verify every object's checksum and return their number. Raises `TransferError`."""
    with _open_archive(file) as archive:
        if archive.testzip() is not None:
            raise BadZipFile
        return len(archive.infolist())


def load_archive(client: Minio, bucket: str, file: Path) -> None:
    """Replace the contents of `bucket`, which is created if necessary, with those of the archive."""
    with _open_archive(file) as archive:
        if not client.bucket_exists(bucket):
            client.make_bucket(bucket)
        # SeaweedFS keeps an emptied folder for a while, and rejects an object with its name until then.
        for name in sorted(_with_folders(list_objects(client, bucket)) - _with_folders(archive.namelist()))[
            ::-1
        ]:
            client.remove_object(bucket, name)
        for entry in archive.infolist():
            saved, tags = json.loads(entry.comment), Tags.new_object_tags()
            tags.update(saved["tags"])
            with archive.open(entry) as content:
                client.put_object(
                    bucket,
                    entry.filename,
                    cast("BinaryIO", content),
                    entry.file_size,
                    content_type=saved["headers"].pop("content-type", ""),
                    metadata=saved["headers"],
                    tags=tags,
                    num_parallel_uploads=1,
                )


def _with_folders(names: Collection[str]) -> set[str]:
    return {*names, *(name[: slash.end()] for name in names for slash in re.finditer("/", name))}


@contextmanager
def _open_archive(file: Path) -> Iterator[ZipFile]:
    try:
        with ZipFile(file) as archive:
            # Another node wrote the names, and the administrator uploads them.
            if any(".." in name.replace("\\", "/").split("/") for name in archive.namelist()):
                raise BadZipFile
            yield archive
    except (BadZipFile, EOFError):
        raise TransferError("the bucket's archive is damaged") from None
