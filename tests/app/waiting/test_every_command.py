"""Every waiting command against every state, with the command's own expectation and the real verdict."""

import ast
import re
import traceback
from functools import partial
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.add.alerts import await_test_message
from gitmesh.app.backup.enable import await_first_points
from gitmesh.app.forge_setup.node_progress import NodeProgress
from gitmesh.app.forge_setup.switch_stage import SwitchStage
from gitmesh.app.release.request import ReleaseResult
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.upgrade import run as upgrade
from gitmesh.app.waiting.await_restore import await_points, await_restore
from gitmesh.app.waiting.await_service import await_service
from gitmesh.app.waiting.pushed_change import sites_of
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expectation import Evidence, Expectation, SiteAnswer, SiteProbe
from gitmesh.assess.history import HistoryEvent
from gitmesh.assess.merge_result import MergeScope, expect_merge, judge_merge
from gitmesh.assess.verdict import ChangeState, Outcome, judge
from gitmesh.cli.release_output import finish_release
from gitmesh.core.model.backup import BackupReport, BackupStatus
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.core.model.frozen_text import format_failed_job
from gitmesh.core.model.revision import RevisionPart
from gitmesh.core.model.transfer import TransferPhase
from tests.app.publish.team import Team
from tests.app.waiting.scripted_nodes import APPROVED, SEQ, failed, runs, waiting
from tests.app.waiting.shop_mesh import (
    ASSIGNMENT,
    EDGE,
    GITEA,
    MESH,
    MODULE,
    NEW,
    SHOP,
    THEIRS,
    VAULT,
    module,
    reports,
)
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import write_mesh
from tests.real import PROJECT

COMMANDS = {
    "syn": "sync shop",
    "com": "sync --commit",
    "set": "set shop --sync, like image set and every other edit",
    "rel": "a later release",
    "add": "add, and a first release",
    "ale": "add alerts",
    "res": "restore",
    "rec": "recover",
    "poi": "restore, while a new node lists its points",
    "dep": "node remove, between two stages",
    "mov": "node remove, while services move",
    "fol": "node remove, while nodes follow the new roles",
    "log": "node remove --lost, while the old logins end",
    "los": "node remove --lost, while services are restored",
    "end": "node remove, at its end; it only notes problems other than those of sites and edges",
    "upg": "upgrade",
    "bak": "backup enable",
    "frg": "forge setup",
}
"""The columns. Each command acts on shop@athens if it takes a service."""
TABLE = """
                        syn com set rel add ale res rec poi dep mov fol log los end upg bak frg
healthy                 .   .   .   .   .   .   .   .   .   .   .   .   .   .   .   .   .   .

# Nothing succeeds on the health of the previous deployment.
undeployed              w   w   w   w   w   w   w   w   w   w   w   w   w   w   w   w   w   w
awaits approval         A   A   A   A   A   A   A   A   A   A   A   A   A   A   A   A   A   A
refused                 R   R   R   R   R   R   R   R   R   R   R   R   R   R   R   R   R   R

# A command that pushed a commit is judged by that commit. Only those that pinned an image expect it.
later commit            .   .   .   .   .   .   .   .   .   .   .   .   .   .   .   .   .   .
later commit refused    R   .   .   .   .   R   R   R   R   R   R   R   R   R   R   R   R   R
image replaced          .   S   .   S   S   .   .   .   .   .   .   .   .   .   .   .   .   .
setting replaced        .   S   S   S   S   .   .   .   .   .   .   .   .   .   .   .   .   .

# Those that promise health wait for their pulls, and stop at what only a person or a timer can do (I).
pull not ended          w   w   w   w   .   w   .   .   .   .   .   .   .   .   w   w   .   .
node behind             w   w   w   w   w   w   w   w   .   .   w   w   .   w   w   w   w   .
node without SSH        I   I   I   I   w   w   w   w   .   .   w   .   .   w   I   I   w   .
node silent             F   F   F   F   F   F   F   F   .   .   F   F   .   F   F   F   F   .
node paused             I   I   I   I   F   F   F   F   .   .   F   F   .   F   I   I   F   .
not removed             w   w   w   w   .   w   .   .   .   .   .   .   .   .   w   w   .   .

# The service. A sync asks about the state of the mesh, so it alone counts what failed before the change.
no sign of the service  w   w   w   w   w   w   w   w   .   .   w   .   .   w   w   w   .   .
stopped                 .   .   .   .   w   .   .   .   .   .   .   .   .   .   .   .   .   .
rolled back             F   F   F   F   F   F   F   F   .   .   F   .   .   F   F   F   .   .
rolling back            w   w   w   w   w   w   w   w   .   w   w   w   .   w   w   w   .   w
job failed              F   F   F   F   F   .   F   F   .   .   F   .   .   F   F   F   .   .
job failed earlier      F   F   .   .   .   .   .   .   .   .   .   .   .   .   F   F   .   .
disk full               F   F   F   F   .   .   .   .   .   .   .   .   .   .   F   F   .   .
disk full earlier       F   F   .   .   .   .   .   .   .   .   .   .   .   .   F   F   .   .
other service failed    .   F   .   .   .   .   .   .   .   .   .   .   .   .   F   F   .   .
secret rotating         w   w   w   w   .   w   .   .   .   .   .   .   .   w   w   w   .   .

# The site. Only `add` insists on a response.
site not probed         w   w   w   w   w   .   w   w   .   .   .   .   .   .   w   w   .   .
502 from our edge       F   F   F   F   F   .   F   F   .   .   .   .   .   .   F   F   .   .
foreign server          u   u   u   u   u   .   u   u   .   .   .   .   .   .   u   u   .   .
site unreachable        u   u   u   u   w   .   u   u   .   .   .   .   .   .   u   u   .   .
closed proxy            u   u   u   u   u   .   u   u   .   .   .   .   .   .   u   u   .   .
misconfigured proxy     u   u   u   u   w   .   u   u   .   .   .   .   .   .   u   u   .   .
dead edge               F   F   F   F   F   .   F   F   .   .   .   .   .   .   F   F   .   .
dead edge, other server F   F   F   F   F   .   F   F   .   .   .   .   .   .   F   F   .   .
dead edge, other mesh   F   F   F   F   F   .   F   F   .   .   .   .   .   .   F   F   .   .
edge stopped by hand    I   I   I   I   F   .   F   F   .   .   .   .   .   .   I   I   .   .
edge not asked yet      w   w   w   w   w   w   w   w   .   .   .   .   .   .   w   w   .   .
# A node's own request to the site counts only if the command's request proves nothing.
another port fails      F   F   F   F   F   F   F   F   .   .   .   .   .   .   F   F   .   .
only node sees 502      F   F   F   F   F   F   F   F   .   .   .   .   .   .   F   F   .   .

# What single commands expect besides.
step unconfirmed        .   .   .   .   .   .   .   .   .   .   w   .   w   .   .   .   .   w
no restore point        .   .   .   .   .   .   .   .   w   .   .   .   .   .   .   .   w   .
first backup failed     .   .   .   .   .   .   .   .   w   .   .   .   .   .   .   .   F   .
restore aborted         .   .   .   .   .   .   F   F   .   .   .   .   .   .   .   .   .   .
restore cancelled       .   .   .   .   .   .   S   S   .   .   .   .   .   .   .   .   .   .
"""
"""Done (.), but unverified (u), waiting, Incomplete, awaiting Approval, Refused, Failed or Superseded."""
LETTERS = {
    (ChangeState.DONE, Outcome.HEALTHY): ".",
    (ChangeState.WAITING, Outcome.TIMED_OUT): "w",
    (ChangeState.WAITING, Outcome.INCOMPLETE): "I",
    (ChangeState.WAITING, Outcome.AWAITS_APPROVAL): "A",
    (ChangeState.FAILED, Outcome.REFUSED): "R",
    (ChangeState.FAILED, Outcome.FAILED): "F",
    (ChangeState.SUPERSEDED, Outcome.FAILED): "S",
}
HEADER, *LINES = (line for line in TABLE.splitlines() if line and not line.startswith("#"))
ROWS = {line[:24].strip(): dict(zip(HEADER.split(), line[24:].split(), strict=True)) for line in LINES}

# --- The states ---

LONG_AGO, OTHER_COMMIT = APPROVED - 9000, "1" * 40
NIGHTLY = format_failed_job("nightly", "the job failed")
UNSAVED = BackupReport({SHOP: BackupStatus(due=APPROVED)})
DEAD_EDGE = {
    "conditions": [failed(EDGE, Reason.CONTAINER_ENDED)],
    "assignments": runs(VAULT) | runs(EDGE, state="failed"),
}
STOPPED_EDGE = {
    "conditions": [Condition(EDGE, Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)],
    "assignments": runs(VAULT) | runs(EDGE, state="paused"),
}


def observed(expected, status=None, answer=SiteAnswer.VERIFIED, commit=None, conditions=(), **changes):
    """Return the evidence of a finished change, apart from the arguments."""
    status = replace(status or reports(), commit=commit or expected.commit, conditions=conditions)
    probes = dict.fromkeys(expected.sites if answer else (), SiteProbe(answer))
    return replace(Evidence(status, probes, confirmed=list(expected.steps)), **changes)


def on_main(reason, severity=Severity.WAITING, **changes):
    return state(commit=OTHER_COMMIT, conditions=[Condition(MAIN, reason, "", severity)], **changes)


def on_athens(*conditions, shop="applied", seq=SEQ, **fields):
    return reports(
        athens={"conditions": conditions, "assignments": runs(GITEA) | {SHOP: shop}, "seq": seq, **fields}
    )


def state(status=None, **changes):
    return partial(observed, status=status, **changes)


def restore_in(phase):
    return lambda expected: observed(
        expected, on_athens(transfers=dict.fromkeys(expected.restores.values(), phase))
    )


BEHIND = on_athens(waiting("athens", Reason.AWAITS_PULL), shop="behind", seq=SEQ - 1)
PAUSE = Condition("athens", Reason.NODE_PAUSED, "", Severity.PAUSED)
ROLLBACK = failed(SHOP, Reason.ROLLED_BACK)
STATES = {
    "healthy": state(),
    "undeployed": on_main(Reason.AWAITS_DEPLOY),
    "awaits approval": on_main(Reason.AWAITS_APPROVAL),
    "refused": on_main(Reason.MAIN_REFUSED, Severity.FAILED),
    "later commit": state(commit=OTHER_COMMIT, is_descendant=True),
    "later commit refused": on_main(Reason.MAIN_REFUSED, Severity.FAILED, is_descendant=True),
    "image replaced": state(reports(THEIRS), commit=OTHER_COMMIT, is_descendant=True),
    "setting replaced": state(commit=OTHER_COMMIT, is_descendant=True, replaced=["title"]),
    "pull not ended": state(awaited={"athens"}),
    "node behind": state(BEHIND),
    "node without SSH": state(BEHIND, unreachable={"athens": "No route to host"}),
    "node silent": state(on_athens(failed("athens", Reason.NODE_SILENT), shop="stale", seq=SEQ - 1)),
    "node paused": state(on_athens(PAUSE, shop="paused", seq=SEQ - 1, paused="paused")),
    "not removed": state(on_athens(leaving=["shop@sparta", SHOP])),
    "no sign of the service": state(on_athens(shop="starting")),
    "stopped": state(on_athens(shop="stopped")),
    "rolled back": state(on_athens(ROLLBACK, shop="rolled-back")),
    "rolling back": state(on_athens(ROLLBACK, waiting(SHOP, Reason.STARTING), shop="rolled-back")),
    "job failed": state(on_athens(failed(SHOP, Reason.JOB_FAILED, message=NIGHTLY), shop="failed")),
    "job failed earlier": state(on_athens(failed(SHOP, Reason.JOB_FAILED, LONG_AGO, NIGHTLY), shop="failed")),
    "disk full": state(on_athens(failed("athens", Reason.DISK_FULL))),
    "disk full earlier": state(on_athens(failed("athens", Reason.DISK_FULL, LONG_AGO))),
    "other service failed": state(on_athens(failed(GITEA, Reason.UNHEALTHY))),
    "secret rotating": state(conditions=[waiting(f"{SHOP}.key", Reason.ROTATING)]),
    "site not probed": state(answer=None),
    "502 from our edge": state(answer=SiteAnswer.ERROR),
    "foreign server": state(answer=SiteAnswer.ANONYMOUS),
    "site unreachable": state(answer=SiteAnswer.UNREACHED),
    "closed proxy": state(answer=SiteAnswer.UNFORWARDED),
    "misconfigured proxy": state(answer=SiteAnswer.REJECTED),
    "dead edge": state(reports(delphi=DEAD_EDGE), answer=SiteAnswer.UNREACHED),
    "dead edge, other server": state(reports(delphi=DEAD_EDGE), answer=SiteAnswer.ANONYMOUS),
    "dead edge, other mesh": state(reports(delphi=DEAD_EDGE)),
    "edge stopped by hand": state(reports(delphi=STOPPED_EDGE), answer=SiteAnswer.UNREACHED),
    "edge not asked yet": state(answer=SiteAnswer.UNREACHED, awaited={"delphi"}),
    "another port fails": state(on_athens(failed(SHOP, Reason.SITE_FAILING))),
    "only node sees 502": state(on_athens(failed(SHOP, Reason.SITE_FAILING)), answer=SiteAnswer.UNREACHED),
    "step unconfirmed": state(confirmed=()),
    "no restore point": state(on_athens(backups=UNSAVED)),
    "first backup failed": state(on_athens(failed(SHOP, Reason.BACKUP_FAILED), backups=UNSAVED)),
    "restore aborted": restore_in(TransferPhase.ABORTED),
    "restore cancelled": restore_in(TransferPhase.CANCELLED),
}

# --- The commands ---


class WaitBegan(BaseException):
    """Ends a command when it begins to wait."""


def run_commands(folder):
    """Yield each column with a function that runs its command. They run in this order."""
    repo, waits = f"--repo={folder}", RemovalWaits(folder, 1, print)
    yield "set", lambda: gitmesh("set", "shop", "title=Sale", "--sync", repo)
    write_mesh(folder, {MODULE: module(NEW)})
    yield "com", lambda: gitmesh("sync", "--commit", repo)
    yield "syn", lambda: gitmesh("sync", "shop", repo)
    main, request = open_mesh(folder), Mock(service=Mock(folder=folder, wait_minutes=1, pull_request=False))
    yield "rel", lambda: finish_release(request, ReleaseResult(services=[SHOP], image=NEW), "json", set())
    yield "add", lambda: await_service(main, SHOP, sites_of(main, [SHOP])[SHOP], 1, print)
    yield "ale", lambda: await_test_message(main, SHOP, 1, print)
    yield "poi", lambda: await_points(folder, SHOP, print)
    yield "dep", waits.deployed
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RemovalWaits, "deployed", lambda _: reports())
        yield "mov", lambda: waits.running([SHOP], "sparta")
    yield "fol", lambda: waits.followed(["athens"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.core.model.mesh.Node.is_member", True)
        yield "log", lambda: waits.logins_ended(main, "athens")
    yield "los", lambda: waits.restored([SHOP])
    yield "end", waits.settle
    yield "upg", lambda: upgrade._deploy(Mock(checkout=main), 1, print)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.app.backup.enable.collect_status", lambda _: reports())
        yield "bak", lambda: await_first_points(folder, 1, print)
    stage = SwitchStage(NodeProgress({}, {}, is_deployed=True), Mock(), Mock(), Mock())
    yield "frg", lambda: stage.wait(main, "athens", 60, print)
    write_mesh(folder, {ASSIGNMENT: f"{MESH[ASSIGNMENT]}restore: {{request: 2, point: 4f2a9c1e}}\n"})
    yield "res", lambda: await_restore(folder, [SHOP], 1, print)
    yield "rec", lambda: await_restore(folder, [SHOP], 1, print, [GITEA])


@pytest.fixture(scope="module")
def waits(tmp_path_factory):
    """The expectation of each column, and the functions that led to its wait."""

    def begin(_checkout, expected, *_):
        raise WaitBegan(expected, {(each.filename, each.name) for each in traceback.extract_stack()})

    found = {}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.app.waiting.await_deployment.sync_rounds", begin)
        for column, run in run_commands(Team.create(tmp_path_factory.mktemp("team"), MESH).mesh):
            with pytest.raises(WaitBegan) as began:
                pytest.fail(f"{COMMANDS[column]} did not wait: {run().output}")
            found[column] = began.value.args
    return found


@pytest.mark.parametrize("name", STATES)
def test_verdict_of_each_command(waits, name):
    def letter(expected):
        verdict = judge(expected, STATES[name](expected))
        assert verdict.is_done != bool(verdict.gaps)
        return "u" if verdict.is_done and verdict.unverified else LETTERS[verdict.state, verdict.outcome]

    assert {column: letter(waits[column][0]) for column in COMMANDS} == ROWS[name]


@pytest.mark.parametrize(
    ("expected", "names"),
    [
        (ChangeState.DONE, "healthy, other service failed"),
        (
            ChangeState.WAITING,
            "node behind, node silent, node paused, no sign of the service, secret rotating",
        ),
        (ChangeState.FAILED, "rolled back, job failed, dead edge, only node sees 502"),
    ],
)
def test_verdict_on_a_merged_pull_request(expected, names):
    """The controller does not wait or request sites, so it has no column."""
    scope = MergeScope(services={SHOP: HistoryEvent.CHANGED}, parts={SHOP: frozenset([RevisionPart.CONFIG])})
    for name in names.split(", "):
        status = STATES[name](Expectation()).status
        assert judge_merge(scope, expect_merge(scope, status), status).state is expected, name


# --- Completeness ---

THROUGH_A_COLUMN = {
    "app/add/run.py": "add",
    "app/backup/restore_point.py": "poi",
    "app/recover/stages.py": "rec",
    "app/waiting/await_moves.py": "log",
    "cli/commands/backup.py": "bak",
    "cli/commands/node.py": "syn",
    "cli/commands/restore.py": "res",
    "cli/output/published.py": "set",
}
"""The files that need more than a clone to reach their wait, with the column of what they call."""
OWN_LOOPS = {
    "app/keys/approvals.py": "`approve` runs without a clone. Its released exit code says whether every node "
    "has signed for this approval, which reveals withheld updates, and it claims nothing about health",
    "app/upgrade/nodes.py": "Between two nodes, `upgrade` has deployed nothing, and main may need the new "
    "version. It compares the node's reports before and after, and its final wait is the column `upg`",
}
WAITS = re.compile(
    r"await_(deployment|service|restore|points|first_points|test_message)|sync_(mesh|with_progress)|_reach"
)
READINGS = re.compile(r"collect_status|status_reader|fetch_health|fetch_acknowledgements")


def test_table_has_every_state_and_every_waiting_command(waits):
    assert (list(ROWS), HEADER.split()) == (list(STATES), list(COMMANDS))
    covered = {place for _, stack in waits.values() for place in stack}
    missing, loops = set(), set()
    for path in (PROJECT / "gitmesh").rglob("*.py"):
        text, name = path.read_text(), path.relative_to(PROJECT / "gitmesh").as_posix()
        if name.startswith("app/") and "sleep(" in text and READINGS.search(text):
            loops.add(name)
        for function in ast.walk(ast.parse(text)) if WAITS.search(text) else ():
            if isinstance(function, ast.FunctionDef) and (str(path), function.name) not in covered:
                called = (
                    ast.unparse(each.func).rpartition(".")[2]
                    for each in ast.walk(function)
                    if isinstance(each, ast.Call)
                )
                if any(map(WAITS.fullmatch, called)):
                    missing.add(name)
    assert (missing, loops) == (THROUGH_A_COLUMN.keys(), OWN_LOOPS.keys())
