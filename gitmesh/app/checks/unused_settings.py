"""Warn about valid settings that have no effect, which usually means that a name is misspelt."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.oidc_client import CLIENT_ID
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, drop_fix
from gitmesh.core.model.schedule import TIME_LIST_HINT, misread_time_list
from gitmesh.core.resolve.connection_limits import (
    connection_limit,
    declared_server_limit,
    initial_limit,
    limit_key,
)
from gitmesh.core.resolve.connections import target_problem
from gitmesh.core.resolve.grants import possible_grants
from gitmesh.core.resolve.registries import registry_hosts
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.repo.yaml.document import read

_Finding = tuple[At, str, Fix]


def unused_setting_warnings(checkout: Checkout, resolution: Resolution, now: int) -> list[Refusal]:
    """Return one warning per ineffective setting, however many assignments share it."""
    mesh = resolution.mesh
    found = (*_unknown_names(mesh, read_spreads(checkout)), *_inapplicable_settings(resolution, now))
    found += (*_ineffective_connections(mesh), *_unused_clients(mesh), *_unreachable_limits(resolution))
    by_place = {at: (message, fix) for at, message, fix in found}
    return [
        Refusal(Code.SETTING_UNUSED, mesh.dropped_in.get(at, at).file, message, at, answers=(fix,))
        for at, (message, fix) in by_place.items()
    ]


def read_spreads(checkout: Checkout) -> dict[str, Json]:
    """Return the content of each valid spread file, by path."""
    paths = (each for each in checkout.files if each.startswith("spreads/") and each.endswith(".yaml"))
    valid = (each for each in paths if each.removesuffix(".yaml") not in checkout.mesh.broken)
    return {each: read(each, checkout.files[each])[0] for each in valid}


def _unknown_names(mesh: Mesh, spreads: dict[str, Json]) -> Iterator[_Finding]:
    labels = {label for node in mesh.nodes.values() for label in node.labels}
    for at, label, effect in _label_uses(mesh, spreads):
        if label and label not in labels:
            yield at, f"no node has the label `{label}`, so {effect}", suggest(label, sorted(labels), "label")
    environments = mesh.environments()
    for layers in mesh.values.values():
        for name in sorted(layers.environments.keys() - environments):
            message = f"no service is in the environment `{name}`, so these values are not used"
            yield (
                layers.at.child("environments", name),
                message,
                suggest(name, sorted(environments), "environment"),
            )
    for index, name in enumerate(mesh.shared_secrets):
        if name not in mesh.handed:
            at = mesh.at.child("shared-secrets", index).of_value()
            yield at, "no supplied secret has this name", suggest(name, mesh.handed, "supplied secret")
    for file, spread in spreads.items():
        for index, name in enumerate(spread.get("except", ())):
            if name not in mesh.nodes:
                at = At(file, ("except", index), value=True)
                yield at, f"there is no node `{name}` to exclude", suggest(name, mesh.nodes, "node")
    hosts = {host for module in mesh.modules.values() for host in registry_hosts(module)}
    configured = {host for host, each in mesh.registries.items() if not each.assignment}
    for host in sorted(configured - hosts):
        message = f"no module has an image from the registry `{host}`"
        yield mesh.at.child("registries", host), message, suggest(host, sorted(hosts), "registry")


def _unreachable_limits(resolution: Resolution) -> Iterator[_Finding]:
    mesh = resolution.mesh
    for binding in resolution.bindings.values():
        limit = connection_limit(binding)
        if limit and 0 < (total := declared_server_limit(mesh, binding)) <= limit:
            consumer, key = binding.consumer, limit_key(binding)
            usual = min(initial_limit(mesh, binding), total // 2)
            yield (
                consumer.at.child("values", key),
                f"{binding.by} accepts only {total} connections in total, so this limit protects nothing",
                Fix("lower the limit", f"gitmesh set {consumer.id} {key}={usual}"),
            )


def _ineffective_connections(mesh: Mesh) -> Iterator[_Finding]:
    by_file = {each.at.file: each for each in mesh.assignments.values()}
    for each in by_file.values():
        for index, text in enumerate(each.connects):
            if problem := target_problem(mesh, text):
                message, fix = problem
                at = each.at.child("connects", index).of_value()
                yield at, f"{message}, so this entry opens nothing", Fix(f"remove or correct it; {fix.text}")
        if each.outbound is None:
            continue
        at = each.at.child("outbound")
        if mesh.isolation is Isolation.REPORT:
            yield (
                at,
                "other traffic is reported, but not blocked",
                Fix("set `isolation: enforce` in mesh.yaml"),
            )
        if any(run.plain.get("network") == "host" for run in mesh.modules[each.module].runs):
            yield at, "containers on the host's network are not filtered", Fix("remove `network: host`")


def _unused_clients(mesh: Mesh) -> Iterator[_Finding]:
    for each in mesh.assignments.values():
        for name, requirement in mesh.modules[each.module].requires.items():
            key = f"{name}.{CLIENT_ID}"
            if key in each.values and requirement.optional and not each.opts_into(name):
                yield (
                    each.at.child("values", key),
                    f"`{name}` is not enabled, so this client is not used",
                    Fix("enable it", f"gitmesh assign {each.id} --use {name}"),
                )


def _label_uses(mesh: Mesh, spreads: dict[str, Json]) -> Iterator[tuple[At, str, str]]:
    """Yield (location, label or "", consequence if no node has the label)."""
    for layers in mesh.values.values():
        for label in filter(layers.labels.get, layers.labels):
            yield layers.at.child("labels", label), label, "these values are not used"
    for key in mesh.choose:
        yield mesh.at.child("choose", key), key.partition(".")[2], "this choice is not used"
    for file, spread in spreads.items():
        effect = f"this spread runs `{spread['module']}` nowhere"
        yield At(file, ("label",), value=True), spread.get("label", ""), effect


def _inapplicable_settings(resolution: Resolution, now: int) -> Iterator[_Finding]:
    mesh = resolution.mesh
    for node in mesh.nodes.values():
        if node.pause and node.pause.ends <= now:
            yield (
                node.at.child("state", "paused", "until").of_value(),
                f"{node.pause.until} is in the past, so `{node.name}` is not paused",
                Fix("set a later time, or remove the pause", f"gitmesh node resume {node.name}"),
            )
    for module in mesh.defined_modules().values():
        for job in module.jobs.values():
            if misreading := misread_time_list(job.schedule):
                yield job.at.child("at").of_value(), misreading, Fix(TIME_LIST_HINT)
    for each in mesh.assignments.values():
        for index, grant in enumerate(each.grants):
            if grant not in possible_grants(mesh.modules[each.module]):
                yield (
                    each.at.child("grants", index),
                    f"`{each.module}` does not need the grant `{grant}`",
                    Fix("remove the grant, so that a later version of the module cannot use it unnoticed"),
                )
    for (consumer, name), binding in resolution.bindings.items():
        secret = binding.requirement.max_age and resolution.secrets.get(f"{consumer}.{name}")
        if secret and secret.rotation == "never":
            message = f"the vault cannot rotate `{name}`, so `max-age` has no effect"
            yield binding.requirement.at.child("max-age"), message, drop_fix("remove `max-age`")
