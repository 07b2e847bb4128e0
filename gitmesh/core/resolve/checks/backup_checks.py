"""Find backup exclusions and schedules that cannot work as intended."""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.hosted import is_hosted_by
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.core.model.schedule import RELEASE, TIME_LIST_HINT, misread_time_list
from gitmesh.core.resolve.backups import (
    dumped_requirements,
    exclusions,
    is_application,
    is_dumped,
    saves_before_release,
    why_no_log,
)
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_SECTION = At("mesh.yaml", ("backup",))
_MEMBER = r"(?:\\[^/]|[^\\\]/-])"
_PATTERN = rf"(?:\\[^/]|[^\\\[]|\[\^?+(?:{_MEMBER}(?:-{_MEMBER})?)+\])*"
"""The syntax of Go's path matching, which restic applies to each component of a path."""


def check_backup_exclusions(draft: ResolutionDraft) -> Iterator[Refusal]:
    return _unusable_exclusions(draft.mesh)


def check_continuous_backups(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse the settings that `continuous` cannot honour."""
    mesh, at = draft.mesh, _SECTION.child("continuous")
    if mesh.backup is None or not mesh.backup.continuous:
        return
    if mesh.backup.append_only:
        message = "`continuous` adds a snapshot every minute, which append-only storage could never remove"
        fix = Fix("remove `continuous`, or use versioned storage instead of `append-only`")
        yield Refusal(Code.SCHEMA, at.file, message, at, answers=(fix,))
    for (id_, name), binding in draft.bindings.items():
        server = binding.by
        if server not in mesh.assignments or not is_application(mesh, id_):
            continue
        provision = mesh.modules[module_of(server)].provides.get(binding.requirement.contract)
        is_covered = provision and is_dumped(provision) and why_no_log(mesh, server) == ""
        if is_covered and exclusions(mesh, id_, name) is None:
            message = f"{id_}.{name} is excluded, but `continuous` saves every database of {server}"
            fix = Fix(f"remove the exclusion, or exclude `{server}` too, which ends its continuous backup")
            yield Refusal(Code.SCHEMA, at.file, message, _SECTION.child("exclude"), answers=(fix,))


def backup_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Yield warnings for unusable exclusions, and for schedules that are misread or apply to nothing."""
    if mesh.backup is None:
        return
    yield from _unusable_exclusions(mesh)
    yield from _unknown_exclusions(mesh)
    yield from _time_list_warnings(mesh.backup.schedule, _SECTION.child("schedule"))
    applications: set[str] = set()
    for each in mesh.assignments.values():
        is_server = any(map(is_dumped, mesh.modules[each.module].provides.values()))
        if is_application(mesh, each.id) and not is_server:
            applications |= {each.id, each.module}
    for name, schedule in mesh.backup.schedules.items():
        at = _SECTION.child("schedules", name)
        yield from _time_list_warnings(schedule, at)
        if name not in applications:
            message = f"`{name}` is not an application with scheduled backups"
            fix = suggest(name, sorted(applications), "application")
            yield Refusal(Code.SETTING_UNUSED, at.file, message, at, answers=(fix,))


def release_point_warnings(mesh: Mesh, record: Record) -> Iterator[Refusal]:
    """Warn about each entry of `backup.before-release` that protects less than it seems to."""
    services = [each for each in mesh.assignments.values() if not each.disposable]
    for index, name in enumerate(mesh.backup.before_release if mesh.backup else ()):
        at = _SECTION.child("before-release", index)
        named = [each.id for each in services if each.module == name]
        if not named:
            fix = suggest(name, sorted({each.module for each in services}), "service")
            message = f"`{name}` is not a service with backups, so it gets no restore point"
            yield Refusal(Code.SETTING_UNUSED, at.file, message, at, answers=(fix,))
        for id_ in named:
            if found := _release_point_gap(mesh, record, id_):
                yield Refusal(Code.SETTING_UNUSED, at.file, found[0], at, answers=(Fix(found[1]),))


def _release_point_gap(mesh: Mesh, record: Record, id_: str) -> tuple[str, str] | None:
    """Return why a restore point would not protect the assignment from its release jobs, and the fix."""
    module, entry = mesh.modules[module_of(id_)], record.of(id_)
    if all(each.schedule != RELEASE for each in module.jobs.values()):
        return f"{id_} has no job with `at: release`, so it gets no restore point", "remove this entry"
    dumped = set(dumped_requirements(mesh, record, id_))
    for name, resource in entry.resources.items():
        lacking = f"the restore point before a release of {id_} lacks `{name}`"
        if is_hosted_by(mesh, entry.providers.get(name, ""), resource.contract):
            return f"{lacking}, which is on a hosted server", "use that server's own backups"
        if name in dumped and exclusions(mesh, id_, name) is None:
            return f"{lacking}, which is excluded", "remove it from `backup.exclude`"
    if not saves_before_release(mesh, record, id_):
        return f"{id_} has no data in backups, so it gets no restore point", "remove this entry"
    return None


def unpaused_replica_warnings(mesh: Mesh, record: Record) -> Iterator[Refusal]:
    """Warn if a replicated service's data is consistent only during a pause, which covers just the lead."""
    for lead in mesh.assignments.values() if mesh.backup else ():
        if not lead.replicas:
            continue
        requires = mesh.modules[lead.module].requires
        saved = [
            requires[name]
            for name in dumped_requirements(mesh, record, lead.id)
            if name in requires and exclusions(mesh, lead.id, name) is not None
        ]
        unmarked = [each for each in saved if not each.backup_live]
        buckets = [each.name for each in unmarked if each.contract == "bucket"]
        if len(unmarked) > 1 or buckets:
            names = " and ".join(f"`{each.name}`" for each in unmarked)
            message = f"a backup pauses only the lead, so the replicas can change {names} while it runs"
            answer = Fix("keep data that must match in one database")
            if buckets:
                answer = Fix(f"set `backup-live: true` for `{buckets[0]}` if its objects are written once")
            yield Refusal(Code.REPLICA_UNSAFE, lead.id, message, lead.at.child("replicas"), answers=(answer,))


def _time_list_warnings(schedule: str, at: At) -> Iterator[Refusal]:
    if message := misread_time_list(schedule):
        yield Refusal(Code.SETTING_UNUSED, at.file, message, at.of_value(), answers=(Fix(TIME_LIST_HINT),))


def _unknown_exclusions(mesh: Mesh) -> Iterator[Refusal]:
    """Yield a warning for each entry whose service is not on that node. The loader checks the other names."""
    for index, entry in enumerate(mesh.backup.exclude if mesh.backup else ()):
        owner = entry.partition("/")[0].partition(".")[0]
        if "@" in owner and owner not in mesh.assignments:
            at = _SECTION.child("exclude", index)
            message = f"{owner} is not assigned, so this entry excludes nothing"
            fix = suggest(owner, sorted(mesh.assignments), "service")
            yield Refusal(Code.SETTING_UNUSED, at.file, message, at, answers=(fix,))


def _unusable_exclusions(mesh: Mesh) -> Iterator[Refusal]:
    for index, entry in enumerate(mesh.backup.exclude if mesh.backup else ()):
        data, _, pattern = entry.partition("/")
        owner, _, name = data.partition(".")
        module = mesh.modules.get(module_of(owner))
        if not pattern or module is None or name not in module.requires:
            continue
        if module.requires[name].contract != "directory":
            message = f"{data} is not a directory, so a pattern excludes nothing from it"
            fix = f"remove this entry, or write `{data}` to exclude all of its data"
        elif not re.fullmatch(_PATTERN, pattern):
            message = f"this pattern is malformed, so every backup of {owner} would fail"
            fix = r"write a character class as `[a-z]`, a literal `[` as `\[`, and a backslash as `\\`"
        else:
            continue
        at = _SECTION.child("exclude", index)
        yield Refusal(Code.SCHEMA, at.file, message, at, answers=(Fix(fix),))
