"""A JSON client for forge APIs, with pagination, rate limit handling and typed errors."""

from __future__ import annotations

import json
import os
import re
import ssl
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, wait
from email.message import Message
from enum import Enum, auto
from functools import cached_property
from http.client import HTTPException
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from gitmesh.repo.git.run import RepoError, query_git

_TIMEOUT_SECONDS = 30
_MAX_RETRY_DELAY_SECONDS = 10
_RETRIES = 2
_MAX_RESPONSE_BYTES = 1 << 24
_PAGE_SIZE = 50
_WAIT_STEP_SECONDS = 1

_Response = tuple[int, Message, bytes]


class ForgeProblem(Enum):
    NO_TOKEN = auto()
    BAD_TOKEN = auto()
    FORBIDDEN = auto()
    NOT_FOUND = auto()
    RATE_LIMITED = auto()
    UNAVAILABLE = auto()
    INVALID = auto()


class ForgeError(RepoError):
    """A failed forge operation. `reason` is the forge's own explanation, if it gave one.

    `retry_after` is the number of seconds until a rate limit ends, and `status` the HTTP status or 0.
    """

    def __init__(
        self, problem: ForgeProblem, message: str, reason: str = "", retry_after: int = 0, *, status: int = 0
    ) -> None:
        super().__init__(message)
        self.problem = problem
        self.reason = reason
        self.retry_after = retry_after
        self.status = status

    @property
    def is_rejection(self) -> bool:
        """Whether the forge refused this one request, and may still accept others."""
        return self.problem in (ForgeProblem.INVALID, ForgeProblem.FORBIDDEN, ForgeProblem.NOT_FOUND)


class _RejectRedirects(urllib.request.HTTPRedirectHandler):
    """Report redirects as errors, because urllib would forward the token to the new host."""

    def redirect_request(self, *_arguments: object, **_options: object) -> None:
        return None


class ApiClient:
    """Sends requests only to paths below `url`. `token_hint` explains how to create a suitable token."""

    def __init__(self, url: str, token: str = "", token_hint: str = "", page_size_key: str = "") -> None:
        if not re.fullmatch(r"[!-~]*", token):
            raise ForgeError(ForgeProblem.BAD_TOKEN, f"the token contains invalid characters\n{token_hint}")
        self.url = url
        self._token = token
        self._token_hint = token_hint
        self._page_size_key = page_size_key
        self._deadline: float | None = None
        self.version_header: Mapping[str, str] = {}
        """Selects an API version. If the server has retired it, requests use the server's default."""
        self.while_waiting: Callable[[], None] = lambda: None
        """Called after each second that a request waits under a time limit, in the requesting thread."""
        self._waited = 0.0

    def limit_time(self, seconds: float) -> None:
        """Give all further requests `seconds` together, and stop waiting for rate limits to end."""
        self._deadline = time.monotonic() + seconds

    def request(self, method: str, path: str, body: Mapping[str, object] | None = None) -> Any:
        """Return the decoded response, or None if it is empty. Raises ForgeError."""
        return self._exchange(method, path, body)[0]

    def find(self, path: str) -> Any:
        """Return the object at `path`, or None if it does not exist."""
        try:
            return self.request("GET", path)
        except ForgeError as error:
            if error.problem is ForgeProblem.NOT_FOUND:
                return None
            raise

    def find_text(self, path: str) -> str:
        """Return the file at `path`, or "" if it does not exist."""
        status, _, content = self._send("GET", path, None)
        if status not in (200, 404):
            problem, summary, _ = self._diagnose(status, None)
            raise ForgeError(problem, f"{summary} (GET {self.url}{path}: HTTP {status})")
        return content.decode(errors="replace") if status == 200 else ""

    def paginate(self, path: str, **query: str) -> Iterator[Any]:
        """Yield the items of every page. Requests pages by number, since a link may name another host."""
        seen = 0
        for page in count(1):
            position = urlencode({self._page_size_key: _PAGE_SIZE, **query, "page": page})
            items, headers = self._exchange("GET", f"{path}?{position}", None)
            if not items:
                return
            yield from items
            seen += len(items)
            # Some Gitea listings have a total but no links.
            if 'rel="next"' not in headers.get("Link", "") and seen >= _number(headers, "X-Total-Count"):
                return

    def _exchange(
        self, method: str, path: str, body: Mapping[str, object] | None, retries: int = _RETRIES
    ) -> tuple[Any, Message]:
        status, headers, content = self._send(method, path, body)
        if status == 410 and self.version_header:
            self.version_header = {}
            return self._exchange(method, path, body, retries)
        action = f"{method} {self.url}{path.partition('?')[0]}"
        if status < 300:
            try:
                return json.loads(content or "null"), headers
            except ValueError:
                message = f"{action} did not return JSON\ncheck the URL and any login proxy in front of it"
                raise ForgeError(ForgeProblem.INVALID, message) from None
        reason = self._printable(headers.get("Location") or _error_reason(content))
        delay = _rate_limit_delay(status, headers, reason)
        if delay is not None and delay <= _MAX_RETRY_DELAY_SECONDS and retries and self._deadline is None:
            time.sleep(delay)
            return self._exchange(method, path, body, retries - 1)
        problem, summary, fix = self._diagnose(status, delay)
        detail = f"{action}: HTTP {status} {reason}".rstrip()
        raise ForgeError(problem, f"{summary} ({detail})\n{fix}".rstrip(), reason, delay or 0, status=status)

    def _send(self, method: str, path: str, body: Mapping[str, object] | None) -> _Response:
        headers = {"Accept": "application/json", "Content-Type": "application/json", "User-Agent": "gitmesh"}
        headers |= self.version_header
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)  # noqa: S310 - always HTTP
        if self._deadline is None:
            return self._open(request, _TIMEOUT_SECONDS)
        return self._open_in_thread(request, self._deadline)

    def _open_in_thread(self, request: urllib.request.Request, deadline: float) -> _Response:
        """Wait until `deadline`. A socket's timeout limits neither name lookups nor a trickling response."""
        response: Future[_Response] = Future()

        def send(timeout: float) -> None:
            try:
                response.set_result(self._open(request, timeout))
            except Exception as error:  # `result` raises it in the requesting thread
                response.set_exception(error)

        if (timeout := deadline - time.monotonic()) > 0:
            threading.Thread(target=send, args=(timeout,), daemon=True).start()  # must not delay the exit
        while not response.done():
            if (started := time.monotonic()) >= deadline:
                raise ForgeError(ForgeProblem.UNAVAILABLE, f"{self.url} did not answer all requests in time")
            wait([response], min(_WAIT_STEP_SECONDS, deadline - started))
            self._waited += time.monotonic() - started
            if self._waited >= _WAIT_STEP_SECONDS:
                self._waited = 0
                self.while_waiting()
        return response.result()

    def _open(self, request: urllib.request.Request, timeout: float) -> _Response:
        try:
            try:
                response = self._opener.open(request, timeout=timeout)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                return response.status, response.headers, response.read(_MAX_RESPONSE_BYTES)
        except (OSError, HTTPException, UnicodeError) as error:
            cause = self._printable(str(getattr(error, "reason", error)))
            fix = (
                "check the URL and the network; for a private certificate authority, set git's http.sslCAInfo"
            )
            raise ForgeError(ForgeProblem.UNAVAILABLE, f"cannot reach {self.url}: {cause}\n{fix}") from None

    @cached_property
    def _opener(self) -> urllib.request.OpenerDirector:
        """Return an opener with the proxy and certificate authority that git uses for this server."""
        listed = query_git(Path("/"), "config", "--null", "--get-urlmatch", "http", self.url).stdout
        settings = dict(each.partition("\n")[::2] for each in os.fsdecode(listed).split("\0"))
        handlers: list[urllib.request.BaseHandler] = [_RejectRedirects()]
        if (proxy := settings.get("http.proxy")) is not None:
            handlers.append(urllib.request.ProxyHandler({"http": proxy, "https": proxy} if proxy else {}))
        if authority := os.environ.get("GIT_SSL_CAINFO") or settings.get("http.sslcainfo"):
            context = ssl.create_default_context(cafile=Path(authority).expanduser())
            handlers.append(urllib.request.HTTPSHandler(context=context))
        return urllib.request.build_opener(*handlers)

    def _diagnose(self, status: int, delay: int | None) -> tuple[ForgeProblem, str, str]:
        """Return the problem, its summary and its fix."""
        if delay is not None:
            fix = f"run the command again in {delay // 60 + 1} min"
            return ForgeProblem.RATE_LIMITED, "the forge's rate limit is exhausted", fix
        if status < 400:
            return (
                ForgeProblem.INVALID,
                "the forge redirected the request",
                "use the repository's current URL",
            )
        if status >= 500:
            return ForgeProblem.UNAVAILABLE, "the forge failed", "run the command again later"
        hint = self._token_hint
        return {
            401: (ForgeProblem.BAD_TOKEN, "the token is invalid or has expired", hint),
            403: (ForgeProblem.FORBIDDEN, "the token lacks a scope or its user lacks a permission", hint),
            404: (
                ForgeProblem.NOT_FOUND,
                "the object does not exist or is hidden from the token",
                "check the URL, and that the token and its user have access",
            ),
        }.get(status, (ForgeProblem.INVALID, "the forge rejected the request", ""))

    def _printable(self, text: str) -> str:
        """Make a server's text safe to print. Some servers quote the token that they reject."""
        text = text.replace(self._token, "[token]") if self._token else text
        return "".join(each if each.isprintable() else " " for each in text[:400])


def _error_reason(content: bytes) -> str:
    try:
        body = dict(json.loads(content))
    except (ValueError, TypeError):
        return ""
    return "; ".join(
        str(body[key]) for key in ("message", "errors", "error", "error_description") if body.get(key)
    )


def _rate_limit_delay(status: int, headers: Message, reason: str) -> int | None:
    """Return the seconds to wait, or None if the response is not about a rate limit."""
    if status != 429 and not (status == 403 and "rate limit" in reason.lower()):
        return None
    if headers.get("Retry-After", "").isdecimal():
        return _number(headers, "Retry-After")
    if headers.get("X-RateLimit-Remaining") == "0":
        return max(1, _number(headers, "X-RateLimit-Reset") - int(time.time()))
    return 60


def _number(headers: Message, name: str) -> int:
    value = headers.get(name, "")
    return int(value) if value.isdecimal() else 0
