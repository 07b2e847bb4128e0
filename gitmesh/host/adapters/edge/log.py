"""Caddy's logging configuration: the request log, and a quieter container output. Pure.

Requests go to a file, because reports quote a container's output. An entry has a label instead of Caddy's
`request` field, so no header or query can reach it. Filtering that field's parts also costs much more.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Any

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.request_log import PROBE_AGENT, REQUEST_LOG_FOLDER
from gitmesh.host.adapters.edge.routes import NOT_FOUND_GROUP, create_object, nested_object, routing_servers

CURRENT_FILE = "requests.log"
"""Caddy renames a full file to `requests-TIME.log`."""
PROBE_SUFFIX = "+probe"
_ROLLING = {"roll_size_mb": 10, "roll_keep": 4, "roll_keep_days": 30, "roll_gzip": False}

_NAME = "gitmesh_requests"
_LOGGER = f"http.log.access.{_NAME}"
_SERVER_LOGS = {"default_logger_name": _NAME}
_ADMIN_LOGGER = "admin.api"
_LABEL = "{http.auth.user.id}"
"""The placeholder that Caddy logs as `user_id`. Unlike `log_append`, it works before Caddy 2.8."""
_REQUEST = "{http.request.orig_method} {http.request.host} {http.request.orig_uri.path}"

_DELETE = {"filter": "delete"}
_REQUEST_ENCODER: Json = {
    "format": "filter",
    "wrap": {"format": "json", "message_key": "", "level_key": "", "name_key": ""},
    "fields": dict.fromkeys(("request", "resp_headers", "bytes_read", "size"), _DELETE),
}
_OUTPUT_ENCODER: Json = {"format": "filter", "wrap": {"format": "json"}, "fields": {"request": _DELETE}}
"""Caddy's error lines would quote the request. It also encodes every request in advance for them."""


def label_handler(identity: str) -> Json:
    """Return the handler that labels a log entry with its route's identity, the method, host and path."""
    return {
        "handler": "map",
        "source": "{http.request.header.User-Agent}",
        "destinations": [_LABEL],
        "mappings": [{"input": PROBE_AGENT, "outputs": [f"{identity}{PROBE_SUFFIX} {_REQUEST}"]}],
        "defaults": [f"{identity} {_REQUEST}"],
    }


def has_request_log(config: Any) -> bool:
    return _NAME in nested_object(config, "logging", "logs")


def lacks_request_log(config: Any) -> bool:
    """Return whether Caddy took the labelled routes, but not the log that they are meant for."""
    routes = (each for server in routing_servers(config) for each in server.get("routes") or ())
    handlers = (each for route in routes for each in route.get("handle") or ())
    return not has_request_log(config) and any(each.get("destinations") == [_LABEL] for each in handlers)


def set_request_log(config: Any, *, enabled: bool) -> None:
    """Add the request log to `config`, or remove it. A server that has its own `logs` keeps them."""
    admin = str(nested_object(config, "admin").get("listen", ""))
    if enabled and admin.startswith("unix/"):
        _add_request_log(config, PurePosixPath(admin.removeprefix("unix/")).parent / REQUEST_LOG_FOLDER)
    elif has_request_log(config):
        _remove_request_log(config)


def with_quiet_admin(config: Any) -> Any:
    """Return a copy of `config` that does not log each call of the admin API."""
    config = copy.deepcopy(config or {})
    default = create_object(config, "logging", "logs", "default")
    if not default.get("include"):
        _exclude(default, _ADMIN_LOGGER)
    return config


def _add_request_log(config: Any, folder: PurePosixPath) -> None:
    create_object(config, "logging", "logs", "default").setdefault("encoder", _OUTPUT_ENCODER)
    for log in _general_logs(config):
        _exclude(log, _LOGGER)
    writer = {"output": "file", "filename": str(folder / CURRENT_FILE), **_ROLLING}
    config["logging"]["logs"][_NAME] = {"writer": writer, "encoder": _REQUEST_ENCODER, "include": [_LOGGER]}
    for server in routing_servers(config):
        server.setdefault("logs", _SERVER_LOGS)
        for route in server.get("routes") or ():
            if route.get("group") == NOT_FOUND_GROUP:  # `with_routes` builds it anew each time
                route["handle"] = [label_handler(""), route["handle"][-1]]


def _remove_request_log(config: Any) -> None:
    del config["logging"]["logs"][_NAME]
    for log in _general_logs(config):
        log["exclude"] = [each for each in log.get("exclude", ()) if each != _LOGGER]
        if log.get("encoder") == _OUTPUT_ENCODER:
            del log["encoder"]
    for server in nested_object(config, "apps", "http", "servers").values():
        if server.get("logs") == _SERVER_LOGS:
            del server["logs"]


def _general_logs(config: Any) -> Iterator[Any]:
    """Yield the logs that receive every logger that they do not exclude."""
    return (each for each in config["logging"]["logs"].values() if not each.get("include"))


def _exclude(log: Any, logger: str) -> None:
    if logger not in log.setdefault("exclude", []):
        log["exclude"].append(logger)
