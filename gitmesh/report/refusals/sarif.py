"""Renders refusals as SARIF 2.1.0 (OASIS), for code scanning and editors."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from urllib.parse import quote

from gitmesh import __version__, explain
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals.json import dump
from gitmesh.report.refusals.locations import LocatedRefusal, SourceLocation, locate_refusals, plain_text

SCHEMA = "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json"


def render(refusals: Iterable[Refusal], files: Mapping[str, bytes]) -> str:
    """Return a SARIF log as one line of ASCII. Its single run has no results if the commit resolves."""
    return dump(build_log(refusals, files)) + "\n"


def build_log(refusals: Iterable[Refusal], files: Mapping[str, bytes]) -> dict[str, Json]:
    """Return the SARIF log as a JSON value. `files` is the checked content, which is never quoted."""
    found = locate_refusals(refusals, files)
    codes = sorted({each.refusal.code.value for each in found})
    driver = {
        "name": "gitmesh",
        "semanticVersion": __version__,
        "rules": [_rule_json(code) for code in codes],
    }
    run = {
        "tool": {"driver": driver},
        # Refusals count columns in characters, but SARIF defaults to UTF-16 units.
        "columnKind": "unicodeCodePoints",
        "results": _results_json(found, codes),
    }
    return {"$schema": SCHEMA, "version": "2.1.0", "runs": [run]}


def _rule_json(code: str) -> dict[str, Json]:
    page = explain.page(code)
    return {
        "id": code,
        "shortDescription": {"text": explain.summary(code)},
        "help": {"text": page, "markdown": page},
        "defaultConfiguration": {"level": "error"},
        "properties": {"tags": [explain.rule(code)]},
    }


def _results_json(found: Iterable[LocatedRefusal], codes: list[str]) -> list[Json]:
    """Return one result per refusal, numbering refusals that share a fingerprint."""
    seen: dict[str, int] = {}
    results = []
    for each in found:
        fingerprint = _fingerprint(each)
        seen[fingerprint] = seen.get(fingerprint, 0) + 1
        results.append(_result_json(each, codes, f"{fingerprint}:{seen[fingerprint]}"))
    return results


def _result_json(found: LocatedRefusal, codes: list[str], fingerprint: str) -> dict[str, Json]:
    refusal = found.refusal
    code = refusal.code.value
    result: dict[str, Json] = {
        "ruleId": code,
        "ruleIndex": codes.index(code),
        "level": "error",
        "message": {"text": _escape_message(plain_text(refusal))},
        "partialFingerprints": {"gitmesh/v1": fingerprint},
    }
    if found.place is not None:
        result["locations"] = [_location_json(found.place)]
    if found.related:
        result["relatedLocations"] = [
            {"id": number, **_location_json(each)} for number, each in enumerate(found.related, 1)
        ]
    return result


def _fingerprint(found: LocatedRefusal) -> str:
    """Return a hash of the refusal's code, subject, file and YAML path, which is stable if lines move."""
    refusal = found.refusal
    parts = [refusal.code.value, refusal.subject, refusal.at.file, *map(str, refusal.at.keys)]
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:32]


def _location_json(place: SourceLocation) -> dict[str, Json]:
    physical: dict[str, Json] = {"artifactLocation": {"uri": quote(place.file)}}
    if place.span is not None:
        physical["region"] = {
            "startLine": place.span.line,
            "startColumn": place.span.column,
            "endLine": place.span.end_line,
            "endColumn": place.span.end_column,
        }
    location: dict[str, Json] = {"physicalLocation": physical}
    return location | ({"message": {"text": _escape_message(place.label)}} if place.label else {})


def _escape_message(text: str) -> str:
    """Escape text that SARIF would read as a placeholder or link (sections 3.11.5 and 3.11.6)."""
    return text.replace("{", "{{").replace("}", "}}").replace("](", "\\](")
