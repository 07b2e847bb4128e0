"""Each excuse in the checks of comments and commands accepts a true claim, and notices a lie close to it."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from gitmesh.assets import asset
from tests.simulation.oracle.intent import PREVIEW
from tests.simulation.oracle.wait_fields import CHECKED, listed_wait_fields
from tests.simulation.written_history import WrittenHistory

pytestmark = pytest.mark.integration
GREEN, RED, SUPERSEDED, PENDING = "✅ Deployed", "❌ Deployment failed", "⏭ Superseded", "⏳ Deploying"
SHOP, WIKI = "shop@athens", "wiki@athens"
EXCUSES, OTHERS = {}, {}


def planted(name, violation, cases=EXCUSES):
    """Register a function that writes a history with a true claim, or if `lie`, with a false one."""
    return lambda write: cases.setdefault(name, (write, violation))


def rolled_back(history, copy, **values):
    """Let a container with these values fail on trial, beside the one that serves."""
    history.start(copy, has_traffic=False, **values)
    del history.truth.containers[copy, "spare"]
    history.truth.record()


def revert_secret(history):
    history.push("shop", secret="s1")
    return history.push("shop", secret="s0")


# --- Green comments ---


@planted("first page", "green-comment.page-fails", OTHERS)
def first_page(history, lie):
    commit = history.push("seeker", lead="athens", version="2-errors" if lie else "2")
    history.start("seeker@athens")
    history.comment(commit, GREEN)


@planted("caller's page", "green-comment.breaks-caller", OTHERS)
def callers_page(history, lie):
    history.comment(history.release_called("2-incompatible" if lie else "2"), GREEN)


@planted("new caller", "green-comment.breaks-caller")
def new_caller(history, lie):
    history.comment(history.release_called("2-incompatible", is_new_call=not lie), GREEN)


@planted("broken call", "red-comment.innocent")
def broken_call(history, lie):
    history.release_called("2-incompatible")
    history.comment(history.push("shop" if lie else "wiki", title="t1"), RED)


@planted("later change of a broken caller", "revert-advice.innocent", OTHERS)
def later_change_of_a_broken_caller(history, lie):
    history.release_called("2-incompatible")
    history.comment(history.push("wiki", title="t1"), RED + "\ngit revert c2" * lie)


@planted("following preview", "green-comment.not-started")
def following_preview(history, lie):
    history.open_preview("1")
    edited = PREVIEW if lie else "blog"
    history.comment(history.push(PREVIEW, title="t1", paths={f"assignments/sparta/{edited}.yaml"}), GREEN)


@planted("void merge", "green-comment.not-started")
def void_merge(history, lie):
    history.push("shop", title="t1", is_deployed=lie)
    history.start(SHOP)
    history.comment(history.push("shop", title="t0", is_deployed=lie), "✅ Nothing to deploy")


@planted("just gone off", "comment-facts.fewer-copies")
def just_gone_off(history, lie):
    commit = history.push("shop", replicas=("sparta",))
    history.power_off("athens")
    history.start("shop@sparta")
    history.truth.silence["athens"] = 3 * 3600 if lie else 60
    history.comment(commit, f"{GREEN}\n- `{SHOP}`: running, 2 copies")


@planted("edit that ran only after a move", "green-comment.not-started", OTHERS)
def moved_edit(history, lie):
    commit = history.push("shop", title="t1")
    history.push("shop", lead="sparta")
    history.start("shop@sparta")
    history.comment(commit, GREEN if lie else SUPERSEDED)


# --- Pending comments ---


@planted("pending stage", "comment-facts.not-started")
def pending_stage(history, lie):
    row = ": live, version `9.9`" if lie else " is starting"
    history.comment(history.push("shop", version="2"), f"{PENDING}\n- `{SHOP}`{row}")


@planted("pending copy that runs the change", "comment-facts.not-started", OTHERS)
def pending_copy(history, lie):
    commit = history.push("shop", version="2")
    history.start(SHOP, version="1" if lie else "2")
    history.comment(commit, f"{PENDING}\n- `{SHOP}` runs this change.")


# --- Red comments ---


@planted("outage in a comment", "red-comment.innocent")
def outage_in_a_comment(history, lie):
    commit = history.push("shop", title="t1")
    history.power_off("sparta" if lie else "athens")
    history.comment(commit, f"{RED}\n\nathens has stopped reporting")


@planted("idle node", "red-comment.innocent")
def idle_node(history, lie):
    history.truth.silence["athens"] = 10 if lie else 600
    history.comment(history.push("shop", title="t1"), f"{RED}\n\nathens has not pulled")


@planted("failed job", "red-comment.innocent")
def failed_job(history, lie):
    history.truth.failed_jobs.append(history.container(SHOP, version="0" if lie else "1", title="earlier"))
    history.comment(history.push("shop", host="shop.example.org"), RED)


@planted("secret apart", "red-comment.innocent")
def secret_apart(history, lie):
    commit = history.push("shop", title="t1", secret="s1-crashes")
    rolled_back(history, SHOP, title="t0", secret="other-crashes" if lie else "s1-crashes")
    history.comment(commit, RED)


@planted("known bad", "red-comment.innocent")
def known_bad(history, lie):
    rolled_back(history, SHOP, version="2-crashes")
    history.comment(history.push("shop", version="3" if lie else "2-crashes"), RED)


@planted("newest secret", "revert-advice.innocent")
def newest_secret(history, lie):
    history.push("shop", secret="s1-crashes")
    rolled_back(history, SHOP)
    history.comment(history.push("shop", secret="s2" if lie else "s0"), f"{RED}\n\nTo undo")


@planted("missing certificate", "red-comment.innocent")
def missing_certificate(history, lie):
    history.push("wiki" if lie else "shop", host="nocert.example.org")
    history.comment(history.push("shop", title="t1"), RED)


@planted("rejected secret", "red-comment.innocent")
def rejected_secret(history, lie):
    revert_secret(history)
    if lie:
        history.push("shop", secret="s2")
    history.comment(history.push("shop", title="t1"), RED)


@planted("moved provider", "red-comment.innocent")
def moved_provider(history, lie):
    commit = history.push("blog" if lie else "finder", lead="delphi")
    history.start(WIKI, api="crashes")
    history.comment(commit, RED)


@planted("shared result", "red-comment.innocent")
def shared_result(history, lie):
    both = history.push("wiki", title="t1-crashes", is_deployed=False)
    if not lie:
        shop = replace(both.services["shop"], host="shop.example.org")
        history.main.commits[-1] = replace(both, services={**both.services, "shop": shop})
    commit = history.push("shop", title="t1")
    rolled_back(history, WIKI)
    history.comment(commit, RED)


@planted("one copy", "comment-facts.not-previous")
def one_copy(history, lie):
    history.push("shop", replicas=("sparta",))
    history.start("shop@sparta", title="t1-errors" if lie else "t0")
    history.start(SHOP, title="t1-errors")
    commit = history.push("shop", title="t1-errors")
    history.comment(commit, f"{RED}: the previous version of `shop` still serves")


@planted("previous version that is the change itself", "comment-facts.not-previous", OTHERS)
def change_called_previous(history, lie):
    commit = history.push("shop", title="t1-errors")
    history.start(SHOP, has_traffic=lie)
    history.truth.reported["athens"] = history.truth.now
    history.comment(commit, f"{RED}: the previous version of `shop` still serves")


@planted("other service that is down", "comment-facts.not-down", OTHERS)
def other_service_down(history, lie):
    history.start(WIKI, title="t0" if lie else "t1-errors")
    commit = history.push("shop", version="2-crashes")
    rolled_back(history, SHOP)
    history.comment(commit, f"{RED}: `wiki` is down; `shop` still runs")


@planted("serving change that the next one fails", "red-comment.innocent", OTHERS)
def serving_change(history, lie):
    good = history.push("shop", title="t1")
    history.start(SHOP)
    bad = history.push("shop", version="2-crashes")
    rolled_back(history, SHOP)
    history.comment(good if lie else bad, f"{RED}: the previous version of `shop` still serves")


@planted("revert of one of several changes", "revert-advice.not-single", OTHERS)
def revert_of_several(history, lie):
    history.push("shop" if lie else "wiki", title="t1", is_deployed=False)
    commit = history.push("shop", version="2-crashes")
    rolled_back(history, SHOP)
    history.comment(commit, f"{RED}\n\nTo undo")


# --- Superseded comments ---


@planted("caller", "superseded-comment.not-replaced")
def caller(history, lie):
    commit = history.push(callers=("sparta",))
    history.push("shop", **{"title" if lie else "lead": "delphi"})
    history.comment(commit, SUPERSEDED)


@planted("repair", "superseded-comment.not-replaced")
def repair(history, lie):
    commit = history.push("shop", title="t1", is_deployed=lie)
    history.push(is_refused=True, is_deployed=False)
    history.push(is_refused=False)
    history.comment(commit, SUPERSEDED)


# --- Edits ---


@planted("preview's edit", "edit.unasked")
def previews_edit(history, lie):
    history.open_preview("1")
    history.edit(history.push("shop" if lie else PREVIEW, title="t1"))


@planted("whole service", "edit.unasked")
def whole_service(history, lie):
    service = "shop" if lie else "seeker"
    history.edit(history.push(service, lead="delphi", title="t1"), **{service: {"lead": "delphi"}})


@planted("resolved parts", "edit.unasked")
def resolved_parts(history, lie):
    history.edit(history.push("wiki", **{"title" if lie else "api": "other"}))


# --- Commands that succeed ---


@planted("void push", "command-success.not-stopped")
def void_push(history, lie):
    history.push("shop", replicas=("delphi",), is_deployed=lie)
    if lie:
        history.start("shop@delphi")
    history.begin_command()
    history.truth.reported["delphi"] = 0
    history.power_off("delphi")
    history.end_command("set shop", "done", history.push("shop", replicas=(), is_deployed=lie))


@planted("earlier removal", "command-success.not-stopped")
def earlier_removal(history, lie):
    history.push("shop", replicas=("sparta",))
    history.start("shop@sparta")
    history.push("shop", replicas=())
    history.push("shop", title="t1", is_deployed=False)
    history.begin_command()
    commit = history.push("shop", title="t0", is_deployed=False)
    if lie:
        history.end_command("sync", "done")
    else:
        history.end_command("set shop", "done", commit)


@planted("moving main", "command-success.not-started")
def moving_main(history, lie):
    history.push("shop", title="t1")
    history.begin_command()
    history.push("shop", title="t2")
    history.start(SHOP, title="t3" if lie else "t2")
    history.end_command("sync", "done")


@planted("never placed", "command-success.not-stopped")
def never_placed(history, lie):
    history.push("shop", replicas=("delphi",) if lie else ())
    history.push("shop", replicas=())
    history.power_off("delphi")
    history.begin_command()
    history.end_command("sync", "done")


@planted("unverified site", "command-success.no-route")
def unverified_site(history, lie):
    commit = history.push("shop", host="shop.example.org")
    history.end_command("set shop", "done", commit, unverified_sites={} if lie else {SHOP: "no answer"})


@planted("listed preview", "command-success.failed")
def listed_preview(history, lie):
    history.open_preview("1-crashes")
    history.begin_command()
    cause = {"subject": f"{PREVIEW}@sparta", "severity": "failed", "reason": "container-ended", "text": ""}
    history.end_command("sync", "done", causes=() if lie else (cause,))


@planted("listed certificate", "command-success.no-certificate")
def listed_certificate(history, lie):
    history.push("shop", host="nocert.example.org")
    history.truth.routes["nocert.example.org"] = (("athens", 80),)
    history.begin_command()
    cause = {"subject": "caddy@delphi", "severity": "overdue", "reason": "awaits-certificate"}
    wish = {"shop": {"host": "nocert.example.org"} if lie else {"title": "t0"}}
    history.end_command("set shop", "done", wish=wish, causes=(cause,))


# --- Commands that fail ---


@planted("refused request", "command-failure.nothing-failed")
def refused_request(history, lie):
    history.end_command("set shop", pushed=history.push("shop", title="t1") if lie else None, exit_code=3)


@planted("outage in a wait", "command-failure.nothing-failed")
def outage_in_a_wait(history, lie):
    history.power_off("sparta" if lie else "athens")
    history.end_command("set shop", "failed", history.push("shop", title="t1"), unreachable={"athens": ""})


@planted("no verdict", "command-failure.nothing-failed")
def no_verdict(history, lie):
    commit = history.push("seeker", lead="athens")
    history.push("shop" if lie else "seeker", title="t1")
    history.end_command("add seeker", pushed=commit)


@planted("repeated request", "command-failure.nothing-pushed")
def repeated_request(history, lie):
    history.push("shop", title="t1")
    history.end_command("sync" if lie else "set shop", "superseded")


@planted("lost race", "command-failure.nothing-failed")
def lost_race(history, lie):
    history.push("shop", title="t1")
    history.end_command("set shop", "failed" if lie else "")


@planted("missing copy", "command-failure.nothing-failed")
def missing_copy(history, lie):
    history.stop(WIKI if lie else SHOP)
    history.begin_command()
    history.end_command("restart shop")


@planted("update under way", "command-failure.nothing-failed")
def update_under_way(history, lie):
    history.start(WIKI if lie else SHOP, has_traffic=False)
    history.end_command("restart shop")


@planted("whole mesh", "command-failure.other-service")
def whole_mesh(history, lie):
    history.start(WIKI, title="crashes")
    history.end_command("set shop" if lie else "sync --commit", "failed", history.push("shop", title="t1"))


@planted("site of an absent node", "command-failure.nothing-failed")
def site_of_an_absent_node(history, lie):
    history.power_off("sparta" if lie else "athens")
    history.end_command("sync", "failed", unmet=[{"kind": "site-error", "subject": SHOP}])


# --- The facts in a wait's result ---


@planted("held update", "command-facts.not-started")
def held_update(history, lie):
    history.push("shop", title="t1")
    history.end_command("set wiki", "done", serving={SHOP: "current" if lie else "unchanged"})


@planted("former lead", "command-facts.not-previous")
def former_lead(history, lie):
    history.push(
        "shop", **({"replicas": ("sparta",)} if lie else {"lead": "sparta", "replicas": ("athens",)})
    )
    history.end_command("set wiki", "done", serving={SHOP: "previous"})


@planted("outlived secret", "command-facts.not-previous")
def outlived_secret(history, lie):
    if not lie:
        revert_secret(history)
    history.end_command("set wiki", "done", serving={SHOP: "previous"})


@planted("new field", "command-facts.unlisted-field", OTHERS)
def new_field(history, lie):
    history.end_command("sync", "done", **{"is_live" if lie else "unreachable": {}})


@planted("result of another exit code", "command-facts.contradiction", OTHERS)
def other_result(history, lie):
    history.end_command("sync", "done", result="timed-out" if lie else "healthy")


def fail_together(history, other, listed):
    history.push(other, title="t1", is_deployed=False)
    commit = history.push("shop", version="2-crashes")
    rolled_back(history, SHOP)
    history.end_command("set shop", "failed", commit, shared_failure={"changes": dict.fromkeys(listed, "")})


@planted("failure that omits a change", "command-facts.unlisted-change", OTHERS)
def omitted_change(history, lie):
    fail_together(history, "shop", [] if lie else ["c1"])


@planted("failure that lists another service's change", "command-facts.not-shared", OTHERS)
def unrelated_change(history, lie):
    fail_together(history, "wiki", ["c1"] if lie else [])


@pytest.mark.parametrize("name", [*EXCUSES, *OTHERS])
def test_planted_lie_is_noticed(name):
    write, violation = (EXCUSES | OTHERS)[name]
    write(truthful := WrittenHistory(), lie=False)
    write(lying := WrittenHistory(), lie=True)
    assert truthful.ledger.violations == []
    assert violation in {each.name for each in lying.ledger.violations}


def test_every_excuse_has_a_planted_lie():
    folder = Path(__file__).with_name("oracle")
    source = "".join((folder / f"{each}.py").read_text() for each in ("comments", "effects", "commands"))
    assert sorted(re.findall(r'# Excuse "(.+?)":', source)) == sorted(EXCUSES)


def test_the_listed_fields_of_a_wait_are_those_of_its_schema():
    wait = json.loads((asset("schemas") / "synced.json").read_text())["properties"]
    fields = {"wait": wait, "gap": wait["unmet"]["items"]["required"]}
    fields["shared failure"] = wait["shared_failure"]["properties"]
    assert {each: listed_wait_fields(each) for each in CHECKED} == {each: {*fields[each]} for each in CHECKED}
