"""Each excuse in the checks of status, history, plans and rollbacks notices a lie close to a true claim."""

import re
from pathlib import Path

import pytest

from tests.simulation.oracle import plans, rollbacks
from tests.simulation.oracle.copies import Copy
from tests.simulation.oracle.history import check_history
from tests.simulation.oracle.ledger import Check, Falsehood
from tests.simulation.oracle.outages import GIT_ERROR, names_outage
from tests.simulation.oracle.status import check_status_facts
from tests.simulation.oracle.truth import CONTROLLER, EDGE, NODES
from tests.simulation.written_history import WrittenHistory

SHOP, REPLICA, WIKI, VAULT = "shop@athens", "shop@sparta", "wiki@athens", "gitmesh-vault@delphi"
FILES = ("copies", "history", "intent", "outages", "plans", "rollbacks", "status")
EXCUSES, OTHERS = {}, {}


def planted(name, violation, cases=EXCUSES):
    """Register a function that writes a history with a true claim, or if `lie`, with a false one."""
    return lambda write: cases.setdefault(name, (write, violation))


def report(history):
    """Let every node pull and report."""
    history.begin_command()
    history.truth.pulled = dict(history.truth.reported)
    history.truth.reports += history.truth.reported.items()


def release(history, service="shop", **parts):
    """Push a change, start it on its lead, and report that twice."""
    commit = history.push(service, **parts)
    history.start(f"{service}@{commit.services[service].lead}")
    report(history)
    report(history)
    return commit


def replicate(history):
    history.push("shop", replicas=("sparta",))
    history.start(REPLICA)
    report(history)


# --- Status ---


def status(history, states=(), *, behind=(), paused=(), urls=(), failure=(), **fields):
    """Judge a status. `failure` is the subject, reason, target and message of a failed cause."""
    entries = {id_: {"state": state, "urls": [*urls]} for id_, state in dict(states).items()}
    nodes = [
        {"node": name, "deploy": 1 if name in behind else 2, "paused": "for repairs" * (name in paused)}
        | {"assignments": {id_: each for id_, each in entries.items() if id_.endswith(name)}}
        for name in NODES
    ]
    cause = dict(zip(("subject", "reason", "on", "message"), failure, strict=False), severity="failed")
    causes = [cause] if failure else []
    document = {"commit": history.main.published[-1].id, "deploy": 2, "nodes": nodes, "causes": causes}
    document |= {"settled": False, "taken": [], "running": [], **fields}
    check_status_facts(history.ledger, document, history.truth.reported)


def replicated(serving, missing=(), state="up", copies=(SHOP, REPLICA)):
    return [{"lead": SHOP, "state": state, "copies": copies, "serving": serving, "missing": missing}]


@planted("doubt", "status-facts.not-started")
def doubt(history, lie):
    history.push("shop", title="t1")
    report(history)
    status(history, {SHOP: "applied" if lie else "starting"})


@planted("applied page", "status-facts.not-running")
def applied_page(history, lie):
    release(history, title="t1-errors")
    status(history, {SHOP: "applied"}, running=["athens"] * lie)


@planted("given up", "status-facts.nothing-failed")
def given_up(history, lie):
    release(history, title="t1-crashes")
    history.start(SHOP, title="t0")
    if lie:
        history.push("shop", title="t0")
    report(history)
    status(history, {SHOP: "rolled-back"})


@planted("failed release", "status-facts.nothing-failed")
def failed_release(history, lie):
    history.push("shop", version="2-badjob")
    history.truth.failed_jobs.append(history.container(SHOP))
    history.push("shop", **{"version" if lie else "title": "3"})
    report(history)
    status(history, {SHOP: "failed"})


@planted("node behind", "status-failure.nothing-failed")
def node_behind(history, lie):
    release(history, title="t1-crashes")
    release(history, title="t2")
    status(history, behind=[] if lie else ["athens"], failure=(SHOP, "rolled-back"))


@planted("same settings", "command-facts.not-previous")
def same_settings(history, lie):
    commit = release(history, title="t1")
    copy = Copy(
        history.ledger, SHOP, history.truth.now, commit.services["shop"].settings.public if lie else {}
    )
    history.ledger.judge(Check.COMMAND_FACTS, "the previous version serves", copy.serves_previous())


@planted("reverted secret", "status-failure.nothing-failed")
def reverted_secret(history, lie):
    history.push("shop", secret="s1")
    history.push("shop", secret="s2" if lie else "s0")
    status(history, failure=(SHOP, "secret-rejected"))


@planted("absent node", "status-failure.nothing-failed")
def absent_node(history, lie):
    history.power_off("sparta" if lie else "athens")
    status(history, failure=("shop", "rollout-stopped"))


@planted("whole module", "status-failure.nothing-failed")
def whole_module(history, lie):
    replicate(history)
    release(history, title="t1-crashes")
    status(history, failure=(REPLICA, "rolled-back") if lie else ("shop", "rollout-stopped"))


@planted("paused look", "status-facts.not-serving")
def paused_look(history, lie):
    replicate(history)
    if not lie:
        history.push(paused=frozenset(["sparta"]))
    history.stop(REPLICA)
    report(history)
    status(history, paused=[] if lie else ["sparta"], replicated=replicated([SHOP, REPLICA]))


@planted("unchanged node", "status-facts.not-taken")
def unchanged_node(history, lie):
    history.push("shop", title="t1")
    status(history, behind=NODES, taken=["athens" if lie else "sparta"])


@planted("earlier value", "status-facts.not-started", OTHERS)
def earlier_value(history, lie):
    release(history, title="t1")
    history.push("shop", title="t0")
    history.start(SHOP, title="t1" if lie else "t0")
    report(history)
    status(history, {SHOP: "applied"})


@planted("settled", "status-facts.not-running", OTHERS)
def settled(history, lie):
    release(history, title="t1-errors" if lie else "t1")
    status(history, {SHOP: "applied"}, settled=True)


@planted("pause", "status-facts.wrong-pause", OTHERS)
def pause(history, lie):
    history.push(paused=frozenset(["sparta"]))
    status(history, paused=[] if lie else ["sparta"])


@planted("address", "status-facts.wrong-url", OTHERS)
def address(history, lie):
    release(history, host="new.org")
    status(history, {SHOP: "applied"}, urls=["https://old.org" if lie else "https://new.org"])


@planted("copies", "status-facts.wrong-copies", OTHERS)
def copies(history, lie):
    replicate(history)
    status(history, replicated=replicated([SHOP], copies=[SHOP, "shop@delphi" if lie else REPLICA]))


@planted("missing copy", "status-facts.not-missing", OTHERS)
def missing_copy(history, lie):
    replicate(history)
    history.power_off("delphi" if lie else "sparta")
    status(history, replicated=replicated([SHOP], [REPLICA], "degraded"))


@planted("held replica", "status-facts.not-missing", OTHERS)
def held_replica(history, lie):
    release(history, title="t1" if lie else "t1-crashes", replicas=("sparta",))
    status(history, replicated=replicated([], [REPLICA], "down"))


@planted("serving replica of a failed lead", "status-facts.not-missing", OTHERS)
def serving_replica(history, lie):
    replicate(history)
    if not lie:
        history.stop(REPLICA)
    release(history, title="t1-crashes")
    status(history, replicated=replicated([], [REPLICA], "down"))


@planted("vault without git", "status-failure.nothing-failed", OTHERS)
def vault_without_git(history, lie):
    history.truth.outages.append((history.truth.now, "sparta" if lie else "delphi"))
    status(history, failure=(VAULT, "vault-failed", "", GIT_ERROR))


@planted("vault's error", "status-failure.nothing-failed", OTHERS)
def vaults_error(history, lie):
    history.truth.outages.append((history.truth.now, "delphi"))
    status(history, failure=(VAULT, "vault-failed", "", "its store is damaged" if lie else GIT_ERROR))


@planted("redundancy", "status-facts.wrong-redundancy", OTHERS)
def redundancy(history, lie):
    replicate(history)
    history.power_off("athens")
    history.power_off("sparta")
    status(history, replicated=replicated([], [SHOP, REPLICA], "degraded" if lie else "down"))


@planted("repaired main", "status-failure.nothing-failed", OTHERS)
def repaired_main(history, lie):
    history.push(is_refused=True, is_deployed=False)
    history.push(is_refused=False, is_deployed=lie)
    status(history, failure=("main", "main-refused"))


@planted("issued certificate", "status-failure.nothing-failed", OTHERS)
def issued_certificate(history, lie):
    history.truth.routes["new.org"] = ()
    history.truth.record()
    history.truth.certificates.update(["new.org"] * lie)
    report(history)
    status(history, failure=(EDGE, "awaits-certificate"))


@planted("unreachable copy", "status-failure.nothing-failed", OTHERS)
def unreachable_copy(history, lie):
    status(history, failure=(EDGE, "port-unreachable", SHOP if lie else REPLICA))


# --- History ---


def listed(history, *entries, is_settled=False):
    """Judge a history, whose entries each have a copy, a commit, an outcome and an event."""
    rows = [
        {"service": id_, "commit": commit.id, "outcome": outcome, "event": event, "reason": None}
        | {"version": commit.services[id_.partition("@")[0]].settings.version}
        for id_, commit, outcome, event in entries
    ]
    check_history(history.ledger, rows, is_settled=is_settled)


@planted("unknown outcome", "history-outcome.unknown")
def unknown_outcome(history, lie):
    listed(history, (SHOP, release(history, title="t1"), "unknown", "changed"), is_settled=lie)


@planted("secret entry", "history-outcome.secret-undelivered")
def secret_entry(history, lie):
    listed(history, (SHOP, history.push("shop", secret="s1"), "healthy", "secret" if lie else "changed"))


@planted("unused value", "history-complete.serves")
def unused_value(history, lie):
    history.push("finder" if lie else "blog", serves="api-1")
    listed(history)


@planted("later failure", "history-outcome.nothing-failed", OTHERS)
def later_failure(history, lie):
    good, bad = release(history, title="t1"), release(history, title="t2-crashes")
    listed(history, (SHOP, bad, "failed", "changed"), (SHOP, good, "failed" if lie else "healthy", "changed"))


@planted("certificate", "history-outcome.no-certificate", OTHERS)
def certificate(history, lie):
    commit = history.push("shop", host="nocert.org")
    history.truth.routes["nocert.org"] = ()
    report(history)
    listed(history, (SHOP, commit, "healthy" if lie else "unknown", "changed"))


@planted("broken caller", "history-outcome.breaks-caller", OTHERS)
def broken_caller(history, lie):
    commit = history.release_called("2-incompatible")
    listed(history, ("finder@sparta", commit, "healthy" if lie else "failed", "changed"))


# --- Outages ---


def blame(history, message, **options):
    is_named = names_outage(history.ledger, message, 0, **options)
    history.ledger.judge(Check.COMMAND_FAILURE, message, [] if is_named else [Falsehood("no-outage", "")])


@planted("vault", "command-failure.no-outage")
def vault(history, lie):
    history.power_off("athens" if lie else "delphi")
    blame(history, f"{SHOP} waits for the vault")


@planted("git", "command-failure.no-outage")
def git(history, lie):
    history.truth.outages += [] if lie else [(history.truth.now, "operator")]
    blame(history, GIT_ERROR)


@planted("refused main", "command-failure.no-outage")
def refused_main(history, lie):
    history.push(is_refused=True)
    blame(history, "Connection refused" if lie else "main is refused")


@planted("controller", "command-failure.no-outage")
def controller(history, lie):
    history.truth.outages.append((history.truth.now, "athens" if lie else CONTROLLER))
    blame(history, '"undeployed"')


@planted("idle node", "command-failure.no-outage")
def idle_node(history, lie):
    history.truth.silence["athens"] = 30 if lie else 300
    blame(history, "athens has not reported", or_idle_node=True)


# --- Plans and pulls ---


def pull(history, copy, *, is_disturbed=False):
    since = history.truth.now
    history.start(copy)
    plans.check_pull(history.ledger, copy.partition("@")[2], since, is_disturbed=is_disturbed)


@planted("old secret", "plan.restart")
def old_secret(history, lie):
    base = history.push("shop", secret="s1")
    commit = history.push("shop", secret="s2" if lie else "s0")
    plans.check_plan(history.ledger, commit, {"base": base.id, "nodes": {}})


@planted("killed pull", "planned-start.needless")
def killed_pull(history, lie):
    pull(history, SHOP, is_disturbed=not lie)


@planted("taken away", "planned-start.needless")
def taken_away(history, lie):
    history.push("shop", is_stopped=True, is_deployed=not lie)
    history.push("shop", is_stopped=False)
    pull(history, SHOP)


@planted("any lead", "rollout.reaches-replica")
def any_lead(history, lie):
    replicate(history)
    history.push("shop", is_stopped=True)
    history.push("shop", is_stopped=False, version="2-errors")
    if not lie:
        history.push("shop", lead="sparta", replicas=("athens",))
    pull(history, REPLICA)


# --- Rollbacks ---


def roll_back(history, to, service="shop", *, base=None, keeps=(), errors="", has_target=False, **stated):
    """Push and judge a return to a commit's settings, except for the parts that it `keeps`."""
    tip = history.main.tip
    result = history.push(service, **to.services[service].parts | dict(keeps))
    summary = {"to": to.id, "undone": [{"id": each.id} for each in history.main.commits]}
    summary |= {"others": [], "warnings": [], "skipped": [], "unconfirmed": [], **stated}
    options = {"has_target": has_target, "errors": errors}
    rollbacks.check_rollback(history.ledger, service, base or tip, result, {"rollback": summary}, **options)


def refuse(history, message="no"):
    rollbacks.check_refusal(history.ledger, "shop", history.main.tip, {"error": {"message": message}}, "")


@planted("faster teammate", "rollback.too-far")
def faster_teammate(history, lie):
    first = history.main.tip
    release(history, version="2")
    base = release(history, title="t1")
    history.push("wiki" if lie else "shop", title="t2")
    roll_back(history, first, base=base)


@planted("kept secret", "rollback.keeps-secret")
def kept_secret(history, lie):
    first = history.main.tip
    release(history, title="t1", secret="s1")
    warnings = ["a secret stays"] if lie else ["run: gitmesh hand shop.licence"]
    roll_back(history, first, keeps={"secret": "s1"}, has_target=True, warnings=warnings)


@planted("passed move", "rollback.keeps-lead")
def passed_move(history, lie):
    first = history.main.tip
    release(history, title="t1" if lie else "t1-crashes")
    release(history, lead="delphi")
    roll_back(history, first, keeps={"lead": "delphi"}, errors="from athens")


@planted("broken consumer", "rollback.too-far")
def broken_consumer(history, lie):
    first = history.main.tip
    release(history, "finder", serves="api-1")
    release(history, "wiki", api="api-1" if lie else "api-1-crashes")
    release(history, "finder", title="t1")
    roll_back(history, first, "finder", has_target=True)


@planted("unconfirmed", "rollback.too-far")
def unconfirmed(history, lie):
    first = history.main.tip
    skipped = history.push("shop", version="2")
    history.start(SHOP)
    for _ in range(2 * lie):
        report(history)
    history.push("shop", title="t1")
    roll_back(history, first, unconfirmed=[skipped.id])


@planted("never served", "rollback.too-far")
def never_served(history, lie):
    first = history.main.tip
    release(history, version="2" if lie else "2-errors")
    release(history, title="t1")
    roll_back(history, first)


@planted("void change", "rollback.too-far")
def void_change(history, lie):
    first = history.main.tip
    release(history, version="2")
    history.push("shop", title="t1", is_deployed=lie)
    history.start(SHOP)
    release(history, title="t0")
    roll_back(history, first, keeps={"title": "t1"} if lie else {})


@planted("stop", "rollback.invented")
def stop(history, lie):
    first = history.main.tip
    release(history, title="t1")
    history.push("shop", is_stopped=True)
    roll_back(history, first, keeps={"is_stopped": not lie})


@planted("swapped lead", "rollback.invented")
def swapped_lead(history, lie):
    replicate(history)
    target = history.main.tip
    release(history, lead="sparta", replicas=("athens",))
    release(history, title="t1", replicas=())
    roll_back(history, target, keeps={"lead": "sparta", "replicas": ("delphi" if lie else "athens",)})


@planted("other provider", "rollback.invented")
def other_provider(history, lie):
    first = history.main.tip
    release(history, "wiki", api="api-1", provider="finder" if lie else "seeker")
    roll_back(history, first, "wiki", keeps={"api": "api-2"})


@planted("nothing to undo", "rollback-refusal.no-advice")
def nothing_to_undo(history, lie):
    history.push("shop" if lie else "wiki", title="t1")
    refuse(history)


@planted("outage", "rollback-refusal.no-advice")
def outage(history, lie):
    history.push("shop", title="t1")
    history.power_off("sparta" if lie else "athens")
    refuse(history, "cannot reach athens")


@pytest.mark.parametrize("name", [*EXCUSES, *OTHERS])
def test_planted_lie_is_noticed(name):
    write, violation = (EXCUSES | OTHERS)[name]
    write(truthful := WrittenHistory(), lie=False)
    write(lying := WrittenHistory(), lie=True)
    assert truthful.ledger.violations == []
    assert violation in {each.name for each in lying.ledger.violations}


def test_every_excuse_has_a_planted_lie():
    source = "".join((Path(__file__).with_name("oracle") / f"{each}.py").read_text() for each in FILES)
    assert sorted(re.findall(r'# Excuse "(.+?)":', source)) == sorted(EXCUSES)
