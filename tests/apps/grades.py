"""Record test results in the grades file that gitmesh ships."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.real import PROJECT

GRADES = PROJECT / "gitmesh/catalogue/grades.json"
_DEPENDENT = {"resolves": ("runs", "restores", "single-sign-on"), "runs": ("restores", "single-sign-on")}


@contextmanager
def grading(module: str, grade: str, file: Path = GRADES) -> Iterator[dict[str, str]]:
    """Award the grade if the block passes, with the source and version that it adds to the yielded mapping.

    A failure removes the grade and those that depend on it. A skip or an interruption changes nothing.
    The file is written only with GITMESH_BLESS=1.
    """
    software: dict[str, str] = {}
    try:
        yield software
    except (Exception, pytest.fail.Exception):
        _update(file, module, dict.fromkeys((grade, *_DEPENDENT.get(grade, ()))))
        raise
    _update(file, module, {grade: software or True})


def _update(file: Path, module: str, changes: dict[str, object]) -> None:
    if os.environ.get("GITMESH_BLESS") != "1":
        return
    with file.open("a+") as opened:
        fcntl.flock(opened, fcntl.LOCK_EX)
        opened.seek(0)
        grades = json.loads(opened.read() or "{}")
        grades[module] = {name: each for name, each in (grades.get(module, {}) | changes).items() if each}
        opened.truncate(0)
        opened.write(json.dumps(grades, indent=2, sort_keys=True) + "\n")
