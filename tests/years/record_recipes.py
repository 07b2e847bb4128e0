"""Record what a released program does with recipes, and compare a replay with that recording.

Run `python -m tests.years.record_recipes [RELEASE]`. It prints each recipe's output.
"""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.years.released import HERE
from tests.years.released_programs import PREVIOUS, ReleasedProgram
from tests.years.replay import Replay, Result, documented_recipes, replaying

RECORDINGS = HERE / "recordings"


def read_recording(release: str) -> dict[str, list[Result]]:
    """Return the results of each recipe. The file has one line for each command."""
    recording: dict[str, list[Result]] = {}
    for line in (RECORDINGS / f"{release}.jsonl").read_text().splitlines():
        result = json.loads(line)
        recording.setdefault(result.pop("recipe"), []).append(result)
    return recording


def needing_servers(results: list[Result]) -> list[Result]:
    return [each for each in results if "needs" in each]


def find_breaks(recorded: list[Result], replayed: list[Result]) -> list[str]:
    """Describe each recorded command that is missing, exits or pushes differently, or has lost a key."""
    breaks, remaining = [], list(replayed)
    for old in recorded:
        line = shlex.join(["gitmesh", *old["arguments"]])
        new = next((each for each in remaining if each["arguments"] == old["arguments"]), None)
        if new is None:
            breaks.append(f"{line}: did not run")
            continue
        remaining.remove(new)
        if new.get("exit") != old.get("exit"):
            breaks.append(f"{line}: exit code {old.get('exit')} became {new.get('exit', new)}")
        elif old.get("pushes") and not new["pushes"]:
            breaks.append(f"{line}: pushed nothing")
        elif lost := [key for key in old.get("keys", ()) if not _has_key(new["keys"], key)]:
            breaks.append(f"{line}: lost {', '.join(lost)}")
    return breaks


def _has_key(keys: list[str], wanted: str) -> bool:
    """A value that was empty may have gained keys."""
    return any(f"{each}.".startswith(f"{wanted}.") for each in keys)


def _record(replay: Replay, script: str) -> list[Result]:
    """Repeat the recipe without the commands that need a server, which may have left partial changes."""
    skipped: list[Result] = []
    while True:
        results = replay.run(script, skipped)
        new = [each for each in needing_servers(results) if each not in skipped and each["needs"] != "server"]
        if not new or results == needing_servers(results):
            return results
        skipped += new


def record(release: str) -> None:
    lines = []
    with TemporaryDirectory() as code, TemporaryDirectory() as folder:
        program = ReleasedProgram.extract(release, Path(code))
        with replaying(release, program.folder, Path(folder)) as replay:
            for name, script in documented_recipes(release).items():
                results = _record(replay, script)
                print(f"### {name}\n{replay.transcript()}", flush=True)
                lines += [json.dumps({"recipe": name, **each}) + "\n" for each in results]
    RECORDINGS.mkdir(exist_ok=True)
    (RECORDINGS / f"{release}.jsonl").write_text("".join(lines))


if __name__ == "__main__":
    record(sys.argv[1] if sys.argv[1:] else PREVIOUS)
