"""Inspect and apply forge plans. Each function returns the names of the affected settings."""

from gitmesh.forge.base import ForgeChange, ForgePlan, MissingProtection


def changes(plan: ForgePlan) -> list[str]:
    return [each.setting for each in plan if isinstance(each, ForgeChange)]


def missing_protections(plan: ForgePlan) -> list[str]:
    return [each.setting for each in plan if isinstance(each, MissingProtection)]


def apply(plan: ForgePlan) -> list[str]:
    planned = [each for each in plan if isinstance(each, ForgeChange)]
    for each in planned:
        each.apply()
    return [each.setting for each in planned]
