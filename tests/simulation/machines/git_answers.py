"""Remember git's answers to queries that name only object IDs. The controller repeats them in every run."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable

_READERS = {"cat-file", "diff", "diff-tree", "log", "ls-tree", "merge-base", "rev-list"}
_OBJECT = re.compile(r"\^?[0-9a-f]{40}(\.\.[0-9a-f]{40}|[ :^~].*)?")
_NAMES_REFS = re.compile(r"--(all|branches|remotes|tags|glob|cached|staged|walk-reflogs|since|until)|%[dD]")


class GitAnswers:
    def __init__(self) -> None:
        self._answers: dict[tuple, subprocess.CompletedProcess] = {}

    def ask(self, words: list[str], options: dict, run: Callable[[], subprocess.CompletedProcess]):
        given = os.fsdecode(options.get("input") or "")
        if not (options.get("capture_output") and _names_only_objects(words, given)):
            return run()
        key = (*words, given, *(str(options.get(each)) for each in ("cwd", "text", "errors")))
        done = self._answers.get(key) or run()
        # A later fetch may bring an object that is missing now.
        if done.returncode == 0 and " missing\n" not in os.fsdecode(done.stdout):
            self._answers[key] = done
        return done


def _names_only_objects(words: list[str], given: str) -> bool:
    verb = next((each for each in words if each in _READERS), None)
    if verb is None:
        return False
    arguments = words[words.index(verb) + 1 :]
    arguments = arguments[: arguments.index("--")] if "--" in arguments else arguments
    names = [each for each in arguments if not each.startswith("-")] + given.splitlines()
    fewest = 2 if verb == "diff" else 1  # with less, git would use the working tree or HEAD
    return (
        len(names) >= fewest
        and all(map(_OBJECT.fullmatch, names))
        and not _NAMES_REFS.search(" ".join(arguments))
    )
