"""Connect each provider of `edge-certificate` to the edge on its node.

The edge declares no requirement for it, so that copies of the caddy module from earlier releases work too.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from gitmesh.core.model.behind_proxy import proxy_ranges
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE, CertificateSource
from gitmesh.core.model.hostname import LOCAL_SUFFIXES
from gitmesh.core.model.mesh import Assignment, Mesh, Provisioner
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.choose import share_fix
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError, scalar_text
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_CERTIFIABLE_NAME = re.compile(r"(\*\.)?([a-z0-9-]+\.)+[a-z0-9-]+")


def certificate_source(reader: FieldReader, node: str) -> CertificateSource | None:
    """Return the certificate that is provided on `node`, if any."""
    for provider in certificate_providers(reader.mesh):
        if provider.node != node:
            continue
        serves = reader.mesh.modules[provider.module].provides[EDGE_CERTIFICATE].serves
        with suppress(UnreadableFieldError):  # the missing value has its own refusal
            directory = scalar_text(reader.text(serves.get("directory", ()), provider.id))
            names = scalar_text(reader.text(serves.get("names", ()), provider.id))
            binding = reader.bindings.get((provider.id, directory))
            location = str(binding.fields.get("location", "")) if binding else ""
            return CertificateSource(provider.id, location, names.removesuffix(",").split(","))
    return None


def check_edge_certificates(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a certificate that could not be issued, or that no edge would serve."""
    for provider in certificate_providers(draft.mesh):
        if problem := _edge_problem(draft.mesh, provider) or _source_problem(draft.reader, provider):
            message, fix = problem
            yield Refusal(Code.ROUTE_BAD, provider.id, message, provider.at, answers=(fix,))


def _edge_problem(mesh: Mesh, provider: Assignment) -> tuple[str, Fix] | None:
    unassign = f"gitmesh remove {provider.id}"
    edges = list(_edges_on(mesh, provider.node))
    if not edges and not mesh.broken:
        fix = Fix("remove it here, and add it to Caddy's node", unassign)
        return f"no reverse proxy on {provider.node} would serve the certificate", fix
    for edge, provisioner in edges:
        if not provider.serves(edge.environment):
            return f"{edge.id} is in another environment", share_fix(provider)
        if proxy_ranges(mesh, edge):
            fix = Fix("let that proxy obtain the certificate", unassign)
            return f"the proxy in front of {edge.id} terminates TLS", fix
        api = mesh.modules[edge.module].requires.get(provisioner.at or "")
        if api and api.contract == "port":
            fix = Fix("move the admin API to a socket", f"gitmesh catalogue update {edge.source_module}")
            return f"containers could read the certificate's key at the admin port of {edge.id}", fix
    return None


def _source_problem(reader: FieldReader, provider: Assignment) -> tuple[str, Fix] | None:
    source = certificate_source(reader, provider.node)
    if source is None:
        return None
    if source.by != provider.id:
        return f"{source.by} already provides this node's certificate", Fix("remove one of the two")
    if not source.directory:
        return "the certificate has no directory", Fix("serve a directory requirement's name as `directory`")
    for name in source.names:
        if not _CERTIFIABLE_NAME.fullmatch(name):
            fix = Fix("list host names and wildcards, such as `example.org,*.git.example.org`")
            return f"`{name}` is not a valid name for a certificate", fix
        if name.endswith(LOCAL_SUFFIXES):
            fix = Fix("use only names in public DNS, starting with `domain` in mesh.yaml")
            return f"public authorities do not certify the local name {name}", fix
        wildcard = f"*.{name.partition('.')[2]}"
        if name != wildcard and wildcard in source.names:
            fix = Fix(f"remove {name} from `extra-names`")
            return f"{wildcard} already covers {name}, and Let's Encrypt rejects redundant names", fix
    return None


def certificate_providers(mesh: Mesh) -> list[Assignment]:
    modules = {name for name, each in mesh.modules.items() if EDGE_CERTIFICATE in each.provides}
    return [each for each in mesh.assignments.values() if each.module in modules] if modules else []


def _edges_on(mesh: Mesh, node: str) -> Iterator[tuple[Assignment, Provisioner]]:
    for assignment in mesh.assignments.values():
        if node in (assignment.node, *assignment.replicas) and assignment.module in mesh.modules:
            route = mesh.modules[assignment.module].provides.get("route")
            if route and route.provisioner and route.provisioner.adapter == "edge":
                yield assignment, route.provisioner
