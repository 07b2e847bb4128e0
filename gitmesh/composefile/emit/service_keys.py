"""How each Compose service key is imported. A test compares these tables with the official schema."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from fractions import Fraction
from math import ceil

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.ledger import ImportAnswer, UnsupportedValueError
from gitmesh.composefile.common.module_schema import schema_problem
from gitmesh.composefile.common.previous_import import entry_of
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.services import is_store
from gitmesh.composefile.common.value import UNSET, UNSET_PATTERN, ComposeValue
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.unknown_options import ONE_PER_NODE, is_off
from gitmesh.composefile.emit.variables import command_without_secrets, needs_shell
from gitmesh.composefile.read.host_names import HostKind
from gitmesh.core.model.mesh import Json

Container = dict[str, Json]
KeyHandler = Callable[[ModuleBuilder, str, ComposeValue, Container], str]
"""Writes a value to the container and returns the ledger message. Raises UnsupportedValueError."""


_HOSTNAME = re.compile(r"(?!.*(?:\.[._-]|[_-]\.))[a-z0-9]([a-z0-9_.-]{0,61}[a-z0-9])?")
_AMOUNT = r"([0-9]*\.?[0-9]+)"
_DURATION = re.compile(
    rf"(?:{_AMOUNT}h)?(?:{_AMOUNT}m(?!s))?(?:{_AMOUNT}s)?(?:{_AMOUNT}ms)?(?:[0-9.]+[uµn]s)?"
)
_SIZE = re.compile(rf"{_AMOUNT}\s*([bkmgt]?)i?b?")
_TMPFS_DEFAULTS = frozenset(("", "rw", "exec", "nosuid", "nodev"))
"""Mount options that podman applies anyway."""
_SMALLER = {"t": "g", "g": "m", "m": "k", "k": "b"}


def parse_seconds(text: str) -> int:
    """Convert a duration such as `1m30s` to whole seconds, at least 1. Raises UnsupportedValueError."""
    found = _DURATION.fullmatch(text)
    if found is None or not text:
        raise UnsupportedValueError("invalid duration")
    hours, minutes, rest, small = (float(each or 0) for each in found.groups())
    return max(1, round(hours * 3600 + minutes * 60 + rest + small / 1000))


def convert_size(text: str) -> Json:
    """Convert a Compose byte size to the module format. Raises UnsupportedValueError."""
    found = _SIZE.fullmatch(text.lower())
    if found is None or float(found[1]) == 0:
        raise UnsupportedValueError("invalid size")
    amount, unit = Fraction(found[1]), found[2]
    if amount.denominator > 1 and unit in _SMALLER:
        amount, unit = amount * 1024, _SMALLER[unit]
    return f"{ceil(amount)}{unit}" if unit else ceil(amount)


def _put_command(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    if not value.items:
        if "entrypoint" not in container and not builder.analysis.project.is_running:
            raise UnsupportedValueError(
                "the image's default command still runs; set `entrypoint` to replace it"
            )
        return "`command`"
    entrypoint = _entrypoint_of(builder.analysis, service)
    if not needs_shell(builder, service, value) or "-c" in entrypoint:
        container["command"] = command_without_secrets(builder, service, value, container)
        return "`command`"
    # The shell must come first, or the entrypoint would receive `sh -c …` as arguments.
    whole = value.with_content([*map(value.with_content, entrypoint), *value.items])
    container["command"] = command_without_secrets(builder, service, whole, container)
    if entrypoint:
        container["entrypoint"] = [container["command"].pop(0)]
    return "`command`"


def _entrypoint_of(analysis: Analysis, service: str) -> list[str]:
    value = analysis.project.services[service]
    if "entrypoint" in value.map:
        return [each.text for each in value.map["entrypoint"].items]
    return analysis.image_config(value).get("Entrypoint") or []


def _put_entrypoint(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    container["entrypoint"] = command_without_secrets(builder, service, value, container)
    return "`entrypoint`"


def user_with_defaults(text: str) -> str:
    """Replace unset variables in `user` with 1000. Any non-root ID works, as directories follow it."""
    return "1000:1000" if UNSET_PATTERN.fullmatch(text) else UNSET_PATTERN.sub("1000", text)


def _put_user(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    user = user_with_defaults(value.text)
    if not re.fullmatch(r"[A-Za-z0-9_][\w.-]*(:[A-Za-z0-9_][\w.-]*)?", user):
        raise UnsupportedValueError("invalid user or group")
    container["user"] = user
    return "`user`" if user == value.text else f"`user`; it uses an unset variable, so it becomes {user}"


def put_previous_hostname(analysis: Analysis, service: str, container: Container) -> None:
    """Set `hostname` to the name that other services used, since they may have stored it.

    A previously imported container keeps its host name, because some software locates its data by it.
    """
    if "hostname" in container or "network" in container:
        return
    services = analysis.project.services
    others = [services[each] for each in analysis.possible_clients[service]]
    settings = " ".join(each.text for value in others for each in value.under("environment").values())
    aliases = [each for each in analysis.aliases_of(service) if _HOSTNAME.fullmatch(each)]
    derived = [each for each in aliases if analysis.hosts[each].kind is HostKind.DERIVED]
    # Any other dotted name is also public, and would bypass the route.
    names = [each for each in aliases if "." not in each and each not in derived]
    known = [each for each in names if each in re.findall(r"[\w.-]+", settings)]
    known += names if len(services) > 1 and is_store(services[service]) else ()
    known += derived
    if was := entry_of(analysis.before, "containers", analysis.names[service]):
        old = was.get("hostname", "")
        is_taken = old in analysis.hosts and analysis.hosts[old].service != service
        known = [old] if old and not is_taken else []
    if known:
        container["hostname"] = known[0]


def _put_hostname(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    if not _HOSTNAME.fullmatch(value.text):
        raise UnsupportedValueError(
            "not a valid lower-case host name, so the container's name is used instead"
        )
    container["hostname"] = value.text
    return "`hostname`"


def _limit_handler(key: str) -> KeyHandler:
    def import_limit(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
        container.setdefault("limits", {})[key] = (
            convert_size(value.text) if key == "memory" else _parse_cpus(value)
        )
        return f"`limits: {{{key}}}`"

    return import_limit


def _parse_cpus(value: ComposeValue) -> Json:
    text = re.sub(r"\.0*$", "", value.text)
    if not re.fullmatch(r"[0-9]{1,4}(\.[0-9]{1,3})?", text) or float(text) == 0:
        raise UnsupportedValueError("invalid number")
    return int(text) if text.isdecimal() else text


def _put_shm(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    container["shm"] = convert_size(value.text)
    return "`shm`"


def _put_workdir(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    analysis, path = builder.analysis, value.text.rstrip("/") or "/"
    if analysis.image_config(analysis.project.services[service]).get("WorkingDir") == path:
        return ""
    if UNSET in path or "$" in path:
        raise UnsupportedValueError("the path contains an unset variable; set it in `.env`")
    container["workdir"] = path
    return "`workdir`"


def _put_stop_timeout(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    container.setdefault("stop", {})["within"] = f"{parse_seconds(value.text)}s"
    return "`stop: {within}`"


def _put_stop_signal(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    if not re.fullmatch(r"[\w+-]+", value.text):
        raise UnsupportedValueError("invalid signal")
    container.setdefault("stop", {})["signal"] = value.text.upper()
    return "`stop: {signal}`"


def _put_deploy_limits(
    builder: ModuleBuilder, service: str, value: ComposeValue, container: Container
) -> str:
    """Import the resource limits under `deploy`, which apply outside a swarm too."""
    for key in ("memory", "cpus"):
        limit = value.get("resources", "limits", key)
        if limit is not None:
            _limit_handler(key)(builder, service, limit, container)
    return "`limits`"


def _put_ulimits(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    """Write the hard `nofile` limit, then raise UnsupportedValueError if any other limit is lost."""
    nofile = value.get("nofile")
    rest = sorted(set(value.map) - {"nofile"})
    if nofile is not None:
        hard = nofile.get("hard") or nofile
        if not hard.text.isdecimal():
            raise UnsupportedValueError("`nofile` is not a whole number")
        container.setdefault("limits", {})["nofile"] = int(hard.text)
    if rest:
        raise UnsupportedValueError(f"a module cannot limit {', '.join(map(redact_key, rest))}")
    if nofile is not None and nofile.text_at("soft") != nofile.text_at("hard"):
        raise UnsupportedValueError(
            "`nofile.soft` is raised to the hard limit, because a module has one value for both"
        )
    return "`limits: {nofile}`"


def _request_grants(builder: ModuleBuilder, service: str, value: ComposeValue, key: str, *grants: str) -> str:
    """Ask the user for the `grants` that a key needs, and return the ledger message."""
    builder.ledger.ask_for(
        value.at,
        f"{service}.{key}",
        "this setting gives access beyond the container, so it needs an explicit grant",
        *(ImportAnswer("grant", each) for each in grants),
    )
    return "; ".join(f"needs the grant `{each}`" for each in grants)


def _put_privileged(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    if value.text != "true":
        raise UnsupportedValueError("the value must be true or false")
    container["privileged"] = True
    return _request_grants(builder, service, value, "privileged", "privileged")


def _put_capabilities(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    names = list(dict.fromkeys(each.upper().removeprefix("CAP_") for each in value.map))
    if schema_problem({"capabilities": names}):
        raise UnsupportedValueError("the list contains an invalid capability")
    container["capabilities"] = names
    return _request_grants(builder, service, value, "cap_add", *(f"cap:{each}" for each in names))


def _put_groups(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    groups = list(value.map)
    if schema_problem({"groups": groups}):
        raise UnsupportedValueError("the list contains an invalid group")
    container["groups"] = groups
    return "`groups`"


def _put_network_mode(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    if value.text == "host":
        container["network"] = "host"
        return _request_grants(builder, service, value, "network_mode", "host-network")
    raise UnsupportedValueError(
        "this network mode is not supported, so the container joins the module's network and reaches the "
        "internet directly, without a VPN"
    )


def _put_pid(builder: ModuleBuilder, service: str, value: ComposeValue, container: Container) -> str:
    if value.text != "host":
        raise UnsupportedValueError("only `pid: host` is supported")
    container["pid"] = "host"
    return _request_grants(builder, service, value, "pid", "host-pid")


def _put_tmpfs(_builder: ModuleBuilder, _part: str, value: ComposeValue, container: Container) -> str:
    """Write the tmpfs mounts, then raise UnsupportedValueError if any option was dropped."""
    dropped: set[str] = set()
    for each in value.map:
        path, _, options = each.partition(":")
        if not path.startswith("/"):
            raise UnsupportedValueError(
                "an entry is not an absolute path; quote each entry, because commas separate entries in `[…]`"
            )
        container.setdefault("tmpfs", {})[path] = "256m"
        for option in options.split(","):
            name, _, amount = option.partition("=")
            if name == "size" and _SIZE.fullmatch(amount.lower()):
                container["tmpfs"][path] = convert_size(amount)
            elif option not in _TMPFS_DEFAULTS:
                dropped.add(name)
    if dropped & {"uid", "gid", "mode"}:
        raise UnsupportedValueError(
            "the tmpfs is mounted, but is owned by the root user and has the mode of the image's directory "
            "(default: 1777); to change that, mount a directory with `owner` and `mode` instead"
        )
    if dropped:
        raise UnsupportedValueError(
            f"the tmpfs is mounted without these options: {', '.join(map(redact_key, sorted(dropped)))}"
        )
    return f"`tmpfs` of size {', '.join(map(str, container['tmpfs'].values()))}"


def _put_tty(_builder: ModuleBuilder, _part: str, _value: ComposeValue, container: Container) -> str:
    container["tty"] = True
    return "`tty`"


def is_default(key: str, value: ComposeValue) -> bool:
    """Return whether setting `key` to `value` has no effect."""
    return is_off(value) or (key, value.text) in _DEFAULTS


_DEFAULTS = frozenset((("scale", "1"), ("network_mode", "bridge"), ("network_mode", "default")))

KEY_HANDLERS: Mapping[str, KeyHandler] = {
    "command": _put_command,
    "entrypoint": _put_entrypoint,
    "user": _put_user,
    "working_dir": _put_workdir,
    "hostname": _put_hostname,
    "mem_limit": _limit_handler("memory"),
    "cpus": _limit_handler("cpus"),
    "shm_size": _put_shm,
    "stop_grace_period": _put_stop_timeout,
    "stop_signal": _put_stop_signal,
    "deploy": _put_deploy_limits,
    "ulimits": _put_ulimits,
    "privileged": _put_privileged,
    "cap_add": _put_capabilities,
    "group_add": _put_groups,
    "network_mode": _put_network_mode,
    "pid": _put_pid,
    "tmpfs": _put_tmpfs,
    "tty": _put_tty,
    "stdin_open": _put_tty,
}
"""The keys that map directly to container settings."""

HANDLED_ELSEWHERE = frozenset(
    ("image", "environment", "volumes", "ports", "configs", "secrets", "healthcheck", "depends_on", "devices")
)
"""The keys that have their own emit step."""

UNNEEDED_KEYS: Mapping[str, str] = {
    "expose": "not needed: a module's containers can reach each other",
    "env_file": "merged into the environment variables",
    "restart": "a node keeps its containers running",
    "networks": "the containers of a module share a network",
    "container_name": "the container uses its name in the module",
    "extends": "merged with the extended service",
    "profiles": "imported because its profile is active",
    "links": "not needed: a module's containers can reach each other",
    "labels": "a route replaces the proxy labels",
    "logging": "logs go to the node's journal",
    "pull_policy": "not needed: images are pinned by digest",
    "pull_refresh_after": "not needed: images are pinned by digest",
    "platform": "the node pulls the image for its own architecture",
    "build": "the image is pulled instead of built",
    "develop": "only used during development",
    "attach": "only affects Compose's terminal output",
}
"""The keys that do not affect the running service, with the reason."""

UNSUPPORTED_KEYS: Mapping[str, str] = {
    **dict.fromkeys(("dns", "dns_opt", "dns_search"), "containers use the node's DNS settings"),
    **dict.fromkeys(
        ("ipc", "uts", "userns_mode", "cgroup", "cgroup_parent", "isolation", "runtime"),
        "modules do not support this setting",
    ),
    **dict.fromkeys(
        ("cpu_count", "cpu_percent", "cpu_period", "cpu_quota", "cpu_rt_period", "cpu_rt_runtime", "cpuset"),
        "this CPU setting is not supported; use `limits: {cpus: …}`",
    ),
    **dict.fromkeys(("blkio_config", "oom_kill_disable", "storage_opt"), "modules do not support this limit"),
    **dict.fromkeys(
        ("mem_reservation", "memswap_limit", "mem_swappiness", "cpu_shares", "oom_score_adj"),
        "a module cannot set reservations, priorities or swap limits",
    ),
    "pids_limit": "the node's containers.conf sets this limit for all containers (default: 2048)",
    **dict.fromkeys(
        ("post_start", "pre_stop"),
        "lifecycle hooks are not supported; define a job that runs `in` the container",
    ),
    "cap_drop": "to drop capabilities, set `keep-capabilities` in the module",
    "security_opt": "containers run with the engine's default confinement",
    **dict.fromkeys(("annotations", "label_file"), "a module's containers have no labels"),
    "init": (
        "no init process is added; if the container leaves zombie processes, start its entrypoint with an "
        "init program from the image"
    ),
    "read_only": "the container's root filesystem stays writable",
    "scale": ONE_PER_NODE,
    "extra_hosts": (
        "a module cannot refer to specific machines; add a requirement for the service on that host"
    ),
    "external_links": "external links are not supported; add a requirement for the other service",
    "domainname": "a module cannot set a container's domain name",
    "mac_address": "the node assigns MAC addresses",
    "volumes_from": "a container cannot inherit volumes; mount the same requirement in both containers",
    "sysctls": "a module cannot set kernel parameters",
    "gpus": "GPU requests are not supported; require `{host: device}` and mount the device",
    "device_cgroup_rules": "device rules are not supported; require `{host: device}` and mount the device",
    "credential_spec": "this setting only applies to Windows",
    "provider": "Compose provider plugins are not supported",
    "models": "Compose models are not supported",
    "use_api_socket": (
        "the engine's socket is not mounted automatically; require `{host: access}` to the socket and "
        "grant it"
    ),
}
"""The keys whose omission changes behaviour, with the alternative in a mesh."""
