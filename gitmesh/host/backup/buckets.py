"""Download a bucket into an archive with its read-only backup key."""

from __future__ import annotations

import math
from pathlib import Path

from gitmesh.core.model.backup import DumpSpec, SavedBucket, dump_login
from gitmesh.core.model.identity import dns_label
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError, SignInError
from gitmesh.host.adapters.s3_session import s3_session
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.host.data.drivers.bucket_archive import ArchiveWriter
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.trust.secret import Secret


class BucketDump:
    """An archive in `file` that follows its bucket until it is closed."""

    def __init__(self, spec: DumpSpec, secret: Secret, file: Path) -> None:
        self._spec, self._secret, self._file = spec, secret, file
        self._writer = ArchiveWriter(file, dns_label(spec.name))

    def update(self, deadline: float = math.inf) -> SavedBucket:
        """Download the changes since the last call before the monotonic `deadline`. Raises `BackupError`."""
        spec, folder = self._spec, self._file.parent
        bucket = f"the bucket {dns_label(spec.name)}"
        try:
            with (
                s3_session((spec.address, spec.port), dump_login(spec.name), self._secret) as client,
                watch_restore(folder, disk_alone=True),
            ):
                return SavedBucket(spec.name, str(self._file), self._writer.update(client, deadline))
        except TimeoutError:
            raise BackupError(f"the changes to {bucket} were not read in time", BackupCause.TIMEOUT) from None
        except StoppedError:
            message = f"the node's disk has no room for {bucket} in {folder}"
            raise BackupError(message, BackupCause.DISK_FULL) from None
        except (RejectedError, BackendDownError, BackendTimeoutError) as error:
            # The provider creates the key at its next pull.
            cause = BackupCause.PENDING if isinstance(error, SignInError) else BackupCause.DUMP
            raise BackupError(f"cannot read {bucket} at {spec.provider}: {error}", cause) from None

    def close(self) -> None:
        self._writer.close()
