"""Turn the frozen phrases of a node's conditions into typed facts, once, when its report is read. Pure.

A report has no fields for these facts, because the previous release rejects a report with an unknown key.
"""

from __future__ import annotations

import re

from msgspec.structs import astuple, replace

from gitmesh.core.model.condition import NO_FACTS, Condition, ConditionFacts, Reason
from gitmesh.core.model.frozen_text import (
    ADMIN_PASSWORD_REJECTED,
    VAULT_ERROR_PREFIX,
    needs_vault_recovery,
    parse_failed_job,
    parse_pause,
)
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.trait import Trait
from gitmesh.text.program_errors import REGISTRY_RATE_LIMITED
from gitmesh.trust.documents import Report


class _ConditionWithFacts(Condition, frozen=True):
    """A subclass, so that `facts` cannot become a key of the report."""

    facts: ConditionFacts = NO_FACTS


def with_facts(condition: Condition) -> Condition:
    """Return a reported condition with the facts that its message states."""
    message = condition.message
    facts = replace(
        _facts_of_reason(condition),
        needs_vault_recovery=needs_vault_recovery(message),
        is_vault_error=message.startswith(VAULT_ERROR_PREFIX),
        is_admin_rejected=ADMIN_PASSWORD_REJECTED in message,
    )
    if facts == condition.facts:
        return condition
    return replace(_ConditionWithFacts(*astuple(condition)), facts=facts)


def _facts_of_reason(condition: Condition) -> ConditionFacts:
    message = condition.message
    match condition.reason:
        case Reason.PROVIDER_REFUSED if " --fresh " in message:
            restore = re.search(rf"gitmesh restore {re.escape(condition.subject)}\.[\w-]+ DUMP", message)
            return ConditionFacts(is_data_lost=True, restore_command=restore[0] if restore else "")
        case Reason.IMAGE_UNAVAILABLE:
            return ConditionFacts(is_rate_limited=bool(REGISTRY_RATE_LIMITED.search(message)))
        case Reason.JOB_FAILED:
            return ConditionFacts(job=parse_failed_job(message))
        case Reason.FIREWALL_DROPS:
            return ConditionFacts(blocked=tuple(re.findall(r"(?<![\w-])[\w-]+@[\w-]+", message)))
        case Reason.AWAITS_CERTIFICATE:
            return ConditionFacts(hosts=frozenset(re.findall(r"[\w.-]+", message)))
        case Reason.ASSIGNMENT_PAUSED:
            return ConditionFacts(detail=parse_pause(message))
        case reason if reason.has(Trait.UNREACHABLE):
            return ConditionFacts(detail=message.partition(": ")[2])
    return NO_FACTS


def with_certificate_owners(condition: Condition, report: Report) -> list[Condition]:
    """Name the services that lack a certificate. Before release 0.7.0, only an edge's waits tell them."""
    is_unowned = condition.reason is Reason.AWAITS_CERTIFICATE and not condition.on
    waits = [each for each in report.waiting if is_unowned and condition.message.endswith(each.on)]
    return [replace(condition, on=assignment_of(each.requirement)) for each in waits] or [condition]
