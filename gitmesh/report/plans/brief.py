"""Select what a reviewer must see of a plan. `--verbose` and a comment's folded part have the rest. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.revision import IMAGE_LISTS
from gitmesh.core.plan.differences import Difference, Scope
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.summaries import ServiceChange, ServiceSummary
from gitmesh.text.wording import join_with_and

_SECRET_CHOICES = ("supplied value", "secret's max-age")
_WIRING = ("provides.", "pins.", "auto-use")
"""The keys of a new service that repeat its module or its providers."""
_STATED_BY_CHANGE = {
    ServiceChange.STOPPED: "stopped",
    ServiceChange.RESUMED: "stopped",
    ServiceChange.MOVED: "as",
}
_DATA_SENTENCES = {
    Verb.KEEP_DATA: "{} is kept",
    Verb.CHANGE_ADDRESS: "{} gets a new address",
    Verb.LEAVE_PROVIDER: "{} leaves its provider",
    Verb.SAVE_LOG: "{} is backed up continuously",
    Verb.SKIP_LOG: "{} has only its restore points",
}
"""The data steps that are not risks. A new service's empty data needs no mention."""


def with_decisive_values(plan: MeshPlan) -> MeshPlan:
    """Return the plan without new services' defaults, and without values that repeat another fact."""
    services = {each.id: each for each in plan.services}
    by_subject: dict[tuple[Scope, str], list[Difference]] = {}
    for each in plan.differences:
        # The registry's lists repeat the images of other services.
        if not each.key.endswith(IMAGE_LISTS):
            by_subject.setdefault((each.scope, each.subject), []).append(each)
    decisive: list[Difference] = []
    for (scope, subject), differences in by_subject.items():
        if scope is Scope.SERVICE and subject in services:
            decisive += _service_values(services[subject], differences)
        elif scope is Scope.MESH:
            decisive += _mesh_values(plan, differences)
        else:
            decisive += differences
    return replace(plan, differences=tuple(decisive))


def _service_values(service: ServiceSummary, differences: Sequence[Difference]) -> list[Difference]:
    if service.change is ServiceChange.NEW:
        ports = [each for each in differences if each.key.startswith("port ")]
        shown = [each for each in differences if _describes_new_service(service, each)]
        shown += ports if len(ports) > len(service.sites) else ()  # otherwise the sites say it all
    else:
        stated = _STATED_BY_CHANGE.get(service.change)
        settings = [each for each in differences if not each.parts]
        unstated = (each for each in differences if each.parts or each.key != stated)
        shown = [each for each in unstated if not _follows_from_settings(service, each, settings)]
        shown = [each for each in shown if not _repeats_other_key(each, differences)]
    return sorted(_with_named_secrets(service, shown), key=lambda each: each.key != "image")


def _with_named_secrets(service: ServiceSummary, differences: Sequence[Difference]) -> list[Difference]:
    """Show a variable's secret under the name that the operator knows, instead of in a line of its own."""
    merged = list(differences)
    for supplied in (each for each in differences if each.key == "supplied value"):
        references = [f"${{{service.id}.{part}}}" for part in supplied.parts]
        old, new = (name and f"the secret {name}" for name in (supplied.old, supplied.new))
        variables = [each for each in merged if each.old in references or each.new in references]
        for each in variables:
            was = old if each.old in references else each.old
            now = new if each.new in references else each.new
            has_plain_side = not {each.old, each.new} <= {None, *references}
            merged[merged.index(each)] = replace(each, old=was, new=now, is_text=has_plain_side)
        if len(variables) >= len(references):
            merged.remove(supplied)
    return merged


def _describes_new_service(service: ServiceSummary, difference: Difference) -> bool:
    """Return whether a value is an image, an address, a provider or the operator's choice."""
    key = difference.key
    if not difference.parts:
        is_in_heading = key.endswith(".name") and f"https://{difference.new}" in _urls(service)
        return not (is_in_heading or key in service.defaults or key.startswith(_WIRING))
    name = key.removeprefix("env ").removeprefix("env-file ").removeprefix("limits.")
    return key == "image" or key in _SECRET_CHOICES or name in service.chosen


def _repeats_other_key(difference: Difference, differences: Sequence[Difference]) -> bool:
    """Return whether a pin only repeats the new provider, or the owner of secret files the new user."""
    if difference.key == "reads-as":
        key, values = "user", (difference.new, (difference.new or "").partition(":")[0] or None)
    elif difference.key.startswith("pins."):
        key, values = f"provider of {difference.key.removeprefix('pins.')}", (difference.new, difference.new)
    else:
        return False
    return any(
        (each.key, each.parts) == (key, difference.parts) and each.new in values for each in differences
    )


def _urls(service: ServiceSummary) -> list[str]:
    return [each.url for each in service.sites]


def _follows_from_settings(
    service: ServiceSummary, variable: Difference, settings: Sequence[Difference]
) -> bool:
    """Return whether a changed setting explains a variable's whole change, in all its containers."""
    for setting in settings if variable.parts else ():
        requirement = setting.key.partition(".")[0]
        if all((part, variable.key, requirement) in service.reads for part in variable.parts):
            if (variable.old, variable.new) == (setting.old, setting.new):
                return True
            if variable.old and setting.old and setting.new:
                return variable.old.replace(setting.old, setting.new) == variable.new
    return False


def _mesh_values(plan: MeshPlan, differences: Sequence[Difference]) -> list[Difference]:
    """Omit the counter that requests a stated rotation, and the permission for a stated removal."""
    rotations = (each.step for each in plan.secrets if each.step.verb is Verb.ROTATE_SECRET)
    stated = {f"rotations.{each.subject}" for each in rotations}
    removed = {*plan.dropped, *map(node_of, plan.dropped)}
    for each in differences:
        if each.key == "allow.drop" and _words(each.new) - _words(each.old) <= removed:
            stated.add(each.key)
    return [each for each in differences if each.key not in stated]


def _words(value: str | None) -> set[str]:
    return set(re.findall(r"[\w@.-]+", value or ""))


def node_sentences(plan: MeshPlan) -> Iterator[str]:
    """Yield what happens to the nodes themselves, unless a changed setting already says it."""
    for step in plan.everywhere:
        if step.verb is Verb.CHANGE_NODE:
            yield _with_reasons(f"every node: {step.subject}", step.why)
    settings = {each.key for each in plan.differences if each.scope in (Scope.MESH, Scope.NODE)}
    nodes: dict[Step, list[str]] = {}
    for node, planned in plan.nodes.items():
        for step in (step for each in planned for step in each.steps):
            if step.verb is Verb.CHANGE_NODE and step.subject not in settings:
                nodes.setdefault(step, []).append(node)
    for step, names in nodes.items():
        yield _with_reasons(f"{join_with_and(names)}: {step.subject}", step.why)


def secret_sentences(plan: MeshPlan) -> Iterator[str]:
    """Yield the new values that no service's entry names, and each warning about a secret."""
    named = {each.id for each in plan.services if each.rotated}
    for secret in plan.secrets:
        step = secret.step
        is_rotated = step.verb is Verb.ROTATE_SECRET
        if is_rotated or (step.verb is Verb.TAKE_SECRET and step.why):
            is_named = bool(is_rotated or secret.restarts) and not named.isdisjoint(secret.readers)
            # A single reason only says that the value is new.
            warnings = step.why if step.why[1:] else ()
            if warnings or not is_named:
                yield _with_reasons(f"{step.subject} gets a new value", warnings)
        elif step.verb is Verb.DROP_SECRET and step.why and assignment_of(step.subject) not in plan.dropped:
            yield _with_reasons(f"{step.subject} is no longer used", step.why)


def data_sentences(plan: MeshPlan) -> Iterator[str]:
    shown = with_decisive_values(plan).differences if plan.kept else ()
    for step in plan.kept:
        if step.verb is Verb.CHANGE_ADDRESS and _shows_address(step, shown):
            continue
        if sentence := _DATA_SENTENCES.get(step.verb):
            yield _with_reasons(sentence.format(step.subject), step.why)


def _shows_address(step: Step, shown: Iterable[Difference]) -> bool:
    """Return whether the service's own entry already has the step's new address."""
    service, address = assignment_of(step.subject), step.why[-1].split()[1]
    return any(each.subject == service and address in (each.new or "") for each in shown)


def _with_reasons(sentence: str, reasons: Collection[str]) -> str:
    return f"{sentence} ({', '.join(reasons)})" if reasons else sentence
