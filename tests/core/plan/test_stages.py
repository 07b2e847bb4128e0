"""Which changes are staged, and in which order their nodes receive them (G16)."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.core.model import codec, size_limits
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, JobSpec
from gitmesh.core.model.mesh import Node, RolloutPolicy
from gitmesh.core.model.record import EMPTY, AssignmentRecord
from gitmesh.core.model.refusal import At
from gitmesh.core.model.rollout import ModuleRollout, Stage
from gitmesh.core.plan.service_changes import Snapshot
from gitmesh.core.plan.stages import Deployed, plan_stages, with_warnings
from gitmesh.trust import canonical
from gitmesh.trust.rollout_state import decode_rollouts, encode_rollouts
from tests.formats import CURRENT_FORMAT

pytestmark = pytest.mark.rule("G16")

LABELS = {"a": ("early", "canary"), "b": ("early",), "c": ("early",), "x": (), "y": (), "z": ()}
ALL = ["a", "bc", "xyz"]


def version(
    values, *, rolling=False, module="web", provider="db@a", port=80, formats=CURRENT_FORMAT, **by_node
):
    """Return a deployment with one variable per character of `values`. "" is unassigned, None unenrolled."""

    def assignments(node):
        text = by_node.get(node, values)
        container = ContainerSpec("image", env={f"V{at}": each for at, each in enumerate(text or "")})
        spec = AssignmentSpec(node, containers={"main": container})
        return None if text is None else {f"{module}@{node}": spec} if text else {}

    entries = {
        f"{module}@{node}": AssignmentRecord(node, {"http": port}, {"db": provider}) for node in LABELS
    }
    return Snapshot(
        assignments,
        lambda: replace(EMPTY, assignments=entries, formats=formats, holders={"mesh-vault": "vault@a"}),
        ["web"] * rolling,
    )


def plan(*versions, ongoing=None, paused=""):
    nodes = {
        name: Node(name, At(name), "", labels=labels, state="paused" if name in paused else "active")
        for name, labels in LABELS.items()
    }
    mesh = SimpleNamespace(nodes=nodes, rollout=RolloutPolicy(("canary", "early"), "10m"))
    *history, current, new = (version(each) if isinstance(each, str) else each for each in versions)
    deployed = Deployed(current, {"web": ongoing} if ongoing else {}, lambda: history)
    return with_warnings(plan_stages(mesh, deployed, new, LABELS, 9), deployed, new)


def stages(planned):
    return ["".join(stage.nodes) for each in planned.rollouts.values() for stage in each.stages]


CASES = {
    "edit": (["1", "2"], ALL),
    "new-module": (["", "1"], ALL),
    "removal": (["1", ""], []),
    "one-node": (["1", version("1", y="2")], []),
    "no-canary": (["1", version("2", a="1")], ["b", "c", "xyz"]),
    "value-that-earlier-stages-lack": (["1", version("2", y="3", z="3")], ["a", "bc", "y", "xz"]),
    "values-per-node": (["1", version("2", x="3", y="4", z="5")], ALL),
    "new-nodes": ([version("1", x=None, y=None), "1"], []),
    "renamed-module": (["1", version("1", module="site")], []),
    "moved-provider": (["1", version("2", provider="db@b")], []),
    "routed-port": (["1", version("2", port=81)], []),
    "unshared-port": ([version("1", provider="vault@a"), version("2", provider="vault@a", port=81)], ALL),
    "edit-of-old-format": ([version("1", formats=None), "2"], ALL),
    "revert": (["1", "2", "1"], []),
    "revert-of-held-change": (["1", version("2", rolling=True), "1"], []),
    "revert-of-two": (["11", "21", "22", "11"], []),
    "revert-of-older-commit": (["11", "21", "22", "12"], []),
    "revert-of-removal": (["", "1", "", "1"], []),
    "revert-on-newer-node": ([version("1", a=None, y=None), "2", "1"], []),
    "partial-revert": (["11", "22", "12"], ALL),
    "revert-with-edit": (["11", "21", "13"], ALL),
    "reapplied": (["1", "2", "1", "2"], ALL),
    "reapplied-after-stop": (["1", version("2", rolling=True), "1", "2"], ALL),
    "back-to-stopped-change": (["1", version("2", rolling=True), version("3", rolling=True), "2"], ALL),
}


@pytest.mark.parametrize("case", CASES)
def test_stages(case):
    versions, expected = CASES[case]
    assert stages(plan(*versions)) == expected


def test_paused_node_is_not_sampled():
    assert stages(plan("1", version("2", a="1"), paused="b")) == ["c", "b", "xyz"]


@pytest.mark.parametrize(("formats", "expected"), [(None, []), (CURRENT_FORMAT, ALL)])
def test_time_zone_that_the_format_adds_to_a_schedule_is_not_staged(formats, expected):
    def scheduled(at, **options):
        bare, job = version("1", **options), JobSpec(at, "in", "main", ContainerSpec("image"))
        return replace(
            bare,
            assignments=lambda node: {f"web@{node}": replace(bare.spec(f"web@{node}"), jobs={"trim": job})},
        )

    assert stages(plan(scheduled("daily", formats=formats), scheduled("daily UTC"))) == expected


def test_only_a_new_version_restarts_a_rollout():
    ongoing = replace(plan("1", "2").rollouts["web"], current=1, since=4)
    for new, expected in (("2", (1, 4)), (version("2", b=None), (1, 4)), ("3", (0, 9))):
        found = plan("1", version("2", rolling=True), new, ongoing=ongoing).rollouts["web"]
        assert (found.current, found.since) == expected


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        ("12", {"revert-delayed": "bcxyz"}),
        (version("22", provider="db@b", a="23", b="23"), {"released-early": "bc"}),
        (version("22", a=""), {"released-early": "b"}),
        *((new, {}) for new in ("11", "21", "22", "23", version("22", x=None))),
    ],
)
def test_warnings_while_a_change_is_held(new, expected):
    found = plan("11", "21", version("22", rolling=True), new, ongoing=plan("21", "22").rollouts["web"])
    assert found.warnings == {f"web@{node}": code for code, nodes in expected.items() for node in nodes}


@pytest.mark.parametrize(("on_new_node", "expected"), [("2", {"web@x": "released-early"}), ("1", {})])
def test_warning_if_a_new_node_starts_the_held_change(on_new_node, expected):
    old, held = version("1", x=None), version("2", x=None, rolling=True)
    found = plan(old, held, version("2", x=on_new_node), ongoing=plan(old, held).rollouts["web"])
    assert found.warnings == expected


def test_revert_spares_the_held_nodes():
    begun = plan("1", "2")
    found = plan("1", version("2", rolling=True), "1", ongoing=begun.rollouts["web"])
    assert list(found.spared) == begun.held


@pytest.mark.parametrize(
    ("running", "consumer", "previous", "is_held"),
    [
        ("", "app@y", {"db": "db@a"}, False),
        ("", "app@a", {}, False),
        ("", "app@y", {}, True),
        ("1", "app@a", {"db": "db@a"}, True),
    ],
)
def test_new_provider_is_not_held_behind_its_consumer(running, consumer, previous, is_held):
    def using(values, providers):
        record = replace(
            version(values).record(), assignments={consumer: AssignmentRecord("app", {}, providers)}
        )
        return replace(version(values), record=lambda: record)

    assert ("web@y" in plan(using(running, previous), using("2", {"db": "web@y"})).held) == is_held


def test_ten_thousand_assignments_round_trip_within_the_size_limit():
    rollouts = {}
    for module in range(30):
        nodes = tuple(f"node-{number:04}" for number in range(module % 3, 1000, 3))
        parts = (Stage("canary", nodes[:5]), Stage("", nodes[5:6], is_sample=True), Stage("", nodes[6:]))
        rollouts[f"module-{module}"] = ModuleRollout(parts, module % 2, 7)
    encoded = encode_rollouts(rollouts, 600)
    assert decode_rollouts(encoded, ()) == rollouts
    assert len(canonical.encode(codec.encode(encoded))) * 4 // 3 < size_limits.HEAD
