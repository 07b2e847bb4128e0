"""A change reaches the lead before its replicas, whatever would exempt another service from the stages."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, JobSpec
from gitmesh.core.model.mesh import Node, RolloutPolicy
from gitmesh.core.model.record import EMPTY, AssignmentRecord
from gitmesh.core.model.refusal import At
from gitmesh.core.model.rollout import LEAD_STAGE, REPLICA_STAGE, ModuleRollout, Stage
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.core.plan.service_changes import Snapshot
from gitmesh.core.plan.stages import Bypass, Deployed, plan_stages, with_warnings
from tests.formats import CURRENT_FORMAT

pytestmark = pytest.mark.rule("G20")

NODES = "abcd"
ONGOING = ModuleRollout((Stage(LEAD_STAGE, ("a",)), Stage(REPLICA_STAGE, ("b", "c"))), since=4)


def version(image="1", copies="abc", *, db="db@a", job="migrate", absent="", stopped=False, source=None):
    """Return a deployment whose lead is on the first node of `copies`. `source` is that of a transfer."""
    lead, container = f"shop@{copies[0]}", ContainerSpec(image, env={"DB": db})
    spec = AssignmentSpec("shop", containers={"web": container}, stopped=stopped)
    jobs = {"migrate": JobSpec("release", "like", "web", replace(container, command=(job,)))}

    def assignments(node):
        own = replace(spec, jobs=jobs) if node == copies[0] else replace(spec, lead=lead)
        return None if node in absent else {f"shop@{node}": own} if node in copies else {}

    entry = AssignmentRecord("shop", {}, {"db": db}, replicas={node: {} for node in copies[1:]})
    record = replace(EMPTY, assignments={lead: entry}, formats=CURRENT_FORMAT)
    if source:
        part = Part("db", Endpoint(source, "a", "old"), Endpoint(Storage.DATABASE, "a", "shop"))
        transfer = Transfer(id="t1", as_="shop", assignment=lead, parts=(part,))
        record = replace(record, transfers={"t1": SimpleNamespace(spec=transfer)})
    return Snapshot(assignments, lambda: record)


def plan(*versions, ongoing=None, policy=None):
    nodes = {name: Node(name, At(name), "", labels=("canary",) * (name == "c")) for name in NODES}
    *history, current, new = versions
    deployed = Deployed(current, {"shop": ongoing} if ongoing else {}, lambda: history)
    planned = plan_stages(SimpleNamespace(nodes=nodes, rollout=policy), deployed, new, NODES, 9)
    return with_warnings(planned, deployed, new)


def stages(planned):
    return ["".join(stage.nodes) for each in planned.rollouts.values() for stage in each.stages]


STAGED = ["a", "bc"]
CASES = {
    "unchanged": ([version(), version()], []),
    "release": ([version(), version("2")], STAGED),
    "revert": ([version(), version("2"), version()], STAGED),
    "only-a-job": ([version(), version(job="other")], []),
    "first-deploy": ([version(absent=NODES), version()], STAGED),
    "first-replicas": ([version(copies="a"), version()], STAGED),
    "added-replica": ([version(copies="ab"), version()], STAGED),
    "removed-replica": ([version(), version(copies="ab")], []),
    "enrolled-node": ([version(absent="c"), version()], STAGED),
    "revoked-replica": ([version(), version("2", absent="c")], ["a", "b"]),
    "revoked-lead": ([version(), version("2", absent="a")], STAGED),
    "swapped-lead": ([version(), version(copies="bac")], ["b", "ac"]),
    "stop": ([version(), version("2", stopped=True)], []),
    "resume": ([version("2", stopped=True), version("2")], STAGED),
    "moved-provider": ([version(), version(db="db@d")], []),
    "moved-provider-and-release": ([version(), version("2", db="db@d")], STAGED),
    "moved-provider-and-new-replica": ([version(copies="ab"), version(db="db@d")], STAGED),
    "restore": ([version(), version(source=Storage.POINT)], STAGED),
    "restore-elsewhere": ([version(), version(db="db@d", source=Storage.POINT)], STAGED),
    "continuing-restore": ([version(source=Storage.POINT), version(source=Storage.POINT)], []),
    "database-move": ([version(), version(db="db@d", source=Storage.DATABASE)], []),
}
POLICIES = (None, RolloutPolicy(("canary",), "10m"), RolloutPolicy(("canary",), "10m", ("shop",)))


@pytest.mark.parametrize("case", CASES)
def test_stages_ignore_the_rollout_settings(case):
    versions, expected = CASES[case]
    for policy in POLICIES:
        planned = plan(*versions, policy=policy)
        assert (stages(planned), planned.warnings) == (expected, {})


def test_plan_names_replicas_that_follow_their_provider_at_once():
    assert plan(version(), version(db="db@d")).exempt == dict.fromkeys(("shop@b", "shop@c"), Bypass.RELOCATED)


@pytest.mark.parametrize(
    ("new", "expected", "since"),
    [
        (version("2"), STAGED, 4),
        (version("2", copies="ab"), ["a", "b"], 4),
        (version("2", copies="abcd"), ["a", "bcd"], 9),
        (version("2", job="other"), STAGED, 9),
        (version("2", db="db@d"), STAGED, 9),
        (version("2", copies="bac"), ["b", "ac"], 9),
    ],
)
def test_unfinished_release_stays_held_and_needs_a_proof_of_its_newest_form(new, expected, since):
    planned = plan(version(), version("2"), new, ongoing=ONGOING)
    assert (stages(planned), planned.rollouts["shop"].since) == (expected, since)


def test_rollout_ends_with_the_last_replica():
    for policy in POLICIES:
        assert not plan(version("2"), version("2", copies="a"), ongoing=ONGOING, policy=policy).rollouts
