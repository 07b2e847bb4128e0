"""Convert a Compose health check into a module's `health`."""

from __future__ import annotations

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.image_defaults import fetched_page, startup_seconds
from gitmesh.composefile.common.ledger import UnsupportedValueError
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.service_keys import parse_seconds
from gitmesh.composefile.emit.variables import command_without_secrets, rewritten_command_suffix
from gitmesh.core.model.mesh import Json


def put_health(builder: ModuleBuilder, service: str, value: ComposeValue, container: dict[str, Json]) -> str:
    """Write a container's `health`, and return the ledger message. Raises UnsupportedValueError."""
    test = value.get("test")
    if value.text_at("disable") == "true" or [each.text for each in value.items_at("test")] == ["NONE"]:
        return "the health check is disabled"
    times = {
        key: parse_seconds(value.map[key].text)
        for key in ("interval", "timeout", "start_period")
        if value.text_at(key)
    }
    retries = value.text_at("retries")
    if retries and not retries.isdecimal():
        builder.ledger.left_out(
            value.at, f"{service}.healthcheck", "`retries` is not a whole number, so 3 is used"
        )
    tries = int(retries) if retries.isdecimal() else 3
    if test is None or not test.items:
        container["health"] = "image"
        if times or retries:
            why = "the image's health check is used without these timings; add `test` to import them"
            builder.ledger.left_out(value.at, f"{service}.healthcheck", why)
        return "`health`, using the image's health check"
    within = f"{startup_seconds(times, tries)}s"
    timing = f"; its timings only set the startup deadline, {within}" if times or retries else ""
    if request := _http_check(builder, container, test):
        container["health"] = {"http": request, "within": within}
        return f"`health`; the node requests {request['path']} from outside the container{timing}"
    command = _check_command(test)
    written = command_without_secrets(builder, service, command, container, literal=True)
    container["health"] = {"command": written, "within": within}
    return "`health`" + rewritten_command_suffix(command, written) + timing


def known_health_path(analysis: Analysis, service: ComposeValue, port: int) -> str | None:
    """Return the image's known health check path on `port`, or None.

    Options or an entrypoint may move or protect that page, and a failing check rolls a deployment back.
    """
    facts = analysis.facts(service)
    if facts is None or facts.port != port or "entrypoint" in service.map:
        return None
    has_options = any(each.text.startswith("-") for each in service.items_at("command"))
    return None if has_options else facts.health


def _http_check(
    builder: ModuleBuilder, container: dict[str, Json], test: ComposeValue
) -> dict[str, Json] | None:
    """Return an HTTP check if `test` only fetches a page from a published port, otherwise None."""
    page = fetched_page([each.text for each in test.items[1:]])
    if page is None:
        return None
    listens = {builder.requires[name].get("listens"): name for name in container.get("publish", ())}
    if page.port not in listens:  # the node connects from outside the container
        return None
    request: dict[str, Json] = {"port": listens[page.port], "path": page.path}
    if page.is_https:
        request["https"] = True
    return request


def _check_command(test: ComposeValue) -> ComposeValue:
    """Return the arguments that a `test` runs. Raises UnsupportedValueError."""
    how, *words = test.items
    if how.text == "CMD-SHELL":
        return test.with_content([how.with_content("sh"), how.with_content("-c"), *words])
    if how.text != "CMD" or not words:
        raise UnsupportedValueError("`test` must be `CMD` or `CMD-SHELL` followed by a command")
    return test.with_content(words)
