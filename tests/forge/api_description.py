"""Validate requests against extracts of the vendors' API descriptions (see descriptions/README.md)."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from jsonschema import Draft4Validator

from tests.real import shared

Request = tuple[str, str, Any]
"""The method, the path below the API's root with its query, and the body."""

_MISSING_FROM_GITLAB_DESCRIPTION = r"/user(/keys)?|/projects/[^/]+/merge_requests/\d+/notes(/\d+)?"
_MISSING_FROM_GITLAB_EXTRACT = r"/projects/[^/]+/(merge_requests/\d+/commits|pipelines)"
"""GitLab describes these, but the stored extract is older than their use."""


def violations(kind: str, requests: Iterable[Request]) -> Iterator[str]:
    """Yield each unknown operation, unknown parameter and invalid value."""
    file = Path(__file__).with_name("descriptions") / f"{kind}.json"
    operations = json.loads((file if file.exists() else shared(f"api-descriptions/{file.name}")).read_text())
    for method, target, body in requests:
        path, _, query = target.partition("?")
        path = re.sub(r"/contents/.+", "/contents/PATH", path)  # this parameter may contain slashes
        if kind == "gitlab" and re.fullmatch(
            f"{_MISSING_FROM_GITLAB_DESCRIPTION}|{_MISSING_FROM_GITLAB_EXTRACT}", path
        ):
            continue
        name = next(
            (each for each in operations if re.fullmatch(each.replace("*", "[^/]+"), f"{method} {path}")),
            None,
        )
        if name is None:
            yield f"{method} {path}: unknown operation"
            continue
        parameters = operations[name]["query"]
        for key, value in parse_qsl(query):
            if key not in parameters or value not in (parameters[key] or [value]):
                yield f"{name}: invalid parameter {key}={value}"
        for error in Draft4Validator(operations[name]["body"]).iter_errors(body or {}):
            yield f"{name}: {error.message}"
