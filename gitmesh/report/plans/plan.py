"""Renders a plan as an outline, for a terminal or as JSON (G2, G4)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from io import StringIO

from msgspec.structs import asdict

from gitmesh.assess.stages import stage_lines, stages_json
from gitmesh.core.model.ids import module_of, renamed_id
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan, SecretPlan
from gitmesh.core.plan.node_plan import AssignmentPlan
from gitmesh.core.plan.public_changes import PublicChange
from gitmesh.core.plan.risks import Category
from gitmesh.core.plan.stages import Bypass, RolloutWarning
from gitmesh.core.plan.summaries import ServiceSummary
from gitmesh.report.plans.brief import data_sentences, node_sentences, secret_sentences, with_decisive_values
from gitmesh.report.plans.outline import OutlineItem, fold_across_nodes, fold_items
from gitmesh.report.plans.risks import Quote, list_risks, risk_sentences
from gitmesh.report.plans.summaries import summarise_plan, summary_item
from gitmesh.report.plans.values import ShownDifference, ValueFilter
from gitmesh.text.safe import safe
from gitmesh.text.wording import MANY_NODES, join_with_and, pluralize

_MAX_EXAMPLES = 3

_EXEMPTIONS = {
    Bypass.REVERT: "the change is a revert",
    Bypass.RELOCATED: "the service, its data or its provider moves",
    Bypass.NEEDED: "consumers need the new provider",
    Bypass.SKIPPED: "`rollout.skip` lists the module",
    Bypass.REMOVED: "removals are not staged",
}
_ROLLOUT_WARNINGS = {
    RolloutWarning.RELEASED_EARLY: (
        "this releases a held change early to {}",
        "if the held change is bad, revert it first",
    ),
    RolloutWarning.REVERT_DELAYED: (
        "this revert waits behind a held change on {}",
        "to apply the revert at once, also revert the held change",
    ),
    RolloutWarning.SECRET_REMOVED: (
        "the held change removes a secret, so rotating another one releases the change early to {}",
        "finish or revert the rollout before you rotate a secret of these services",
    ),
}
_NO_CHANGES = (OutlineItem("nothing changes"),)


def outline(plan: MeshPlan, *, verbose: bool = True, free_text: bool = True) -> tuple[OutlineItem, ...]:
    """Return the risks, all changed values and the steps. Unless `verbose`, a large plan is brief."""
    values = ValueFilter.of(plan, free_text=free_text)
    risks = _section("risks", map(OutlineItem, _risk_lines(plan, values, verbose=verbose)))
    return (*risks, *_details(plan, values, verbose=verbose)) or _NO_CHANGES


def _command_outline(plan: MeshPlan, *, verbose: bool) -> tuple[OutlineItem, ...]:
    """Return what a command prints: everything if `verbose`, and otherwise each fact once."""
    if verbose:
        return outline(plan)
    values = ValueFilter.of(plan)
    risks = _section("risks", map(OutlineItem, _risk_lines(plan, values, verbose=False)))
    return (*risks, *_brief_items(plan, values)) or (_summary_line(plan),)


def _brief_items(plan: MeshPlan, values: ValueFilter) -> list[OutlineItem]:
    """Return an entry for each changed service or other subject, and then the effects on the mesh."""
    summaries = summarise_plan(with_decisive_values(plan), verbose=False)
    entries = (summary_item(plan, each, values, verbose=False, contents=False) for each in summaries)
    return [*_section("changes", entries), *effect_items(plan), *_rollout_items(plan)]


def effect_items(plan: MeshPlan) -> list[OutlineItem]:
    """Return the effects that no service's entry states."""
    return [
        *_section("warnings", _unchanged_digest_items(plan)),
        *_section("nodes", _examples(plan, node_sentences(plan))),
        *_section("secrets", _examples(plan, secret_sentences(plan))),
        *_section("data", _examples(plan, data_sentences(plan))),
    ]


def _examples(plan: MeshPlan, sentences: Iterable[str]) -> Iterator[OutlineItem]:
    """Yield the sentences or, for many nodes, the first few and the number of the others."""
    lines = list(sentences)
    if len(plan.nodes) > MANY_NODES and len(lines) > MANY_NODES:
        lines[MANY_NODES:] = [f"and {len(lines) - MANY_NODES} more, which `gitmesh plan --verbose` lists"]
    return map(OutlineItem, lines)


def _summary_line(plan: MeshPlan) -> OutlineItem:
    return OutlineItem(heading(plan) + "; `gitmesh plan --verbose` lists every step" * bool(plan.nodes))


def _risk_lines(plan: MeshPlan, values: ValueFilter, *, verbose: bool) -> Iterator[str]:
    """Yield every risk or, for many nodes, every risk to data and examples of the others."""
    most = None if verbose or len(plan.nodes) <= MANY_NODES else _MAX_EXAMPLES
    for category, sentence in risk_sentences(plan, values, most, complete=(Category.DATA,)):
        yield f"{category}: {sentence}"


def _details(plan: MeshPlan, values: ValueFilter, *, verbose: bool) -> tuple[OutlineItem, ...]:
    summaries = summarise_plan(plan, verbose=verbose)
    changes = _section("changes", (summary_item(plan, each, values, verbose=verbose) for each in summaries))
    if not verbose and len(plan.nodes) > MANY_NODES:
        return (*changes, *effect_items(plan), *_rollout_items(plan), _summary_line(plan))
    changes += _section("warnings", _unchanged_digest_items(plan))
    nodes = fold_across_nodes([OutlineItem(node, tuple(_node_items(plan, node))) for node in plan.nodes])
    rest = (OutlineItem(each.line, fold_items(each.below)) for each in _mesh_sections(plan))
    return (*changes, *nodes, *rest)


def _unchanged_digest_items(plan: MeshPlan) -> Iterator[OutlineItem]:
    for each in plan.values:
        if each.same_digest:
            yield OutlineItem(
                f"{each.subject}: the digest is unchanged, so the same image still runs. "
                f"If you edited the tag by hand: gitmesh image pin {each.module}"
            )


def _mesh_sections(plan: MeshPlan) -> list[OutlineItem]:
    """Return the sections that follow the nodes: secrets, data, causes, and dropped and tentative entries."""
    found = _section("every node", (OutlineItem(_describe_step(each)) for each in plan.everywhere))
    found += _section("secrets", (OutlineItem(_describe_secret(each)) for each in plan.secrets))
    found += _section("data", (OutlineItem(_describe_step(each)) for each in plan.kept))
    found += _rollout_items(plan)
    found += _section("because of", _cause_items(plan))
    moved = {old: new for old, new in plan.moved.items() if renamed_id(old, plan.renamed) != new}
    found += _section("moved", (OutlineItem(f"{old} to {new}") for old, new in moved.items()))
    found += _section("dropped from the record", (OutlineItem(each) for each in plan.dropped))
    if not (found or plan.nodes):
        return []
    found += _section(
        "tentative, if no other change is merged first", (OutlineItem(each) for each in plan.tentative)
    )
    return found


def _rollout_items(plan: MeshPlan) -> Iterator[OutlineItem]:
    for module, each in plan.rollout.rollouts.items():
        title = f"rollout of {module}{f', unfinished since deploy {each.since}' if each.since else ''}"
        yield OutlineItem(title, tuple(map(OutlineItem, stage_lines(each))))
    for reason, why in _EXEMPTIONS.items():
        if ids := sorted(id_ for id_, each in plan.rollout.exempt.items() if each is reason):
            yield OutlineItem(f"applied at once, because {why}", (OutlineItem(join_with_and(ids)),))
    yield from _section(
        "applied at once, because node settings and the gitmesh release are not staged",
        map(OutlineItem, plan.rollout.node_settings),
    )
    if plan.rollout.spared:
        title = "not restarted by the revert, because the change was still held"
        yield OutlineItem(title, (OutlineItem(join_with_and(plan.rollout.spared)),))
    for warning, (problem, fix) in _ROLLOUT_WARNINGS.items():
        if ids := sorted(id_ for id_, each in plan.rollout.warnings.items() if each is warning):
            yield OutlineItem(f"warning: {problem.format(join_with_and(ids))}", (OutlineItem(fix),))
    # A plan cannot see whether a node still trusts the approval of its running version.
    rotated = {id_ for each in plan.secrets if each.step.verb is Verb.ROTATE_SECRET for id_ in each.readers}
    # Nothing releases a held replica.
    staged = {module for module, each in plan.rollout.rollouts.items() if not each.is_replicated}
    if ids := sorted(id_ for id_ in rotated.intersection(plan.rollout.held) if module_of(id_) in staged):
        risk = "if the key that approved the running version was replaced, this also releases the held change"
        yield OutlineItem(f"rotated at once, although held: {join_with_and(ids)}", (OutlineItem(risk),))


def _section(title: str, lines: Iterator[OutlineItem]) -> list[OutlineItem]:
    """Return one titled item with `lines` below it, or no item if there are no lines."""
    below = tuple(lines)
    return [OutlineItem(title, below)] if below else []


def _node_items(plan: MeshPlan, node: str) -> Iterator[OutlineItem]:
    for each in plan.nodes[node]:
        yield OutlineItem(
            f"{each.assignment}: {each.change}",
            tuple(OutlineItem(_describe_step(step)) for step in each.steps),
        )


def _describe_step(step: Step) -> str:
    reasons = ("its parameters changed" if each == "asks" else each for each in step.why)
    why = f" ({', '.join(reasons)})" if step.why else ""
    return f"{step.verb.value} {step.subject}{why}"


def _describe_secret(secret: SecretPlan) -> str:
    parts = [_describe_step(secret.step)]
    if secret.applier is not None:
        parts.append(f"set by {secret.applier}")
    if secret.readers:
        parts.append(f"read by {', '.join(secret.readers)}")
    if secret.restarts:
        parts.append(f"restarts {', '.join(secret.restarts)}")
    return "; ".join(parts)


def _cause_items(plan: MeshPlan) -> Iterator[OutlineItem]:
    """Yield an item per changed file, with the assignments that it affects."""
    changed = plan.changed
    for cause in plan.causes:
        count = f"affects {pluralize(len(cause.touches), 'assignment')}"
        below = (
            OutlineItem(f"{each.assignment} {each.why}{'' if each.assignment in changed else ': no steps'}")
            for each in cause.touches
        )
        yield OutlineItem(f"{cause.file} {count}" if cause.touches else cause.file, tuple(below))


# --- output formats ------------------------------------------------------------------------------------


def as_text(plan: MeshPlan, record: str, *, verbose: bool = True, warnings: Iterable[Refusal] = ()) -> str:
    """Render any `warnings` and the plan as indented lines, followed by any note on its `record`."""
    warned = _section("new warnings", map(OutlineItem, warning_lines(plan, warnings)))
    items = [*warned, *_command_outline(plan, verbose=verbose)]
    return "\n".join(_lines_with_record(items, record, verbose=verbose)) + "\n"


def as_review(
    plan: MeshPlan, record: str = "", warnings: Iterable[Refusal] = (), *, verbose: bool = False
) -> str:
    """Render the plan, as `gitmesh plan` prints it, without the final newline."""
    return as_text(plan, record, verbose=verbose, warnings=warnings).removesuffix("\n")


def warning_lines(plan: MeshPlan, warnings: Iterable[Refusal], quote: Quote = str) -> Iterator[str]:
    """Yield a line for each warning. Alike warnings share one."""
    subjects: dict[tuple[str, str], list[str]] = {}
    for each in warnings:
        subjects.setdefault((each.code.value, each.message), []).append(each.subject)
    values = ValueFilter.of(plan)
    for (code, message), names in subjects.items():
        listed = join_with_and(map(quote, names), _MAX_EXAMPLES)
        yield f"{listed}: {quote(values.text(message.replace('`', '')))} ({code})"


def detail_lines(plan: MeshPlan, record: str, *, verbose: bool) -> list[str]:
    """Return the lines of `outline` that follow the risks."""
    details = _details(plan, ValueFilter.of(plan), verbose=verbose)
    return _lines_with_record(details or [OutlineItem(heading(plan))], record, verbose=True)


def _lines_with_record(items: Iterable[OutlineItem], record: str, *, verbose: bool) -> list[str]:
    lines = [line for each in items for line in _indented_lines(each, 0)]
    return [*lines, _record_line(record, verbose=verbose)] if record else lines


def _record_line(record: str, *, verbose: bool) -> str:
    """Return the note on the record. A brief plan has one only if it may be outdated or incomplete."""
    return f"{'record' if verbose else 'deployed state'}: {safe(record)}"


def _indented_lines(branch: OutlineItem, depth: int) -> Iterator[str]:
    yield f"{'  ' * depth}{safe(branch.line)}"
    for each in branch.below:
        yield from _indented_lines(each, depth + 1)


def as_tree(plan: MeshPlan, record: str, width: int, *, verbose: bool = True) -> str:
    """Render the plan as a coloured tree for a terminal of `width` columns."""
    from rich.console import Console  # lazy: not needed for a pipe
    from rich.text import Text
    from rich.tree import Tree

    def grow(tree: Tree, branch: OutlineItem, style: str) -> None:
        """Add `branch` and its descendants to `tree`."""
        below = tree.add(Text(safe(branch.line), style))
        for each in branch.below:
            grow(below, each, _line_colour(each.line))

    buffer = StringIO()
    console = Console(file=buffer, force_terminal=True, color_system="standard", width=width)
    for each in _command_outline(plan, verbose=verbose):
        tree = Tree(Text(safe(each.line), "bold"), guide_style="dim")
        for branch in each.below:
            grow(tree, branch, _line_colour(branch.line))
        console.print(tree)
    if record:
        console.print(Text(_record_line(record, verbose=verbose), "dim"))
    return buffer.getvalue()


_STYLES = {
    "green": ("+ ", "make-", "start ", "begin-", "open-", "ensure-", "serve ", "add-", "learn-", "take-"),
    "yellow": ("recreate ", "reload ", "change-", "move-", "rotate-", "upgrade-", "wait "),
    "red": (
        "- ",
        "data: ",
        "security: ",
        "availability: ",
        "drop-",
        "purge-",
        "stop",
        "close-",
        "retire-",
        "forget-",
    ),
    "cyan": ("keep-", "pull-", "leave-"),
}


def _line_colour(line: str) -> str:
    return next((style for style, verbs in _STYLES.items() if line.startswith(verbs)), "")


def heading(plan: MeshPlan) -> str:
    """Return a one-line count of the plan's changes."""
    changes = sum(map(len, plan.nodes.values()))
    if not changes:
        is_empty = not (plan.risks or plan.differences or plan.public or _mesh_sections(plan))
        return "nothing changes" if is_empty else "no container changes"
    dropped = f", {pluralize(len(plan.dropped), 'service')} removed" if plan.dropped else ""
    return f"{pluralize(changes, 'change')} on {pluralize(len(plan.nodes), 'node')}{dropped}"


def as_json(plan: MeshPlan, base: str | None, head: str | None, record: str) -> dict[str, Json]:
    """Return the plan as version 1 of schemas/plan.json. A commit is None for a working tree."""
    changed, values = plan.changed, ValueFilter.of(plan)
    return {
        "v": 1,
        "result": "planned",
        "base": base,
        "head": head,
        "record": record,
        "risks": [asdict(each) for each in list_risks(plan)],
        "services": [_service_json(each) for each in plan.services],
        "differences": [_difference_json(values.show(each)) for each in plan.differences],
        "nodes": {
            node: [_assignment_json(plan, each) for each in planned] for node, planned in plan.nodes.items()
        },
        **({"public": list(map(_public_json, plan.public))} if plan.public else {}),
        "everywhere": [_step_json(each) for each in plan.everywhere],
        "secrets": [
            {
                **_step_json(each.step),
                "applier": each.applier,
                "readers": list(each.readers),
                "restarts": list(each.restarts),
            }
            for each in plan.secrets
        ],
        "data": [_step_json(each) for each in plan.kept],
        "causes": [
            {
                "file": cause.file,
                "touches": [
                    {
                        "assignment": each.assignment,
                        "why": each.why,
                        "changes": each.assignment in changed,
                    }
                    for each in cause.touches
                ],
            }
            for cause in plan.causes
        ],
        "moved": dict(plan.moved),
        "dropped": list(plan.dropped),
        "tentative": list(plan.tentative),
        "values": [
            {key: value for key, value in asdict(each).items() if key != "module"}
            for each in map(values.released, plan.values)
        ],
        "held": plan.rollout.held,
        "rollouts": [stages_json(*each) for each in plan.rollout.rollouts.items()],
        "rollout-warnings": dict(sorted(plan.rollout.warnings.items())),
        "not-staged": dict(sorted(plan.rollout.exempt.items())),
    }


def _service_json(service: ServiceSummary) -> dict[str, Json]:
    sites = [{"url": each.url, "sign-in": each.sign_in, "allow": list(each.allow)} for each in service.sites]
    return {
        "assignment": service.id,
        "change": service.change.value,
        "was": service.was or None,
        **({"replicas": list(service.replicas)} if service.replicas else {}),
        "sites": sites,
    }


def _difference_json(shown: ShownDifference) -> dict[str, Json]:
    source = shown.source
    place = {
        "scope": source.scope.value,
        "subject": source.subject,
        "parts": list(source.parts),
        "key": source.key,
    }
    return place | ({"lines": list(shown.lines)} if shown.lines else {"old": shown.old, "new": shown.new})


def _assignment_json(plan: MeshPlan, planned: AssignmentPlan) -> dict[str, Json]:
    found: dict[str, Json] = {
        "assignment": planned.assignment,
        "change": planned.change,
        "steps": [_step_json(step) for step in planned.steps],
    }
    if forecast := plan.availability.get(planned.assignment):
        found["availability"] = {"state": forecast.state.value, "why": list(forecast.why)}
    return found


def _step_json(step: Step) -> dict[str, Json]:
    return {"do": step.verb.value, "subject": step.subject, "why": list(step.why)}


def not_planned(outcome: Mapping[str, Json], side: str | None) -> Json:
    """Return the check result that prevented a plan. `side` is "base", "head" or None."""
    return {**outcome, "side": side}


def _public_json(change: PublicChange) -> Json:
    fields = asdict(change)
    nodes = [node for _, node in fields.pop("needs_public")]
    return fields | ({"needs-public": nodes} if nodes else {})
