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
from gitmesh.report.notices import NOTICE_TIMING, OpenProblems, webhook_payload

_TIMEOUT_SECONDS = 15

NoticeHistories = Mapping[str, Mapping[str, NoticeHistory]]
"""The notices sent so far, by webhook name and problem."""


def notify(
    mesh: str, webhooks: Mapping[str, str], problems: OpenProblems, history_file: Path, now: int
) -> Iterator[str]:
    """Send the due notices to each webhook, record them in `history_file`, and yield delivery errors.

    `webhooks` maps names to URLs or to files that contain a URL. Errors omit the URL because it grants write
    access. Undelivered notices are retried on the next run. Raises `CommandError` and `OSError`.
    """
    before = _load_histories(history_file)
    after: dict[str, Mapping[str, NoticeHistory]] = {}
    for name, url_or_file in webhooks.items():
        known = before.get(name, {})
        carried_over = {
            key: each.text
            for key, each in known.items()
            if key.startswith(problems.unknown) and not each.gone
        }
        notices = due_notices({**carried_over, **problems.causes}, known, now, NOTICE_TIMING)
        failure = _post_webhook(url_or_file, webhook_payload(mesh, notices)) if notices else None
        after[name] = notices.kept if failure is None else known
        if failure is not None:
            yield f"could not notify {name}: {failure}"
    if after != before:
        blob = json.dumps({name: codec.encode(dict(each)) for name, each in after.items()}, sort_keys=True)
        fsops.write(history_file, blob.encode(), 0o600)


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """A handler that refuses redirects, which would turn the POST into a GET without its body."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


def _post_webhook(url_or_file: str, body: Mapping[str, Json]) -> str | None:
    """Post `body` to a URL, or to the URL stored in a file. Return an error message, or None on success."""
    try:
        url = (
            fsops.read_private(Path(url_or_file)).decode("utf-8").strip()
            if url_or_file.startswith("/")
            else url_or_file
        )
        if not url.startswith(("https://", "http://")):
            return f"{url_or_file} does not contain a URL"
        blob, headers = (
            json.dumps(body).encode(),
            {"Content-Type": "application/json", "User-Agent": "gitmesh"},
        )
        request = urllib.request.Request(url, blob, headers)  # noqa: S310 - the scheme is checked above
        with urllib.request.build_opener(_NoRedirect).open(request, timeout=_TIMEOUT_SECONDS):
            return None
    except urllib.error.HTTPError as error:
        return f"the server responded with HTTP {error.code}"
    except urllib.error.URLError as error:
        return f"the server is unreachable ({error.reason})"
    except fsops.ExposedFileError:
        return f"{url_or_file} is readable by other users; try: chmod 600 {url_or_file}"
    except OSError as error:
        return error.strerror or "the server did not respond"
    except (HTTPException, ValueError):
        return "the URL or the server's HTTP response is invalid"


def _load_histories(history_file: Path) -> NoticeHistories:
    try:
        document = json.loads(history_file.read_bytes())
        return {
            name: {key: codec.decode(NoticeHistory, each) for key, each in histories.items()}
            for name, histories in document.items()
        }
    except FileNotFoundError:
        return {}
    except (ValueError, AttributeError, codec.DecodeError):
        raise CommandError(
            f"the notification history in {history_file} is corrupt", f"rm {history_file}"
        ) from None
