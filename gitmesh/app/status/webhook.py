"""Post a JSON body to a webhook. Errors omit the URL, because it grants write access."""

from __future__ import annotations

import base64
import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import unquote_to_bytes, urlsplit

from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.model.mesh import Json
from gitmesh.text.decoding import EncodingError, decode_text

TIMEOUT_SECONDS = 15
UNTRUSTED_FIX = "the alerts service accepts a private authority's certificate as the secret `authority`"
_HTTP_FIXES = {
    **dict.fromkeys((401, 403), "; check the URL's token, or add a login as USER:PASSWORD@HOST"),
    **dict.fromkeys((404, 405, 410), "; check the URL"),
}
_HEADERS = {
    "Content-Type": "application/json",
    # These make ntfy show the body's `message` instead of the JSON.
    "X-Template": "yes",
    "X-Message": "{{.message}}",
}


class DeliveryFailure(Struct, frozen=True):
    """A failed delivery, with the HTTP or SMTP `status`, if any, and the seconds that the server asks for."""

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
        url = url_or_file
        if url_or_file.startswith("/"):
            url = decode_text(fsops.read_private(Path(url_or_file)), url_or_file).strip()
    except EncodingError as error:
        return DeliveryFailure(f"{url_or_file}:{error.line}: {error.cause}; {error.fix}")
    except fsops.ExposedFileError:
        return DeliveryFailure(f"{url_or_file} is readable by other users; try: chmod 600 {url_or_file}")
    except OSError as error:
        return DeliveryFailure(error.strerror or f"{url_or_file} cannot be read")
    except ValueError:
        url = ""
    if not url.startswith(("https://", "http://")):
        return DeliveryFailure(f"{url_or_file} does not contain a URL")
    return request_url(url, body, now)


def is_web_url(text: str) -> bool:
    """Return whether `text` is one HTTP or HTTPS URL with a host."""
    try:
        parts = urlsplit(text)
        has_host = bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    return has_host and parts.scheme in ("https", "http") and len(text.split()) == 1


def request_url(
    url: str, body: Mapping[str, Json] | None, now: int, authority: str = ""
) -> DeliveryFailure | None:
    """Post `body` to `url`, or without a body get it. Return None on success."""
    if not is_web_url(url):
        return DeliveryFailure("the URL is invalid")
    try:
        secure = [urllib.request.HTTPSHandler(context=trusting(authority))] if authority else []
        opener = urllib.request.build_opener(_NoRedirect, *secure)
        with opener.open(_build_request(url, body), timeout=TIMEOUT_SECONDS):
            return None
    except urllib.error.HTTPError as error:
        wait = _parse_retry_after(error.headers.get("Retry-After", ""), now)
        fix = _HTTP_FIXES.get(error.code, "")
        return DeliveryFailure(f"the server responded with HTTP {error.code}{fix}", error.code, wait)
    except urllib.error.URLError as error:
        fix = f"; {UNTRUSTED_FIX}" if isinstance(error.reason, ssl.SSLCertVerificationError) else ""
        return DeliveryFailure(f"the server is unreachable ({error.reason}){fix}")
    except OSError as error:
        return DeliveryFailure(error.strerror or "the server did not respond")
    except (HTTPException, ValueError):
        return DeliveryFailure("the URL or the server's HTTP response is invalid")


def trusting(authority: str) -> ssl.SSLContext:
    """Return a context that verifies servers against the public authorities and the PEM text `authority`."""
    context = ssl.create_default_context()
    if authority.strip():
        context.load_verify_locations(cadata=authority.encode("ascii", "replace").decode())
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # private certificates often lack key identifiers
    return context


def _build_request(url: str, body: Mapping[str, Json] | None) -> urllib.request.Request:
    """Return the request, with a login in the URL as basic authentication, which ntfy accepts."""
    parts, headers = urlsplit(url), {"User-Agent": "gitmesh", **({} if body is None else _HEADERS)}
    login, _, host = parts.netloc.rpartition("@")
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(unquote_to_bytes(login)).decode()}"
    blob = None if body is None else json.dumps(body).encode()
    plain = parts._replace(netloc=host).geturl()
    return urllib.request.Request(plain, blob, headers)  # noqa: S310 - the caller checks the scheme


def _parse_retry_after(value: str, now: int) -> int:
    """Return the seconds in a Retry-After header, which holds a number or a date, or 0 if it is invalid."""
    try:
        return int(parsedate_to_datetime(value).timestamp() - now if ":" in value else float(value))
    except (ValueError, OverflowError):
        return 0
