"""Visitors that keep the release guide's application under load, and the requests that they log."""

from __future__ import annotations

import json
import os
from collections import Counter
from typing import Any

from tests.lab.lab import Lab
from tests.lab.notes_project import BASE
from tests.lab.quick_start import LAPTOP, run_on_laptop
from tests.real import PROJECT

RATE = int(os.environ.get("GITMESH_LOAD", "4"))
"""The requests per second to each site."""
_VISITOR = PROJECT / "tests/lab/programs/visitor.py"


def start_visitors(booted: Lab, sites: dict[str, str]) -> None:
    options = f"--network host -v /root:/root -v {_VISITOR}:/visitor.py:ro -e SSL_CERT_FILE"
    for node, site in sites.items():
        visit = f"python /visitor.py {site} ~/{node}.jsonl {RATE}"
        run_on_laptop(booted, f"podman run -d --name {node} {options} {BASE} {visit}")
        run_on_laptop(booted, f"timeout 60 sh -c 'until grep -qs quick ~/{node}.jsonl; do sleep 1; done'")


def visits(booted: Lab, node: str) -> list[dict[str, Any]]:
    """Return the finished requests and WebSocket handshakes."""
    *lines, _incomplete = (booted[LAPTOP].home / f"{node}.jsonl").read_text().split("\n")
    return [json.loads(line) for line in lines]


def summary(seen: list[dict[str, Any]]) -> str:
    parts = []
    for kind in ("quick", "task", "slow", "websocket"):
        if seconds := [each["seconds"] for each in seen if each["kind"] == kind]:
            parts.append(f"{len(seconds)} {kind} (at most {max(seconds):.2f} s)")
    return ", ".join(parts)


def assert_served(seen: list[dict[str, Any]]) -> None:
    assert seen
    failures = Counter((each["kind"], each["error"]) for each in seen if "error" in each)
    assert not failures, failures
