"""The warnings that alerts receive: one for each cause, and none that a problem already covers."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.assess.health_warnings import warnings_in
from gitmesh.assess.notices import NOTICE_TIMING, chat_payload, problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import APPLIED, STOPPED, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.node_warning import NodeWarning, WarningKind
from gitmesh.core.model.notices import due_notices
from gitmesh.trust.documents import Capacity, SpaceUsage

NOW, EDGE = 1_800_000_000, "caddy@delphi"
DISK, MEMORY = NodeWarning(WarningKind.DISK, "/"), NodeWarning(WarningKind.MEMORY)
SERVICES = {EDGE: APPLIED, "old@delphi": STOPPED}


def certificate(service: str, kind: WarningKind = WarningKind.AUTOMATIC_CERTIFICATE) -> NodeWarning:
    return NodeWarning(kind, f"{service}.example.org", EDGE, f"{service}@delphi.web", NOW + 86400)


def status_with(*warnings: NodeWarning, **more: object) -> MeshStatus:
    node = replace(NodeStatus("delphi", seq=1, age=5, assignments=SERVICES, warnings=warnings), **more)
    return MeshStatus(mesh="hellas", seq=1, commit="", nodes=[node], now=NOW, previews=["pr-1@delphi"])


def test_keys_name_the_node_and_outlast_changing_figures() -> None:
    found = [
        warnings_in(status_with(DISK, MEMORY, capacity=Capacity("/", usage, usage, 0, 1)))
        for usage in (SpaceUsage(91, 100), SpaceUsage(97, 100))
    ]
    assert found[0].keys() == found[1].keys() and found[0] != found[1]
    assert [key.partition(" ")[0] for key in found[0]] == ["delphi", "delphi"]


def test_automatic_certificates_share_a_warning_and_supplied_ones_name_their_route() -> None:
    supplied = certificate("shop", WarningKind.SUPPLIED_CERTIFICATE)
    own, automatic = warnings_in(status_with(certificate("a"), certificate("b"), supplied)).values()
    assert "gitmesh set shop@delphi web.certificate --secret" in own
    assert all(each in automatic for each in ("a.example.org", "b.example.org", f"gitmesh logs {EDGE}"))


def test_commands_survive_the_escaping_for_chat() -> None:
    warnings = (DISK, MEMORY, certificate("a"), certificate("shop", WarningKind.SUPPLIED_CERTIFICATE))
    texts = warnings_in(status_with(*warnings))
    message = chat_payload("hellas", due_notices(texts, {}, NOW, NOTICE_TIMING))["message"]
    assert message.splitlines()[1:] == list(texts.values())


def test_previews_stopped_services_and_silent_nodes_cause_no_warning() -> None:
    assert not warnings_in(status_with(certificate("pr-1"), certificate("old")))
    assert not warnings_in(status_with(DISK, age=SILENT_AFTER_SECONDS + 1))


@pytest.mark.parametrize(
    ("warning", "later", "failure"),
    [
        (DISK, DISK, Condition("delphi", Reason.DISK_FULL, "is full", Severity.FAILED)),
        (
            certificate("a"),
            replace(certificate("a"), expires=NOW - 1),
            Condition(EDGE, Reason.AWAITS_CERTIFICATE, "waits", Severity.OVERDUE),
        ),
    ],
)
def test_failure_replaces_its_warning_without_resolving_it(warning, later, failure) -> None:
    (key,) = warnings_in(status_with(warning))
    failed = status_with(later, conditions=[failure])
    problems = problems_in(Overview.of(failed))
    assert problems.causes and not warnings_in(failed) and key.startswith(problems.unknown)
