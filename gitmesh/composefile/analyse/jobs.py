"""Which services of a compose project end by themselves. A node starts a container again when it ends."""

from __future__ import annotations

import re
from collections.abc import Collection

from gitmesh.composefile.analyse.analysis import ImportContext, image_of, is_store
from gitmesh.composefile.analyse.proxy import proxy_settings
from gitmesh.composefile.common.value import ComposeValue, command_line, commands
from gitmesh.composefile.common.words import LISTS, is_worker, words

_ENDS = re.compile(
    r"(?:^|-c)\s*(?:\S*/)?(?:chown|chmod|mkdir|cp|touch|curl|wget|exit|mc (?:mb|anonymous|policy))\s"
    r"|[\s:](?:migrate|db:prepare|migrate deploy|upgrade head|collectstatic)(?: +-\S+)*\s*$"
)
_LOOPS = re.compile(r"\b(?:while (?:true|:)|exec|wait|sleep inf\w*|tail -[fF])(?![\w-])")
_HOST = re.compile(r"(?m)(?://(?:[^\s/]*@)?|@|-h\s*|--host[=\s]|^(?=[\w.-]+:[0-9]))([\w.-]+)")


def find_once(context: ImportContext, public: Collection[str]) -> list[str]:
    """The services that run once: others wait for their end, or they look so, which is asked."""
    once = {part for part in context.project.parts if is_awaited(context, part)}
    parts = {part: value for part, value in context.project.parts.items() if part not in context.servers}
    rest = {part: value for part, value in parts.items() if part not in once and image_of(value)}
    ending = [part for part, value in rest.items() if _may_end(part, value)]
    for part in ending:
        if beside := [each for each in named_by(context, part) if _waits_for(context, each, part)]:
            # As a job it would run either before or after that one, and each would wait for the other.
            why = (
                f"this service connects to `{beside[0]}`, which waits for it, so it stays a container and "
                "restarts whenever it exits; end its command with `sleep infinity`, set `restart: always`, "
                "and import again"
            )
        elif len(ending) < len(rest) and part not in public and _is_errand(context, part):
            once.add(part)
            why = (
                "this service seems to run once, so it becomes a job; if it should keep running, set "
                "`restart: always` and import again"
            )
        else:
            why = "a node restarts this container whenever it exits; if it should run once, move it to `jobs`"
        context.account.ask(parts[part].at, part, why)
    for part in rest:
        if len(rest) > 1 and part not in ending and part not in public and _is_idle(context, part):
            why = (
                "no service uses this container and no `restart` policy keeps it running, but a node "
                "restarts it whenever it exits"
            )
            context.account.ask(
                parts[part].at, part, f"{why}; if it is meant to exit, remove it from the module"
            )
    return [part for part in parts if part in once]


def stores_beside(context: ImportContext, part: str) -> list[str]:
    """The stores that a service in the application's image may use by names that the image has built in."""
    parts = context.project.parts
    images = {image_of(each) for name, each in parts.items() if not (_may_end(name, each) or is_store(each))}
    if image_of(parts[part]) not in images:
        return []
    return [name for name, each in parts.items() if is_store(each) and not _waits_for(context, name, part)]


def _waits_for(context: ImportContext, part: str, other: str) -> bool:
    parts, found = context.project.parts, [part]
    for each in found:
        found += [one for one in parts[each].under("depends_on") if one in parts and one not in found]
    return other in found


def _is_idle(context: ImportContext, part: str) -> bool:
    """Whether nothing in the files says that it keeps running, as of one that only holds an anchor."""
    parts = context.project.parts
    signs = parts[part].map.keys() & {"deploy", "ports", "expose", "healthcheck"}
    serves = _is_kept_running(parts[part]) or is_worker(part) or is_store(parts[part])
    if signs or serves or context.project.runs:
        return False
    return part not in context.dependents and not _is_named(context, part)


def _is_named(context: ImportContext, part: str) -> bool:
    return any(part in named_by(context, other) for other in context.possible_clients[part])


def is_awaited(context: ImportContext, part: str) -> bool:
    conditions = (each.text_at("condition") for each in context.dependents.get(part, ()))
    return "service_completed_successfully" in conditions


def is_passing(context: ImportContext, part: str) -> bool:
    """Whether it is surely not what people reach, since it is there to end."""
    value = context.project.parts[part]
    seems_so = _seems_to_end(part, value) and not any(proxy_settings(value))
    return is_awaited(context, part) or (seems_so and _is_errand(context, part))


def _may_end(part: str, value: ComposeValue) -> bool:
    return value.text_at("restart") == "no" or _seems_to_end(part, value)


def _seems_to_end(part: str, value: ComposeValue) -> bool:
    return bool(words(part) & LISTS["once"] or _has_last_command(value)) and not _is_kept_running(value)


def _is_kept_running(value: ComposeValue) -> bool:
    return value.text_at("restart") in ("always", "unless-stopped")


def _has_last_command(value: ComposeValue) -> bool:
    """Whether its command ends with one that is known to end."""
    script = command_line(value)
    last = re.split(r"&&|[;\n]", script.rstrip("; \n"))[-1]
    return _ENDS.search(last) is not None and _LOOPS.search(script) is None


def _is_errand(context: ImportContext, part: str) -> bool:
    """Whether it is told one thing to do, and serves nobody. A job that never ends holds the others up."""
    parts = context.project.parts
    value = parts[part]
    if context.project.runs or value.under("ports") or value.under("expose"):
        return False
    if words(part) & LISTS["once"]:
        return True
    serves = "healthcheck" in value.map or _is_named(context, part)
    return bool(value.map.keys() & {"command", "entrypoint"}) and not serves and not is_worker(part)


def named_by(context: ImportContext, part: str) -> list[str]:
    """The other services whose host stands in a variable or the command of this one."""
    value = context.project.parts[part]
    texts = (each.text for each in (*value.under("environment").values(), *commands(value)))
    hosts = _HOST.findall("\n".join(texts))
    hosts += [each.text for name, each in value.under("environment").items() if "HOST" in name.upper()]
    named = {context.service_at[each] for each in hosts if each in context.hosts}
    return sorted(named - {part}, key=context.position.__getitem__)
