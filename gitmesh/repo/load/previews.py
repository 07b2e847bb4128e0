"""Complete each preview from its template, so that previews follow later changes without being edited."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.mesh import Assignment, Json, Module, Requirement
from gitmesh.core.model.preview import close_fix, preview_host, preview_name, preview_number, preview_refusal
from gitmesh.core.model.refusal import Fix, Refusal, drop_fix
from gitmesh.core.model.route import FORWARD_AUTH


class DerivedPreviews(Struct, frozen=True):
    """The completed previews with their modules, and the `Mesh.broken` IDs of those without a template."""

    assignments: dict[str, Assignment] = field(default_factory=dict)
    modules: dict[str, Module] = field(default_factory=dict)
    broken: set[str] = field(default_factory=set)
    refusals: list[Refusal] = field(default_factory=list)


def derive_previews(
    assignments: Collection[Assignment],
    modules: Mapping[str, Module],
    broken: Collection[str],
    handed: Collection[str],
    domain: str | None,
) -> DerivedPreviews:
    """Return the previews among `assignments`. If a template runs on several nodes, a local one wins."""
    derived = DerivedPreviews()
    previews = [(each, each.disposable.of) for each in assignments if each.disposable]
    services: dict[str, dict[str, Assignment]] = {}
    for each in assignments if previews else ():
        if not each.disposable:
            services.setdefault(each.module, {})[each.node] = each
    has_sign_in = any(FORWARD_AUTH in modules[name].provides for name in services if name in modules)

    for preview, of in previews:
        name, number, by_node = preview.module, preview_number(preview.module), services.get(of, {})
        template = by_node.get(preview.node) or next(iter(by_node.values()), None)
        if name in modules or not number.isdigit() or name != preview_name(of, int(number)):
            message = f"a preview must be named `{of}-pr-NUMBER`, and no other service or module may be"
            fix = drop_fix("remove `disposable`")
            derived.refusals.append(preview_refusal(preview.id, preview.at, message, fix))
        elif template is None:
            message = f"the preview's template `{of}` is not assigned"
            fixes = Fix(f"restore `{of}`"), close_fix(of)
            derived.refusals.append(preview_refusal(preview.id, preview.at, message, *fixes))
        elif of in modules and template.id not in broken:
            module = derived.modules[name] = modules[of].as_instance(name)
            routes = [each for each in module.requires.values() if each.contract == "route"]
            supplied = {each: f"{template.id}.{each}" for each in module.requires}
            values = {key: each for key, each in supplied.items() if each in handed} | dict(template.values)
            for route in routes:
                values = _with_own_host_name(values, route, number, domain)
            values.update(preview.values)
            values.update({f"{route.name}.sign-in": True for route in routes if has_sign_in})
            derived.assignments[preview.id] = replace(_inherit_settings(preview, template), values=values)
        if preview.id not in derived.assignments:
            derived.broken.add(preview.id)
    return derived


def _inherit_settings(preview: Assignment, template: Assignment) -> Assignment:
    """Copy the template's wiring, but nothing about its identity, data, seats or privileges."""
    return replace(
        preview,
        instance_of=template.source_module,
        environment=template.environment,
        images={**template.images, **preview.images},
        pins={**template.pins, **preview.pins},
        uses=(*preview.uses, *template.uses),
        auto_use=template.auto_use,
        without=(*preview.without, *template.without),
        connects=tuple(dict.fromkeys((*preview.connects, *template.connects))),
        outbound=template.outbound if preview.outbound is None else preview.outbound,
    )


def _with_own_host_name(
    inherited: Mapping[str, Json], route: Requirement, number: str, domain: str | None
) -> dict[str, Json]:
    """Replace the route's names with one that the template's wildcard record and certificate also cover."""
    # Caddy already serves the template's certificate, and would restart for another copy.
    omitted = {f"{route.name}.{ask}" for ask in ("aliases", "redirects", "certificate")}
    values = {key: each for key, each in inherited.items() if key not in omitted}
    values.update({f"{route.name}.{ask}": [] for ask in ("aliases", "redirects") if ask in route.asks})
    key = f"{route.name}.name"
    if isinstance(values.get(key), str):
        host = canonical_hostname(values[key])
        parent = host.partition(".")[2]
        # Changing this rule would rename open previews. `gitmesh preview` writes a better name if needed.
        is_apex = host == domain or ("." not in parent and parent != domain)
        values[key] = preview_host(host, number, is_apex=is_apex)
    return values
