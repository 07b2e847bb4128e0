"""Find the services that exit by design. They must become jobs, because a node restarts containers."""

from __future__ import annotations

import re

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.proxy import proxy_settings
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.services import image_of, is_store
from gitmesh.composefile.common.value import ComposeValue, command_line, commands
from gitmesh.composefile.common.words import LISTS, is_worker, words

_ENDS = re.compile(
    r"(?:^|-c)\s*(?:\S*/)?(?:chown|chmod|mkdir|cp|touch|curl|wget|exit|mc (?:mb|anonymous|policy))\s"
    r"|[\s:](?:migrate|db:prepare|migrate deploy|upgrade head|collectstatic)(?: +-\S+)*\s*$"
)
_LOOPS = re.compile(r"\b(?:while (?:true|:)|exec|wait|sleep inf\w*|tail -[fF])(?![\w-])")
_HOST = re.compile(r"(?m)(?://(?:[^\s/]*@)?|@|-h\s*|--host[=\s]|^(?=[\w.-]+:[0-9]))([\w.-]+)")


def find_once(analysis: Analysis, ledger: Ledger) -> tuple[str, ...]:
    """Return the services that others wait to complete or that appear to run once, and record each guess."""
    once = {part for part in analysis.project.parts if is_awaited(analysis, part)}
    parts = {part: value for part, value in analysis.project.parts.items() if part not in analysis.servers}
    rest = {part: value for part, value in parts.items() if part not in once and image_of(value)}
    ending = [part for part, value in rest.items() if _may_end(part, value)]
    for part in ending:
        if beside := [each for each in named_by(analysis, part) if _waits_for(analysis, each, part)]:
            # As a job, it would deadlock with the service that it connects to.
            why = (
                f"this service connects to `{beside[0]}`, which waits for it, so it stays a container and "
                "restarts whenever it exits; end its command with `sleep infinity`, set `restart: always`, "
                "and import again"
            )
        elif len(ending) < len(rest) and part not in analysis.public and _is_errand(analysis, part):
            once.add(part)
            why = (
                "this service seems to run once, so it becomes a job; if it should keep running, set "
                "`restart: always` and import again"
            )
        else:
            why = "a node restarts this container whenever it exits; if it should run once, move it to `jobs`"
        ledger.ask(parts[part].at, part, why)
    for part in rest:
        if len(rest) > 1 and part not in ending and part not in analysis.public and _is_idle(analysis, part):
            why = (
                "no service uses this container and no `restart` policy keeps it running, but a node "
                "restarts it whenever it exits"
            )
            ledger.ask(parts[part].at, part, f"{why}; if it is meant to exit, remove it from the module")
    return tuple(part for part in parts if part in once)


def stores_beside(analysis: Analysis, part: str) -> list[str]:
    """Return the data stores that a job in the application's image may reach by built-in host names."""
    parts = analysis.project.parts
    images = {image_of(each) for name, each in parts.items() if not (_may_end(name, each) or is_store(each))}
    if image_of(parts[part]) not in images:
        return []
    return [name for name, each in parts.items() if is_store(each) and not _waits_for(analysis, name, part)]


def _waits_for(analysis: Analysis, part: str, other: str) -> bool:
    """Return whether `service` is `other` or depends on it, directly or indirectly."""
    parts, found = analysis.project.parts, [part]
    for each in found:
        found += [one for one in parts[each].under("depends_on") if one in parts and one not in found]
    return other in found


def _is_idle(analysis: Analysis, part: str) -> bool:
    """Return whether nothing suggests that a service keeps running, as when it only holds a YAML anchor."""
    parts = analysis.project.parts
    signs = parts[part].map.keys() & {"deploy", "ports", "expose", "healthcheck"}
    serves = _is_kept_running(parts[part]) or is_worker(part) or is_store(parts[part])
    if signs or serves or analysis.project.runs:
        return False
    return part not in analysis.dependents and not _is_named(analysis, part)


def _is_named(analysis: Analysis, part: str) -> bool:
    return any(part in named_by(analysis, other) for other in analysis.possible_clients[part])


def is_awaited(analysis: Analysis, part: str) -> bool:
    """Return whether another service waits for this one to complete successfully."""
    conditions = (each.text_at("condition") for each in analysis.dependents.get(part, ()))
    return "service_completed_successfully" in conditions


def is_passing(analysis: Analysis, part: str) -> bool:
    """Return whether a service is clearly meant to exit, and so cannot be the public one."""
    value = analysis.project.parts[part]
    seems_so = _seems_to_end(part, value) and not any(proxy_settings(value))
    return is_awaited(analysis, part) or (seems_so and _is_errand(analysis, part))


def _may_end(part: str, value: ComposeValue) -> bool:
    return value.text_at("restart") == "no" or _seems_to_end(part, value)


def _seems_to_end(part: str, value: ComposeValue) -> bool:
    return bool(words(part) & LISTS["once"] or _has_last_command(value)) and not _is_kept_running(value)


def _is_kept_running(value: ComposeValue) -> bool:
    return value.text_at("restart") in ("always", "unless-stopped")


def _has_last_command(value: ComposeValue) -> bool:
    """Return whether a service's script ends with a command that is known to exit."""
    script = command_line(value)
    last = re.split(r"&&|[;\n]", script.rstrip("; \n"))[-1]
    return _ENDS.search(last) is not None and _LOOPS.search(script) is None


def _is_errand(analysis: Analysis, part: str) -> bool:
    """Return whether a service runs one task and has no clients. A job that never exits blocks the others."""
    parts = analysis.project.parts
    value = parts[part]
    if analysis.project.runs or value.under("ports") or value.under("expose"):
        return False
    if words(part) & LISTS["once"]:
        return True
    serves = "healthcheck" in value.map or _is_named(analysis, part)
    return bool(value.map.keys() & {"command", "entrypoint"}) and not serves and not is_worker(part)


def named_by(analysis: Analysis, part: str) -> list[str]:
    """Return the other services whose host name appears in this service's variables or command."""
    value = analysis.project.parts[part]
    texts = (each.text for each in (*value.under("environment").values(), *commands(value)))
    hosts = _HOST.findall("\n".join(texts))
    hosts += [each.text for name, each in value.under("environment").items() if "HOST" in name.upper()]
    named = {analysis.service_by_host[each] for each in hosts if each in analysis.hosts}
    return sorted(named - {part}, key=analysis.position.__getitem__)
