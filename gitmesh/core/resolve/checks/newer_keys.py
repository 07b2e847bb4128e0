"""Refuse features that nodes of an older release cannot read (A13)."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.definition.provides import edge_api_locations
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.codec import encode
from gitmesh.core.model.exclusive_database import EXCLUSIVE, is_exclusive
from gitmesh.core.model.failed_run import ERROR_EXCERPTS
from gitmesh.core.model.format_keys import KEY_RELEASES, KeyGate, KeyScope
from gitmesh.core.model.format_versions import FIRST_RELEASE
from gitmesh.core.model.heartbeat import POLL_INTERVAL
from gitmesh.core.model.image_check import CHECK_IMAGES
from gitmesh.core.model.isolation import INTERFACE_ADDRESSES
from gitmesh.core.model.mesh import LOST_ORPHANS, PRODUCTION, Module, ProviderKind
from gitmesh.core.model.port_range import COUNT
from gitmesh.core.model.preview import PreviewSettings
from gitmesh.core.model.refusal import At, Fix, Refusal
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.core.model.schedule import RELEASE
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_newer_keys(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse settings that the mesh's formats cannot express."""
    mesh, gate = draft.mesh, draft.key_gate
    if mesh.backup:
        at = At("mesh.yaml", ("backup",))
        yield from gate.check(KeyScope.MESH, "backup", "mesh.yaml", "the mesh uses `backup`", at)
        for name in encode(mesh.backup):
            if (key := f"backup.{name}") in KEY_RELEASES[KeyScope.MESH]:
                use = f"the mesh uses `{key}`"
                yield from gate.check(KeyScope.MESH, key, "mesh.yaml", use, at.child(name))
    if mesh.previews != PreviewSettings():
        at = At("mesh.yaml", ("previews",))
        yield from gate.check(KeyScope.MESH, "previews", "mesh.yaml", "the mesh uses `previews`", at)
    if mesh.overview_free_text:
        at = At("mesh.yaml", ("overview",))
        yield from gate.check(KeyScope.MESH, "overview", "mesh.yaml", "the mesh uses `overview`", at)
    if mesh.check_images:
        at = At("mesh.yaml", (CHECK_IMAGES,))
        yield from gate.check(KeyScope.MESH, CHECK_IMAGES, "mesh.yaml", f"the mesh uses `{CHECK_IMAGES}`", at)
    if mesh.request_log:
        at = At("mesh.yaml", (REQUEST_LOG,))
        yield from gate.check(KeyScope.MESH, REQUEST_LOG, "mesh.yaml", f"the mesh uses `{REQUEST_LOG}`", at)
    if mesh.error_excerpts:
        use, at = f"the mesh uses `{ERROR_EXCERPTS}`", At("mesh.yaml", (ERROR_EXCERPTS,))
        yield from gate.check(KeyScope.MESH, ERROR_EXCERPTS, "mesh.yaml", use, at)
    if mesh.poll_interval:
        use, at = f"the mesh uses `{POLL_INTERVAL}`", At("mesh.yaml", (POLL_INTERVAL,))
        yield from gate.check(KeyScope.MESH, POLL_INTERVAL, "mesh.yaml", use, at)
    if mesh.ask_to_deploy:
        named = replace(gate, formats=gate.named or FIRST_RELEASE)  # no node reads the key
        use, at = "the mesh uses `ask-to-deploy`", At("mesh.yaml", ("ask-to-deploy",))
        yield from named.check(KeyScope.MESH, "ask-to-deploy", "mesh.yaml", use, at)
    if mesh.shared_secrets:
        at = mesh.at.child("shared-secrets")
        yield from gate.check(KeyScope.MESH, "shared-secrets", "mesh.yaml", "the mesh shares secrets", at)
    if layers := next((each for each in mesh.values.values() if each.environments), None):
        use, at = "the file sets values by environment", layers.at.child("environments")
        yield from gate.check(KeyScope.VALUES, "environments", at.file, use, at)
    if mesh.rollout and mesh.rollout.labels[1:]:
        at = At("mesh.yaml", ("rollout", "then"))
        yield from gate.check(KeyScope.MESH, "rollout.then", "mesh.yaml", "the mesh uses `rollout.then`", at)
    if node := next((each for each in mesh.nodes.values() if each.wireguard), None):
        at = node.at.child("wireguard")
        yield from gate.check(KeyScope.NODE, "wireguard", f"node {node.name}", "the node uses WireGuard", at)
    if node := next((each for each in mesh.nodes.values() if each.ipv6), None):
        at = node.at.child("ipv6")
        yield from gate.check(KeyScope.NODE, "ipv6", f"node {node.name}", "the node uses IPv6", at)
    if node := next((each for each in mesh.nodes.values() if each.interface_addresses is not None), None):
        use, at = "the node lists its addresses", node.at.child(INTERFACE_ADDRESSES)
        yield from gate.check(KeyScope.NODE, INTERFACE_ADDRESSES, f"node {node.name}", use, at)
    if node := next((each for each in mesh.nodes.values() if each.retired), None):
        at = node.at.child("state")
        yield from gate.check(KeyScope.NODE, "state", f"node {node.name}", "the node is retired", at)
    if node := next((each for each in mesh.nodes.values() if each.successor), None):
        at = node.at.child("successor")
        yield from gate.check(KeyScope.NODE, "successor", f"node {node.name}", "the node has a successor", at)
    if node := next((each for each in mesh.nodes.values() if each.lost_orphans_below), None):
        use, at = "the node has lost its orphans", node.at.child(LOST_ORPHANS)
        yield from gate.check(KeyScope.NODE, LOST_ORPHANS, f"node {node.name}", use, at)
    for assignment in draft.demand.assignments:
        if assignment.instance_of:
            use, at = "the service is a named instance", assignment.at.child("module")
            yield from gate.check(KeyScope.ASSIGNMENT, "module", assignment.id, use, at)
        if assignment.shared or assignment.environment != PRODUCTION:
            key = "shared" if assignment.shared else "environment"
            use, at = f"the assignment sets `{key}`", assignment.at.child(key)
            yield from gate.check(KeyScope.ASSIGNMENT, key, assignment.id, use, at)
        for name in assignment.awaited:
            use, at = f"`{name}` waits for its data", assignment.at.child("from", name)
            yield from gate.check(KeyScope.ASSIGNMENT, "from", f"{assignment.id}.{name}", use, at)
    for name in sorted({each.source_module for each in draft.demand.assignments}):
        yield from _check_directories(gate, mesh.modules[name])
        yield from _check_containers(gate, mesh.modules[name])
        yield from _check_ranges_and_folders(gate, mesh.modules[name])
        yield from _check_controller_keys(gate, mesh.modules[name])
        for each in filter(is_exclusive, mesh.modules[name].requires.values()):
            use, at = f"`{each.name}` sets `{EXCLUSIVE}`", each.at.child(EXCLUSIVE)
            yield from gate.check(KeyScope.REQUIREMENT, EXCLUSIVE, f"{name}.{each.name}", use, at)


def _check_directories(gate: KeyGate, module: Module) -> Iterator[Refusal]:
    set_owner = Fix("or set both, such as `owner: '1000:1000', mode: '0750'`")
    for name, each in module.requires.items():
        if each.kind is ProviderKind.HOST and each.contract == "directory" and "owner" not in each.asks:
            use = f"`{name}` leaves its owner and mode to the image"
            for refusal in gate.check(KeyScope.REQUIREMENT, "owner", f"{module.name}.{name}", use, each.at):
                yield replace(refusal, answers=(*refusal.answers, set_owner))
    for at in edge_api_locations(module, "directory"):
        use = "the adapter `edge` uses a socket in a directory"
        yield from gate.check(KeyScope.ADAPTER, "at", f"module {module.name}", use, at)


def _check_ranges_and_folders(gate: KeyGate, module: Module) -> Iterator[Refusal]:
    for name, each in module.requires.items():
        if each.kind is ProviderKind.HOST and COUNT in each.asks:
            use = f"`{name}` is a port range"
            yield from gate.check(KeyScope.REQUIREMENT, "number", f"{module.name}.{name}", use, each.at)
    parts = (part.of for container in module.runs for part in container_parts(container))
    folders = {each.at: each.source for part in parts for each in part.files.values() if each.members}
    for at, source in folders.items():
        use = f"`{source}` is a directory"
        yield from gate.check(KeyScope.CONTAINER, "files.from", f"module {module.name}", use, at)


def _check_controller_keys(gate: KeyGate, module: Module) -> Iterator[Refusal]:
    """Only the controller must know these keys, so they need no deployment after `upgrade`."""
    named = replace(gate, formats=gate.named or FIRST_RELEASE)
    for each in module.containers.values():
        if each.maintained:
            use, at = f"`{each.name}` sets `maintained`", each.place("maintained")
            yield from named.check(KeyScope.IMAGE, "maintained", f"{module.name}.{each.name}", use, at)
        if each.sidecar:
            use, at = f"`{each.name}` sets `sidecar`", each.place("sidecar")
            yield from named.check(KeyScope.IMAGE, "sidecar", f"{module.name}.{each.name}", use, at)
    for name, job in module.jobs.items():
        at = job.at.child("entrypoint")
        if job.container and job.spec.entrypoint and job.spec.place("entrypoint") == at:
            use = f"the job `{name}` sets `entrypoint` together with `like`"
            yield from named.check(KeyScope.JOB, "entrypoint", f"{module.name}.jobs.{name}", use, at)


def _check_containers(gate: KeyGate, module: Module) -> Iterator[Refusal]:
    for container in module.runs:
        subject = f"{module.name}.{container.name}"
        for key, value in container.plain.items():
            if value is not False:  # an older node may ignore an option that is switched off
                use = f"`{container.name}` sets `{key}`"
                yield from gate.check(KeyScope.CONTAINER, key, subject, use, container.place(key))
        for key, option in (("stop", "drain"), ("reload", "only")):
            if option in container.plain.get(key, {}):
                use, at = f"`{container.name}` sets `{key}.{option}`", container.place(key, option)
                yield from gate.check(KeyScope.CONTAINER, f"{key}.{option}", subject, use, at)
    for name, job in module.jobs.items():
        subject = f"{module.name}.jobs.{name}"
        if job.where == "host" and job.spec.when:
            use = f"the host job `{name}` sets `when`"
            named = replace(gate, formats=gate.named or FIRST_RELEASE)  # only the controller reads the key
            yield from named.check(KeyScope.JOB, "when", subject, use, job.at.child("when"))
        if job.schedule == RELEASE:
            use = f"the job `{name}` sets `at: release`"
            yield from gate.check(KeyScope.JOB, "at", subject, use, job.at.child("at"))
        elif job.where == "like" and job.container is None:
            use = f"the job `{name}` has its own image"
            yield from gate.check(KeyScope.JOB, "image", subject, use, job.at.child("image"))
        elif "after" in job.spec.plain:
            use = f"the job `{name}` starts after a container"
            yield from gate.check(KeyScope.JOB, "after", subject, use, job.at.child("after"))
