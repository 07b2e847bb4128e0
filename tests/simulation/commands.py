"""Play a command that publishes a change and waits for it, and follow the advice of its errors."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import cycle

from tests.simulation.command_line import (
    accepts_option,
    advice_in,
    as_in_a_script,
    find_command,
    split_advice,
    usage_error,
)
from tests.simulation.coverage import READ_ONLY
from tests.simulation.machines.machines import OPERATOR, TEAMMATE
from tests.simulation.machines.network import Process
from tests.simulation.operations import OPERATIONS, Request
from tests.simulation.oracle import commands, rollbacks
from tests.simulation.oracle.commands import Ending
from tests.simulation.oracle.intent import SERVICES
from tests.simulation.oracle.ledger import Check, Falsehood
from tests.simulation.oracle.outages import names_outage
from tests.simulation.oracle.truth import NODES
from tests.simulation.scene import Scene

_TIMERS = ({"do": "deploy"}, *({"do": "pull", "node": each} for each in NODES))


def play_command(scene: Scene, run: list, git: str = "", **interleaving) -> None:
    """Run an operation with `--sync`. While the operator's own command waits, the teammate runs it."""
    network = scene.machines.network
    person = next((each for each in (OPERATOR, TEAMMATE) if not network.is_busy(each)), None)
    name, *arguments = run
    request = person and OPERATIONS[name].request(scene.tip, *arguments)
    if not request:
        return
    words = request.words
    if request.edits:
        scene.machines.update_clone(person)
        edit_files(scene, person, request)
        words = ("sync", "--commit")
    elif accepts_option(words, "--sync") and words != ("sync",):
        scene.machines.state.registry.publish(request.published_tag)
        words += ("--sync",)
    network.fates[person] = git or network.fates.get(person, "")
    ending = run_judged(scene, person, words, request, **interleaving)
    if ending.exit_code == 0 and (ending.pushed or not OPERATIONS[name].is_edit):
        scene.counts.update([f"operation {name}", f"command {find_command(words)[0]}"])
    if ending.exit_code:
        network.fates[person] = ""
        _follow_error_advice(scene, person, ending, request)
    if ending.exit_code or not ending.pushed:
        scene.machines.discard_edits(person)


def edit_files(scene: Scene, person: str, request: Request) -> Ending | None:
    """Make the request's edits in a clone, without publishing them. Return how its command has ended."""
    for path, edit in request.edits.items():
        file = scene.machines.clone_of(person) / path
        file.parent.mkdir(exist_ok=True)
        file.write_text(edit(file.read_text() if file.exists() else ""))
    if not request.words:
        return None
    scene.machines.state.registry.publish(request.published_tag)
    ending = run_gitmesh(scene, person, (*request.words, "--no-sync"), request)
    if ending.exit_code == 0:
        scene.counts[f"command {find_command(request.words)[0]}"] += 1
    return ending


def run_judged(scene: Scene, person: str, words: Sequence[str], request: Request, **interleaving) -> Ending:
    """Run a command that may publish and wait, and judge everything that it claims."""
    ending, ledger = run_gitmesh(scene, person, words, request, **interleaving), scene.ledger
    if words[0] == "rollback":
        judge_rollback(scene, words[1].partition("@")[0], ending)
    elif ending.pushed and request.wish:
        commands.check_edit(ledger, ending.pushed, request.wish, ending.claim)
    if words[0] == "restart" and ending.exit_code == 0:
        commands.check_restart(ledger, ending)
    else:
        commands.check_ending(ledger, ending, request.wish)
    if ending.pushed and ending.exit_code == 0:
        confirm_pauses(scene, ending.pushed)
    return ending


def judge_rollback(scene: Scene, service: str, ending: Ending) -> None:
    if not ending.pushed and _was_overtaken(scene, service, ending):
        return  # `check_ending` judges its success
    if not ending.pushed:
        rollbacks.check_refusal(scene.ledger, service, ending.base, ending.document, ending.errors)
    elif "rollback" in ending.document:  # an error after the push replaces the document
        rollbacks.check_rollback(
            scene.ledger,
            service,
            ending.base,
            ending.pushed,
            ending.document,
            errors=ending.errors,
            has_target="--to" in ending.words,
        )


def _was_overtaken(scene: Scene, service: str, ending: Ending) -> bool:
    """Return whether a teammate's commit has made the rollback's edit meanwhile, perhaps among others."""
    main, stated = scene.ledger.main, ending.document.get("rollback")
    if not (stated and ending.wait):
        return False
    target = main.find(stated["to"]).services[service]
    undone = {*target.changed_parts(ending.base.services[service])}
    meanwhile = [each.services[service] for each in main.since(ending.base)[1:]]
    has_edit = bool(undone) and any(undone.isdisjoint(each.changed_parts(target)) for each in meanwhile)
    return has_edit or target in meanwhile


def confirm_pauses(scene: Scene, commit) -> None:
    scene.confirmed_pauses |= dict.fromkeys(
        commit.paused - scene.ledger.main.parent_of(commit).paused, commit
    )


def run_gitmesh(
    scene: Scene,
    person: str,
    words: Sequence[str],
    request: Request = Request(),  # noqa: B008 - it is frozen
    *,
    before_push: Sequence[dict] = (),
    during: Sequence[dict] = (),
    no_ssh: bool = False,
) -> Ending:
    """Run a command as a script would, and play the given steps in its pauses."""
    machines, pushed = scene.machines, []
    process = Process(person, has_ssh=not no_ssh)
    racing, waiting, timers = list(before_push), list(during), cycle(_TIMERS)

    def race() -> None:
        while racing:
            scene.counts["fault competing step"] += 1
            scene.play(racing.pop(0))

    def pause() -> None:
        """Run one scheduled step, or else what the command has woken, or else the next timer."""
        machines.clock.advance(2)
        if waiting:
            scene.play(waiting.pop(0))
        elif not process.woken:
            machines.clock.advance(5)
            scene.play(next(timers))
        while process.woken:
            call, *arguments = process.woken.pop(0)
            call(*arguments)

    process.before_push, process.on_wait = race, pause
    process.after_push = lambda: pushed.append(scene.follow_main(request.supplied))
    machines.truth.record()  # so that nothing from before the command shares its moment
    base, moment, reported = scene.tip, machines.truth.now, dict(machines.truth.reported)
    done = machines.run_gitmesh(process, as_in_a_script(words), "".join(request.supplied.values()))
    document = json.loads(done.stdout) if done.stdout.startswith("{") else {}
    own = next(filter(None, reversed(pushed)), None)
    ending = Ending(tuple(words), done.exit_code, document, done.stderr, base, moment, reported, own)
    summary = (
        ending.wait.get("result") or (document.get("error") or {}).get("message") or document.get("summary")
    )
    scene.say(f"{ending.claim}: {str(summary or '')[:300]!r}")
    check_advice_syntax(scene, ending.claim, advice_in(document))
    return ending


def check_advice_syntax(scene: Scene, source: str, lines: Iterable[str]) -> None:
    for advice in dict.fromkeys(lines):
        for program, *words in split_advice(advice):
            if program == "gitmesh":
                errors = [Falsehood("usage", error) for error in [usage_error(words)] if error]
                scene.ledger.judge(Check.ADVICE_SYNTAX, f"{source} advised `{advice}`", errors)


def _follow_error_advice(scene: Scene, person: str, ending: Ending, request: Request) -> None:
    """Once git works again, the command that an error suggests must get its reader further."""
    advice = (ending.document.get("error") or {}).get("command")
    if advice and not ending.pushed and split_advice(advice):
        falsehoods = follow_advice(scene, person, advice, replace(request, wish={}))
        scene.ledger.judge(Check.ERROR_ADVICE, f"{ending.claim} and advised `{advice}`", falsehoods)


def _with_value(scene: Scene, words: Sequence[str], request: Request) -> Request:
    """A person who is told to supply a secret types a value that works."""
    if words[0] != "hand":
        return request
    service = next(each for each in SERVICES if words[1].startswith(each))
    return replace(request, supplied={service: f"licence-advised-{scene.tip.number}"})


def follow_advice(scene: Scene, person: str, advice: str, request: Request) -> list[Falsehood]:
    """Run a line of advice, and return why it stopped. A wait that fails is judged by its own claims."""
    for program, *words in split_advice(advice):
        if program == "git":
            try:
                scene.machines.git(person, *words)
            except subprocess.CalledProcessError as error:
                return [Falsehood("git-fails", f"git answers {error.stderr!r}")]
            scene.follow_main(request.supplied)
        elif program == "gitmesh" and find_command(words)[0] not in READ_ONLY:
            ending = run_judged(scene, person, words, _with_value(scene, words, request))
            message = json.dumps(ending.document) + ending.errors
            is_refused = ending.exit_code and not (ending.pushed or ending.wait)
            if is_refused and not names_outage(scene.ledger, message, ending.moment):
                return [Falsehood("refused", f"{ending.claim}: {ending.document.get('error')}")]
    return []
