"""Find the services that exit by design. They must become jobs, because a node restarts containers."""

from __future__ import annotations

import re

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.proxy import proxy_settings
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.services import image_of, is_store
from gitmesh.composefile.common.value import ComposeValue, command_line, command_words
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import is_worker, words

_EXITING_COMMAND = re.compile(
    r"(?:^|-c)\s*(?:\S*/)?(?:chown|chmod|mkdir|cp|touch|curl|wget|exit|mc (?:mb|anonymous|policy))\s"
    r"|[\s:](?:migrate|db:prepare|migrate deploy|upgrade head|collectstatic)(?: +-\S+)*\s*$"
)
_LOOPS = re.compile(r"\b(?:while (?:true|:)|exec|wait|sleep inf\w*|tail -[fF])(?![\w-])")
_HOST = re.compile(r"(?m)(?://(?:[^\s/]*@)?|@|-h\s*|--host[=\s]|^(?=[\w.-]+:[0-9]))([\w.-]+)")


def find_jobs(analysis: Analysis, ledger: Ledger) -> tuple[str, ...]:
    """Return the services that others wait to complete or that appear to run once, and record each guess."""
    once = {service for service in analysis.project.services if is_awaited(analysis, service)}
    services = {
        service: value
        for service, value in analysis.project.services.items()
        if service not in analysis.servers
    }
    rest = {service: value for service, value in services.items() if service not in once and image_of(value)}
    ending = [service for service, value in rest.items() if _may_exit(service, value)]
    for service in ending:
        if dependents := [
            each for each in referenced_services(analysis, service) if _depends_on(analysis, each, service)
        ]:
            # As a job, it would deadlock with the service that it connects to.
            why = (
                f"this service connects to `{dependents[0]}`, which waits for it, "
                "so it stays a container and "
                "restarts whenever it exits; end its command with `sleep infinity`, set `restart: always`, "
                "and import again"
            )
        elif (
            len(ending) < len(rest) and service not in analysis.public and _is_one_off_task(analysis, service)
        ):
            once.add(service)
            why = (
                "this service seems to run once, so it becomes a job; if it should keep running, set "
                "`restart: always` and import again"
            )
        else:
            why = "a node restarts this container whenever it exits; if it should run once, move it to `jobs`"
        ledger.ask(services[service].at, service, why)
    for service in rest:
        if (
            len(rest) > 1
            and service not in ending
            and service not in analysis.public
            and _is_idle(analysis, service)
        ):
            why = (
                "no service uses this container and no `restart` policy keeps it running, but a node "
                "restarts it whenever it exits"
            )
            ledger.ask(
                services[service].at, service, f"{why}; if it is meant to exit, remove it from the module"
            )
    return tuple(service for service in services if service in once)


def implicit_stores(analysis: Analysis, service: str) -> list[str]:
    """Return the data stores that a job in the application's image may reach by built-in host names."""
    services = analysis.project.services
    images = {
        image_of(each) for name, each in services.items() if not (_may_exit(name, each) or is_store(each))
    }
    if image_of(services[service]) not in images:
        return []
    return [
        name for name, each in services.items() if is_store(each) and not _depends_on(analysis, name, service)
    ]


def _depends_on(analysis: Analysis, service: str, other: str) -> bool:
    """Return whether `service` is `other` or depends on it, directly or indirectly."""
    services, found = analysis.project.services, [service]
    for each in found:
        found += [one for one in services[each].under("depends_on") if one in services and one not in found]
    return other in found


def _is_idle(analysis: Analysis, service: str) -> bool:
    """Return whether nothing suggests that a service keeps running, as when it only holds a YAML anchor."""
    services = analysis.project.services
    signs = services[service].map.keys() & {"deploy", "ports", "expose", "healthcheck"}
    serves = _always_restarts(services[service]) or is_worker(service) or is_store(services[service])
    if signs or serves or analysis.project.is_running:
        return False
    return service not in analysis.dependents and not _has_clients(analysis, service)


def _has_clients(analysis: Analysis, service: str) -> bool:
    return any(
        service in referenced_services(analysis, other) for other in analysis.possible_clients[service]
    )


def is_awaited(analysis: Analysis, service: str) -> bool:
    """Return whether another service waits for this one to complete successfully."""
    conditions = (each.text_at("condition") for each in analysis.dependents.get(service, ()))
    return "service_completed_successfully" in conditions


def is_short_lived(analysis: Analysis, service: str) -> bool:
    """Return whether a service is clearly meant to exit, and so cannot be the public one."""
    value = analysis.project.services[service]
    seems_so = _seems_to_exit(service, value) and not any(proxy_settings(value))
    return is_awaited(analysis, service) or (seems_so and _is_one_off_task(analysis, service))


def _may_exit(service: str, value: ComposeValue) -> bool:
    """Return whether a service has `restart: no`, or its name or command suggests that it exits."""
    return value.text_at("restart") == "no" or _seems_to_exit(service, value)


def _seems_to_exit(service: str, value: ComposeValue) -> bool:
    return bool(words(service) & WORD_LISTS["once"] or _has_exiting_command(value)) and not _always_restarts(
        value
    )


def _always_restarts(value: ComposeValue) -> bool:
    return value.text_at("restart") in ("always", "unless-stopped")


def _has_exiting_command(value: ComposeValue) -> bool:
    """Return whether a service's script ends with a command that is known to exit."""
    script = command_line(value)
    last = re.split(r"&&|[;\n]", script.rstrip("; \n"))[-1]
    return _EXITING_COMMAND.search(last) is not None and _LOOPS.search(script) is None


def _is_one_off_task(analysis: Analysis, service: str) -> bool:
    """Return whether a service runs one task and has no clients. A job that never exits blocks the others."""
    services = analysis.project.services
    value = services[service]
    if analysis.project.is_running or value.under("ports") or value.under("expose"):
        return False
    if words(service) & WORD_LISTS["once"]:
        return True
    serves = "healthcheck" in value.map or _has_clients(analysis, service)
    return bool(value.map.keys() & {"command", "entrypoint"}) and not serves and not is_worker(service)


def referenced_services(analysis: Analysis, service: str) -> list[str]:
    """Return the other services whose host name appears in this service's variables or command."""
    value = analysis.project.services[service]
    texts = (each.text for each in (*value.under("environment").values(), *command_words(value)))
    hosts = _HOST.findall("\n".join(texts))
    hosts += [each.text for name, each in value.under("environment").items() if "HOST" in name.upper()]
    named = {analysis.hosts[each].service for each in hosts if each in analysis.hosts}
    return sorted(named - {service}, key=analysis.position.__getitem__)
