"""Post a JSON body to a webhook. Errors omit the URL, because it grants write access."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from http.client import HTTPException
from pathlib import Path
from typing import Any

from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.model.mesh import Json

_TIMEOUT_SECONDS = 15
_HEADERS = {
    "Content-Type": "application/json",
    "User-Agent": "gitmesh",
    # These make ntfy show the body's `message` instead of the JSON.
    "X-Template": "yes",
    "X-Message": "{{.message}}",
}


class DeliveryFailure(Struct, frozen=True):
    """A failed post, with the HTTP `status` if the server responded, and the seconds it asks to wait."""

    cause: str
    status: int | None = None
    retry_after: int = 0


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """A handler that refuses redirects, which would turn the POST into a GET without its body."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


def post_webhook(url_or_file: str, body: Mapping[str, Json], now: int) -> DeliveryFailure | None:
    """Post `body` to a URL, or to the URL stored in a file. Return None on success."""
    try:
        is_file = url_or_file.startswith("/")
        url = fsops.read_private(Path(url_or_file)).decode("utf-8-sig").strip() if is_file else url_or_file
        if not url.startswith(("https://", "http://")):
            return DeliveryFailure(f"{url_or_file} does not contain a URL")
        blob = json.dumps(body).encode()
        request = urllib.request.Request(url, blob, _HEADERS)  # noqa: S310 - the scheme is checked above
        with urllib.request.build_opener(_NoRedirect).open(request, timeout=_TIMEOUT_SECONDS):
            return None
    except urllib.error.HTTPError as error:
        wait = _parse_retry_after(error.headers.get("Retry-After", ""), now)
        return DeliveryFailure(f"the server responded with HTTP {error.code}", error.code, wait)
    except urllib.error.URLError as error:
        return DeliveryFailure(f"the server is unreachable ({error.reason})")
    except fsops.ExposedFileError:
        return DeliveryFailure(f"{url_or_file} is readable by other users; try: chmod 600 {url_or_file}")
    except OSError as error:
        return DeliveryFailure(error.strerror or "the server did not respond")
    except (HTTPException, ValueError):
        return DeliveryFailure("the URL or the server's HTTP response is invalid")


def _parse_retry_after(value: str, now: int) -> int:
    """Return the seconds in a Retry-After header, which holds a number or a date, or 0 if it is invalid."""
    try:
        return int(parsedate_to_datetime(value).timestamp() - now if ":" in value else float(value))
    except (ValueError, OverflowError):
        return 0
