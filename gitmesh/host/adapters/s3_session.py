"""An S3 client that raises adapter errors."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from xml.etree.ElementTree import ParseError

from minio import Minio
from minio.error import MinioException, S3Error
from urllib3 import PoolManager
from urllib3.exceptions import HTTPError, ReadTimeoutError

from gitmesh.host.adapters.base import (
    RESPONSE_TIMEOUT_SECONDS,
    BackendDownError,
    BackendTimeoutError,
    RejectedError,
    ResourceGoneError,
    SignInError,
)
from gitmesh.trust.secret import Secret

DEFAULT_REGION = "us-east-1"


@contextmanager
def s3_session(
    at: tuple[str, int],
    login: str,
    secret: Secret,
    *,
    region: str = DEFAULT_REGION,
    limit: float = RESPONSE_TIMEOUT_SECONDS,
) -> Iterator[Minio]:
    """Yield a client for the server at (address, port), and translate the errors of its requests."""
    address, port = at
    endpoint = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
    with PoolManager(timeout=limit, retries=False, maxsize=4) as pool:
        try:
            yield Minio(
                endpoint,
                access_key=login,
                secret_key=secret.text(),
                secure=False,
                region=region,
                http_client=pool,
            )
        except S3Error as error:
            # The server's message is omitted because it may name an object, and reports are stored in git.
            if error.code == "NoSuchBucket":
                raise ResourceGoneError(f"the bucket {error.bucket_name} does not exist") from None
            is_key = error.code in ("InvalidAccessKeyId", "SignatureDoesNotMatch")
            message = f"the S3 server rejected a request from {login}: {error.code}"
            raise (SignInError if is_key else RejectedError)(message) from None
        except ReadTimeoutError:
            raise BackendTimeoutError("the S3 server did not respond in time") from None
        except HTTPError:
            raise BackendDownError("the S3 server is unreachable") from None
        except (MinioException, ParseError, ValueError) as error:
            raise RejectedError(f"an S3 request or response is invalid ({type(error).__name__})") from None


def check_access(client: Minio, bucket: str) -> None:
    """Request an empty listing, whose errors, unlike those of a HEAD request, name their cause."""
    next(client.list_objects(bucket, prefix="gitmesh-login-check/"), None)
