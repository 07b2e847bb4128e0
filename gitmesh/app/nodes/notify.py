"""Notify the mesh's webhooks when a problem starts, daily while it lasts, and when it is resolved."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from http.client import HTTPException
from pathlib import Path
from typing import Any

from gitmesh import fsops
from gitmesh.app.errors import CommandError
from gitmesh.core.model import codec
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.notices import NoticeHistory, due_notices
from gitmesh.report.notices import PACE, OpenProblems, message

_PATIENCE = 15

NoticeHistories = Mapping[str, Mapping[str, NoticeHistory]]
"""The notices sent so far, by webhook name and problem."""


def notify(
    mesh: str, webhooks: Mapping[str, str], seen: OpenProblems, memory: Path, now: int
) -> Iterator[str]:
    """Send the due notices to each webhook, record them in `history_file`, and yield delivery errors.

    `webhooks` maps names to URLs or to files that contain a URL. Errors omit the URL because it grants write
    access. Undelivered notices are retried on the next run. Raises `CommandError` and `OSError`.
    """
    before = _read(memory)
    after: dict[str, Mapping[str, NoticeHistory]] = {}
    for name, where in webhooks.items():
        known = before.get(name, {})
        stays = {
            key: each.text for key, each in known.items() if key.startswith(seen.unknown) and not each.gone
        }
        notices = due_notices({**stays, **seen.causes}, known, now, PACE)
        wrong = _send(where, message(mesh, notices)) if notices else None
        after[name] = notices.kept if wrong is None else known
        if wrong is not None:
            yield f"could not notify {name}: {wrong}"
    if after != before:
        blob = json.dumps({name: codec.encode(dict(each)) for name, each in after.items()}, sort_keys=True)
        fsops.write(memory, blob.encode(), 0o600)


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """A handler that refuses redirects, which would turn the POST into a GET without its body."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


def _send(where: str, body: Mapping[str, Json]) -> str | None:
    """Post `body` to a URL, or to the URL stored in a file. Return an error message, or None on success."""
    try:
        url = fsops.read_private(Path(where)).decode("utf-8").strip() if where.startswith("/") else where
        if not url.startswith(("https://", "http://")):
            return f"{where} does not contain a URL"
        blob, headers = (
            json.dumps(body).encode(),
            {"Content-Type": "application/json", "User-Agent": "gitmesh"},
        )
        request = urllib.request.Request(url, blob, headers)  # noqa: S310 - the scheme is checked above
        with urllib.request.build_opener(_NoRedirect).open(request, timeout=_PATIENCE):
            return None
    except urllib.error.HTTPError as wrong:
        return f"the server responded with HTTP {wrong.code}"
    except urllib.error.URLError as wrong:
        return f"the server is unreachable ({wrong.reason})"
    except fsops.ExposedFileError:
        return f"{where} is readable by other users; try: chmod 600 {where}"
    except OSError as wrong:
        return wrong.strerror or "the server did not respond"
    except (HTTPException, ValueError):
        return "the URL or the server's HTTP response is invalid"


def _read(memory: Path) -> NoticeHistories:
    try:
        document = json.loads(memory.read_bytes())
        return {
            name: {key: codec.decode(NoticeHistory, each) for key, each in histories.items()}
            for name, histories in document.items()
        }
    except FileNotFoundError:
        return {}
    except (ValueError, AttributeError, codec.DecodeError):
        raise CommandError(f"the notification history in {memory} is corrupt", f"rm {memory}") from None
