"""One line for each entry of the request log."""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.host.adapters.edge.requests import LoggedRequest

_MAX_METHOD, _MAX_HOST, _MAX_PATH = 16, 100, 200


def request_line(request: LoggedRequest) -> str:
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(request.time))
    duration = f"{request.seconds * 1000:.0f}ms" if request.seconds < 1 else f"{request.seconds:.1f}s"
    method = _shown(request.method, _MAX_METHOD)
    address = _shown(request.host, _MAX_HOST) + _shown(request.path, _MAX_PATH)
    return f"{when}  {request.status}  {duration:>6}  {method:<4}  {address}{'  (probe)' * request.is_probe}"


def request_json(request: LoggedRequest, route: str | None) -> str:
    """Return the document that schemas/requests.json describes, in ASCII."""
    document = {
        "v": 1,
        "time": datetime.fromtimestamp(request.time, UTC).isoformat(timespec="milliseconds"),
        "status": request.status,
        "seconds": request.seconds,
        "method": request.method,
        "host": request.host,
        "path": request.path,
        "route": route,
        "probe": request.is_probe,
    }
    return json.dumps(document)


def _shown(text: str, limit: int) -> str:
    escaped = safe(text[: limit + 1])
    return escaped if len(escaped) <= limit else f"{escaped[:limit]}…"
