"""A program for booted machines that applies or rolls back the newest declaration from stdin."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.apply import start_rounds
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.fill.holes import SecretValue, Values, fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.pull.reporting.conditions import apply_conditions
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.podman import runtime as podman
from gitmesh.host.runtimes.podman.release_runner import SystemdReleaseRunner
from gitmesh.trust.secret import Secret


def main() -> None:
    """Apply with the runtime named by the first argument."""
    start_rounds.JOB_WAIT_SECONDS = podman.IMAGE_WAIT_SECONDS = 2
    podman.CANDIDATE_WAIT_SECONDS = podman.DRAIN_WAIT_SECONDS = 1
    given = json.load(sys.stdin)
    declared = {name: codec.decode(Declaration, each) for name, each in given["declared"].items()}
    bundle, newest = list(declared.items())[-1]
    secrets = given.get("secrets", {}).items()
    values = Values({id_: SecretValue("a", version, Secret(text)) for id_, (version, text) in secrets})

    def earlier(name: str, id_: str) -> FilledAssignment | None:
        return fill(declared[name], values).assignments.get(id_)

    with RootDir(Path("/")) as root:
        runtime = create_runtime(root, newest, values, sys.argv[1])
        releases = ReleaseJobs(root, runtime, SystemdReleaseRunner(root, newest), lambda _: "", given["now"])
        done = converge(
            root, runtime, fill(newest, values), earlier, now=given["now"], bundle=bundle, releases=releases
        )
        seen = codec.encode(runtime.snapshot())
    json.dump(
        {
            "failing": [
                [each.assignment, each.why, each.rolled_back, each.no_rollback_reason]
                for each in done.failing
            ],
            "starting": list(done.starting),
            "paused": dict(done.paused),
            "remarks": list(done.remarks),
            "drifted": [one for each in done.outcomes for one in each.drifted],
            "conditions": {
                each.condition.reason: each.condition.message for each in apply_conditions(newest, done)
            },
            "output": [line for each in done.releases.values() for line in each.lines],
            "restarts": {each.assignment: codec.encode(each) for each in done.restarts},
            "works": list(done.works),
            "jobs": {id_: dict(each) for id_, each in done.failed_jobs.items()},
            "seen": seen,
            "failed": {each.assignment: dict(each.failed) for each in done.outcomes if each.failed},
        },
        sys.stdout,
    )


if __name__ == "__main__":
    main()
