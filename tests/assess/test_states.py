"""Every view shows the same states, within the terminal's width."""

from __future__ import annotations

import click
import pytest
from msgspec.structs import replace

from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.services import services_of
from gitmesh.assess.status import STOPPED, WAITING
from gitmesh.core.model.backup import BackupReport, BackupStatus
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.report.screen import PIPE, Screen
from gitmesh.report.status.mesh import as_json, render
from gitmesh.report.status.nodes import node_table
from gitmesh.report.status.services import service_table
from gitmesh.text.safe import display_width
from tests.assess.test_causes import APPS, DATABASE, EDGE, NOW, build_overview, failed, unreachable_conditions

HEADINGS = ("NAME", "STATE", "URL", "ABOUT")
ROWS = [
    ("wiki", "failed", "https://documentation.example.org", "a few words, 日本語 " * 8),
    ("db", "healthy", "", ""),
]


def broken_database(message: str = "has exited") -> Overview:
    return build_overview(
        sparta=[failed(DATABASE, Reason.CONTAINER_ENDED, message)],
        athens=unreachable_conditions(Reason.PORT_UNREACHABLE),
    )


def with_node(overview: Overview, name: str, **changes: object) -> Overview:
    nodes = [replace(each, **changes) if each.node == name else each for each in overview.status.nodes]
    return Overview.of(replace(overview.status, nodes=nodes))


def test_views_agree_and_json_keeps_the_reported_state() -> None:
    overview = broken_database()
    assert [APPS[0], "down"] in map(str.split, render(overview.about(["gitea"])).splitlines())
    listed = [row.split()[:3] for row in service_table(services_of(overview), NOW, PIPE)]
    assert ["gitea", "athens", "down"] in listed
    assert [row.split()[1] for row in node_table(overview, PIPE)][1:] == ["degraded", "healthy", "degraded"]
    assert as_json(overview)["running"] == ["delphi"]
    assert as_json(overview)["nodes"][0]["assignments"][APPS[0]]["state"] == "applied"


def test_overdue_service_keeps_its_released_json_state() -> None:
    wait = Condition(EDGE, Reason.AWAITS_CERTIFICATE, "waits", since=NOW - 86_400)
    overview = with_node(build_overview(delphi=[wait]), "delphi", assignments={EDGE: WAITING})
    caddy = services_of(overview)[0]
    assert caddy.state == overview.causes[0].condition.severity == "overdue"
    assert (caddy.as_json()["state"], caddy.as_json()["overdue"]) == ("waiting", True)


def test_stopped_service_is_listed_and_leaves_its_node_healthy() -> None:
    overview = with_node(build_overview(), "athens", assignments={APPS[0]: STOPPED})
    assert overview.states["athens"] == "healthy"
    assert f"stopped: {APPS[0]}" in render(overview)


def test_stopped_service_is_not_down_when_its_provider_is_lost() -> None:
    overview = build_overview(athens=unreachable_conditions(Reason.NODE_UNREACHABLE, APPS[1:]))
    assignments = {**overview.status.nodes[0].assignments, APPS[0]: STOPPED}
    assert with_node(overview, "athens", assignments=assignments).down == list(APPS[1:])


def test_disabled_backups_are_noted_without_an_alert() -> None:
    overview = Overview.of(replace(build_overview().status, lacks_backup_settings=True))
    assert "gitmesh backup enable" in render(overview)
    assert not overview.wrong and not problems_in(overview).causes
    outdated_clone = with_node(overview, "athens", backups=BackupReport({APPS[0]: BackupStatus(due=NOW)}))
    assert "gitmesh backup enable" not in render(outdated_clone)


@pytest.mark.parametrize("width", [40, 60, 80, 120])
def test_table_fits_without_losing_a_word(width: int) -> None:
    lines = list(Screen(width).table(HEADINGS, ROWS))
    assert max(map(display_width, lines)) <= width
    assert all(cell.strip() in " ".join(" ".join(lines).split()) for cell in ROWS[0])
    coloured = list(Screen(width, colour=True).table(HEADINGS, ROWS))
    assert coloured != lines == list(map(click.unstyle, coloured))


def test_status_wraps_sentences_but_not_commands() -> None:
    command = "gitmesh assign postgres sparta --fresh data --fresh superuser --sync"
    overview = broken_database(f"has lost a directory that it needs; to start without it: {command}")
    lines = render(overview, screen=Screen(60), verbose=True).splitlines()
    assert [line.strip() for line in lines if len(line) > 60] == [command]


def test_untrusted_text_is_escaped() -> None:
    assert "\x1b" not in render(broken_database("\x1b[2J"), verbose=True)
    assert "\x1b" not in "".join(PIPE.table(HEADINGS, [["\x1b[2J"] * 4]))


def test_node_does_not_take_the_state_of_an_absent_peer() -> None:
    tunnel = Condition("delphi", Reason.TUNNEL_SILENT, "", on="athens")
    states = build_overview(delphi=[tunnel], athens=[Condition("athens", Reason.AWAITS_PULL, "")]).states
    assert (states["athens"], states["delphi"]) == ("waiting", "healthy")
    mutual = build_overview(delphi=[tunnel], athens=[replace(tunnel, subject="athens", on="delphi")]).states
    assert mutual["athens"] == mutual["delphi"] == "waiting"


def test_detail_does_not_repeat_the_state() -> None:
    why = "paused on its node"
    overview = with_node(build_overview(), "delphi", assignments={EDGE: "paused"}, why={EDGE: [why]})
    assert f"  {EDGE}  {why}" in render(overview, verbose=True).splitlines()
