"""Renders `gitmesh status`: a headline, then problems by cause, then the healthy services."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter

from msgspec.structs import replace

from gitmesh.assess import status as by_node
from gitmesh.assess.backups import backups_of, data_at_risk
from gitmesh.assess.causes import Cause, fold_causes, subject_node
from gitmesh.assess.health_warnings import health_warnings
from gitmesh.assess.message_layout import collapse_remarks, without_node
from gitmesh.assess.newer_images import image_notes
from gitmesh.assess.overview import (
    _QUOTES_LAST_LINE,
    Overview,
    deploy_progress,
    describe_cause,
    without_commands,
)
from gitmesh.assess.serving import Serving, serving_versions
from gitmesh.assess.stages import stage_lines
from gitmesh.assess.states import HEALTHY
from gitmesh.assess.status import STOPPED, MeshStatus, NodeStatus
from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.model.codec import encode
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.failed_run import ERROR_EXCERPTS
from gitmesh.core.model.frozen_text import (
    CONFIRM_DATA_PATTERN,
)
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.trait import Trait
from gitmesh.report.screen import PIPE, Screen
from gitmesh.report.status.backups import backup_summary
from gitmesh.report.status.ssh_commands import Ssh, hint_with_ssh, with_ssh
from gitmesh.text.safe import safe
from gitmesh.text.wording import MANY_NODES, join_with_and, pluralize, short_time

_MAX_NOTES = 20
"""The limit for a whole mesh. The status of a single node shows all its notes."""
_EXAMPLES = 3
_INDENT = " " * 9
_EMBEDDED_COMMAND = re.compile(rf"{GUARDED.pattern}|{CONFIRM_DATA_PATTERN}")


def _escape_condition(condition: Condition) -> Condition:
    """Return the condition with the line breaks and control characters that a node sent escaped."""
    subject, message, *lines = map(safe, (condition.subject, condition.message, *condition.lines))
    return replace(condition, subject=subject, message=message, lines=tuple(lines))


def _split_out_commands(text: str) -> Iterator[str]:
    """Yield a message as lines, with each long command indented on its own line."""
    at = 0
    for found in _EMBEDDED_COMMAND.finditer(text) if GUARDED.search(text) else ():
        if words := text[at : found.start()].strip(";, "):
            yield words
        yield f"  {found[0]}"
        at = found.end()
    if rest := text[at:].lstrip(";, "):
        yield rest


def _labelled(label: str, text: str, screen: Screen) -> Iterator[str]:
    return screen.for_message(text).wrap(text, label.ljust(len(_INDENT)), state=label)


def _affected_sites(cause: Cause, overview: Overview) -> list[str]:
    """Return the URLs of the other services that a failure has taken down."""
    if not cause.condition.severity.needs_attention:
        return []
    status, down = overview.status, overview.outages_among(cause.down - {cause.condition.subject})
    return [url for id_ in sorted(down & status.services.keys()) for url in status.services[id_].urls]


def _output_lines(condition: Condition, overview: Overview, *, excerpts: bool) -> Iterator[str]:
    """Yield the failed run's excerpt if it is wanted and reported, or else its summary."""
    if excerpts and condition.excerpt:
        yield from (f"{_INDENT}| {safe(line)}" for line in condition.excerpt)
        return
    if len(condition.lines) > (condition.reason in _QUOTES_LAST_LINE):
        yield from (f"{_INDENT}| {safe(line)}" for line in condition.lines)
    if condition.excerpt:
        yield f"{_INDENT}more output: gitmesh status {safe(condition.subject)}"
    elif overview.narrowed and overview.status.lacks_error_excerpts and (condition.lines or condition.run):
        yield f"{_INDENT}to see more output of later failures, deploy `{ERROR_EXCERPTS}: true` in mesh.yaml"


def _cause_lines(
    cause: Cause, overview: Overview, ssh: Ssh | None, screen: Screen, *, excerpts: bool
) -> Iterator[str]:
    condition, status = cause.condition, overview.status
    escaped = replace(cause, condition=_escape_condition(without_commands(cause).condition))
    text, *effects = describe_cause(escaped, "\n").split("\n")
    first, *ways = (
        with_ssh(each, subject_node(condition.subject), ssh) for each in _split_out_commands(text)
    )
    yield from _labelled(condition.severity, first, screen)
    # Commands and log lines are never wrapped, so that they can be copied.
    yield from (f"{_INDENT}{safe(each)}" for each in ways)
    for progress in status.rollouts if condition.reason.has(Trait.ROLLOUT) else ():
        if progress.module == condition.subject:
            effects += stage_lines(progress.rollout)
    if sites := _affected_sites(cause, overview):
        effects.append(f"affected sites: {join_with_and(sites)}")
    if cause.alike:
        others = list(map(subject_node, cause.alike))
        effects.append(f"the same on {pluralize(len(others), 'more node')}: {join_with_and(others)}")
    for each in effects:
        yield from screen.wrap(each, _INDENT)
    yield from _output_lines(condition, overview, excerpts=excerpts)
    since = [f"since {short_time(condition.since, status.now)}"] if condition.since else []
    page = [f"gitmesh explain {condition.reason}"] if condition.severity.needs_attention else []
    yield from [f"{_INDENT}{'; '.join(since + page)}"] * bool(since or page)
    word = "or" if condition.reason is Reason.ROTATING and not condition.severity.needs_attention else "try"
    yield from (f"{_INDENT}{word}: {safe(hint_with_ssh(each, ssh))}" for each in overview.commands_for(cause))


# --- the whole mesh ------------------------------------------------------------------------------------


def _summarised_cause_lines(
    overview: Overview, ssh: Ssh | None, screen: Screen, *, excerpts: bool
) -> Iterator[str]:
    """Yield the causes, merged across nodes. If many have the same reason, show a few and count the rest."""
    folded = fold_causes(overview.causes)
    for (severity, reason), group in groupby(folded, attrgetter("condition.severity", "condition.reason")):
        causes = list(group)
        shown = _EXAMPLES if len(causes) > MANY_NODES else len(causes)
        for each in causes[:shown]:
            yield from _cause_lines(each, overview, ssh, screen, excerpts=excerpts)
        if rest := [name for each in causes[shown:] for name in (each.condition.subject, *each.alike)]:
            text = f"{len(rest)} more with the reason {reason}: {join_with_and(rest)}"
            yield from _labelled(severity, text, screen)
            yield f"{_INDENT}to list them: gitmesh status --verbose"


def render(
    overview: Overview, ssh: Ssh | None = None, *, verbose: bool = False, screen: Screen = PIPE
) -> str:
    """Render the overview as terminal-safe text (F6), wrapping commands for nodes in `ssh`."""
    status, excerpts = overview.status, overview.narrowed
    every_cause = (
        line
        for each in overview.causes
        for line in _cause_lines(each, overview, ssh, screen, excerpts=excerpts)
    )
    causes = list(
        every_cause if verbose else _summarised_cause_lines(overview, ssh, screen, excerpts=excerpts)
    )
    lists_nodes = verbose or overview.narrowed
    notes: list[str] = []
    for warning in status.warnings:
        if warning not in status.redundant_warnings:
            notes += _labelled("warning", warning, screen)
    notes += _health_warning_lines(status, ssh, screen)
    for note in image_notes(status):
        notes += _labelled("note", note, screen)
    details = list(screen.wrap(_deploy_line(overview), indent=2))
    if lists_nodes:
        from gitmesh.report.status.node_details import node_lines  # imported late to keep `status` fast

        details += node_lines(status, overview.states, ssh, screen)
    else:
        for note in _note_lines(status.nodes):
            notes += _labelled("note", note, screen)
        for state in (HEALTHY, STOPPED):
            details += _services_in_state(overview, state, screen)
    for line in backup_summary(status):
        details += screen.wrap(line, indent=2)
    if status.lacks_webhooks and not (status.alerters or overview.narrowed or status.is_demo):
        details += screen.wrap("alerts are off; to turn them on: gitmesh add alerts", indent=2)
    if status.watcher_command and not overview.narrowed:
        text = f"no node watches the alerting node; to change that: {status.watcher_command}"
        details += screen.wrap(text, indent=2)
    scope = " (selected services)" if overview.narrowed else ""
    headline = list(screen.wrap(overview.summary, f"{status.mesh}{scope}: "))
    return "\n\n".join("\n".join(part) for part in (headline, causes, notes, details) if part) + "\n"


def attention_lines(
    overview: Overview, ssh: Ssh | None, screen: Screen, *, excerpts: bool, is_done: bool
) -> Iterator[str]:
    """Yield the part of the status that a wait ends with: its causes, and what the change may have added."""
    status = overview.status
    for each in overview.impaired:
        yield from screen.wrap(each.headline)
    yield from _summarised_cause_lines(overview, ssh, screen, excerpts=excerpts)
    # These warnings follow from main's trust roots and revocations, unlike those about expiries.
    services = [id_ for node in status.nodes for id_ in node.assignments]
    for warning in status.unpublished:
        is_selected = not overview.narrowed or any(id_ in warning for id_ in services)
        if is_selected and warning not in status.redundant_warnings:
            yield from _labelled("warning", warning, screen)
    if not is_done:  # a full disk may be the cause
        yield from _health_warning_lines(status, ssh, screen)
    for note in _note_lines(status.nodes) if overview.narrowed else ():
        yield from _labelled("note", note, screen)


def _health_warning_lines(status: MeshStatus, ssh: Ssh | None, screen: Screen) -> Iterator[str]:
    for each in health_warnings(status):
        yield from _labelled("warning", each.text, screen)
        yield f"{_INDENT}try: {safe(hint_with_ssh(each.hint, ssh))}"


def unpublished_lines(edits: Sequence[str], command: str, screen: Screen) -> list[str]:
    """Return the warning about `edits` that only this clone has, and the `command` that publishes them."""
    text = f"this clone has unpublished edits: {join_with_and(edits, 12)}"
    return [*_labelled("warning", text, screen), f"{_INDENT}to publish them: {safe(command)}"]


def diagnosis_lines(status: MeshStatus, names: Sequence[str]) -> list[str]:
    """Return the commands that show what reports lack, if one of `names` is a service with a route."""
    routed = {name for id_, facts in status.services.items() if facts.urls for name in (id_, module_of(id_))}
    chosen = [name for name in dict.fromkeys(names) if name in routed]
    if not chosen:
        return []
    name = "NAME" if chosen[1:] else chosen[0]
    requests = f"failed requests: gitmesh logs {name} --requests --errors"
    return [
        *(() if status.lacks_request_log else (requests,)),
        f"live usage:      gitmesh top {name}",
        f"deployments:     gitmesh history {name}",
    ]


def _note_lines(nodes: Sequence[NodeStatus]) -> list[str]:
    """Return the remarks of nodes and assignments, merging those that several nodes share."""
    alike: dict[str, list[tuple[str, str]]] = {}
    for node in nodes:
        notes = [
            f"{id_}: {each}" for id_, remarks in node.remarks.items() for each in collapse_remarks(remarks)
        ]
        notes += [f"{node.node}: {each}" for each in collapse_remarks(node.notes)]
        for each in notes:
            alike.setdefault(without_node(each, node.node), []).append((node.node, each))
    lines = [
        first + (f" (the same on {join_with_and(node for node, _ in rest)})" if rest else "")
        for (_, first), *rest in alike.values()
    ]
    more = [f"and {len(lines) - _MAX_NOTES} more: gitmesh status NODE"] if len(lines) > _MAX_NOTES else []
    return lines[:_MAX_NOTES] + more


def _deploy_line(overview: Overview) -> str:
    """Return the line that shows when the deployment was approved and where it is accepted and healthy."""
    status = overview.status
    nodes, accepted, healthy = deploy_progress(overview)
    approved = short_time(status.approved, status.now)
    line = f"deploy {status.seq} of commit {status.commit[:12]}: approved {approved}"
    if not nodes:
        return line
    line += f", accepted by {_describe_subset(accepted, nodes)}"
    previous = [id_ for id_, each in serving_versions(status).items() if each is Serving.PREVIOUS]
    if healthy or not previous:  # "healthy on no node" would suggest an outage
        line += f", healthy on {_describe_subset(healthy, nodes)}"
    return f"{line}; still serving the previous version: {join_with_and(previous)}" if previous else line


def _describe_subset(subset: Sequence[str], nodes: Sequence[str]) -> str:
    """Describe a subset of `nodes` by listing its members or the exceptions, whichever is shorter."""
    members = set(subset)
    others = [each for each in nodes if each not in members]
    if not subset:
        return "no node"
    if not others and len(nodes) > 1:
        return "all nodes"
    return join_with_and(subset) if len(subset) <= max(len(others), 1) else f"all but {join_with_and(others)}"


def _services_in_state(overview: Overview, state: str, screen: Screen) -> Iterator[str]:
    modules: dict[str, list[str]] = {}
    for node in overview.status.nodes:
        for id_ in node.assignments:
            if overview.states[id_] == state:
                modules.setdefault(module_of(id_), []).append(id_)
    names = [
        ids[0] if len(ids) == 1 else f"{name} on {len(ids)} nodes" for name, ids in sorted(modules.items())
    ]
    if names:
        yield from screen.wrap(join_with_and(names, 12), f"{state}: ", state)


def _backups_json(status: MeshStatus) -> dict[str, Json]:
    found = {"can-lose": data_at_risk(status), "logs": backups_of(status).logs}
    return {key: encode(value, strict=True) for key, value in found.items() if value}


def as_json(overview: Overview) -> Json:
    """Return the complete overview as version 1 of schemas/status.json."""
    status = overview.status
    _, accepted, running = deploy_progress(overview)
    return by_node.as_json(status) | {
        "summary": overview.summary,
        "wrong": overview.wrong,
        "approved": status.approved,
        **({"replicated": [each.as_json() for each in overview.replicated]} if overview.replicated else {}),
        **_backups_json(status),
        "taken": accepted,
        "running": running,
        "health-warnings": [
            {"key": each.key, "node": each.node, "text": each.text, "command": str(each.hint)}
            for each in health_warnings(status)
        ],
        "causes": [
            {
                **_condition_json(each.condition),
                "text": describe_cause(each),
                "commands": list(map(str, overview.commands_for(each))),
                "affects": list(each.affects),
                "follow": list(map(_condition_json, each.follow)),
            }
            for each in overview.causes
        ],
    }


def _condition_json(condition: Condition) -> dict[str, Json]:
    return {
        "subject": condition.subject,
        "severity": str(condition.severity),
        "reason": str(condition.reason),
        "message": condition.message,
        "since": condition.since,
        "on": condition.on,
        "lines": list(condition.lines),
        **({"run": encode(condition.run, strict=True)} if condition.run else {}),
    }
