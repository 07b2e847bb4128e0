"""Find and open previews. The arguments may come from an application's CI, so none of them is trusted."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.close_previews import update_purge_requests
from gitmesh.app.edits.kept_providers import displaced_consumers
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.images.updates import look_up_images, parse_tag_reference, select_for_tag
from gitmesh.app.nodes.site import Site
from gitmesh.app.workspace.arguments import check_instance_name, require_assignment, require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_overrides import image_owners, preview_images
from gitmesh.core.model.mesh import PRODUCTION, Assignment
from gitmesh.core.model.preview import preview_host, preview_name, preview_number
from gitmesh.core.model.schedule import seconds
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.images.registry import MissingImageError

_PUBLIC_SUFFIX = re.compile(r"[^.]*|(?:ac|co|com|edu|go|gov|gv|ltd|me|ne|net|or|org|plc)\.[a-z]{2}")
"""The common names under which anyone can register a domain. Others get a warning."""
_LAST_TIME = int(datetime(9999, 12, 31, tzinfo=UTC).timestamp())


def open_preview(checkout: Checkout, service: str, number: int, tag: str, now: int) -> MeshEdit:
    """Return the edit that creates a preview, or updates its image and expiry. Raises CommandError."""
    template = require_assignment(checkout.require_settings(), service)
    require_module(checkout.mesh, template.module)
    _check_template(checkout, template)
    name = preview_name(template.module, number)
    if existing := find_previews(checkout, template.module, number):
        node = existing[0].node
    else:
        check_instance_name(checkout, name)
        node = template.node

    draft = AssignmentDraft.of(checkout, name, node)
    expires = _format_time(min(now + seconds(checkout.mesh.previews.lifetime), _LAST_TIME))
    draft.put(["disposable"], {"of": template.module, "expires": expires})
    draft.put(["images"], pin_preview_images(checkout, template, tag))
    notes = [f"{name} expires at {expires}"]
    if not existing:
        notes += _choose_host_names(draft, template, f"{name}@{node}", number)
        _share_providers(draft, template, f"{name}@{node}")
    changes = {draft.path: draft.blob, **update_purge_requests(draft.after())}
    return MeshEdit(checkout, changes, [f"{name}@{node}"], notes)


def _share_providers(draft: AssignmentDraft, template: Assignment, id_: str) -> None:
    """Pin a new preview to its template's providers where the rules would select others, or none."""
    for each in displaced_consumers(draft.checkout, draft.after(), {template.id: id_}):
        if each.consumer == id_ and each.provider != id_:
            draft.put(["pins", each.requirement], each.provider)


def _choose_host_names(draft: AssignmentDraft, template: Assignment, id_: str, number: int) -> list[str]:
    """Keep a new preview's names inside its template's domain. Return warnings if that is uncertain."""
    mesh, warnings = draft.after().mesh, []
    derived = mesh.assignments[id_].values
    routes = (each for each in mesh.modules[template.module].requires.values() if each.contract == "route")
    for key in (f"{each.name}.name" for each in routes):
        if not isinstance(written := template.values.get(key), str) or key not in derived:
            continue
        host = canonical_hostname(written)
        parent = host.partition(".")[2]
        is_inside = host.endswith(f".{mesh.domain}")
        is_apex = not is_inside and (host == mesh.domain or bool(_PUBLIC_SUFFIX.fullmatch(parent)))
        name = preview_host(host, str(number), is_apex=is_apex)
        if name != derived[key]:
            draft.put(["values", key], name)
        if not (is_inside or is_apex):
            warnings.append(
                f"warning: {name} is outside the mesh's domain; if {parent} is not yours, run:\n"
                f"  gitmesh set {id_} {key}={preview_host(host, str(number), is_apex=True)}"
            )
    return warnings


def pin_preview_images(checkout: Checkout, template: Assignment, tag: str) -> dict[str, str]:
    """Look up `[REPOSITORY:]TAG` for the application's image. Sidecars keep theirs."""
    module = require_module(checkout.mesh, template.module)
    errors = []
    for image in preview_images(module, parse_tag_reference(tag)[0]) or [""]:
        sharing = [name for name, each in image_owners(module).items() if each.image == image]
        lines, lookup = select_for_tag(checkout, template.id, tag, sharing)
        found = look_up_images(checkout, lines, lookup, lambda _: None)
        if not found.errors:
            return {each.line.keys[1]: f"{each.tag}@{each.digest}" for each in found.updates}
        errors.append(found.errors[0][1])
        if not isinstance(errors[-1], MissingImageError):
            break  # a registry's outage must not select another image
    fix = "push the image before you open its preview"
    if len({each.image for each in module.containers.values()}) > 1:
        fix += ", or choose another of the module's images with REPOSITORY:TAG"
    raise CommandError("\n".join((*map(str, errors), fix)))


def _is_template(assignment: Assignment) -> bool:
    return assignment.environment != PRODUCTION and not (assignment.shared or assignment.disposable)


def _check_template(checkout: Checkout, template: Assignment) -> None:
    """Raise RefusedError for a template whose own file rules it out. The resolver checks its module."""
    if template.disposable:
        raise RefusedError(f"{template.id} is itself a preview\npass `{template.disposable.of}`")
    if not _is_template(template):
        module = template.source_module
        problem = f"{template.id} serves production, so it cannot have previews"
        if staging := next(filter(_is_template, checkout.services_running(module)), None):
            raise RefusedError(f"{problem}\npass `{staging.module}`")
        raise RefusedError(problem, f"gitmesh add {module} --instance {module}-staging --environment staging")
    if template.holds:
        raise RefusedError(
            f"{template.id} holds a seat, so it cannot have previews",
            "gitmesh explain preview-refused",
        )


def find_previews(checkout: Checkout, service: str, number: int) -> list[Assignment]:
    """Return the preview if it is open. Raises RefusedError if an ordinary service has its name."""
    found = checkout.assignments_of(preview_name(module_of(service), number))
    for each in found:
        if not each.disposable:
            raise RefusedError(f"{each.id} is not a preview, so nothing was changed")
    return found


def check_already_closed(checkout: Checkout, service: str, number: int | None) -> None:
    """Raise UsageError if `service` is no template, and may be a mistake for that of an open preview."""
    if any(map(_is_template, checkout.assignments_of(module_of(service)))):
        return
    commands = [
        f"gitmesh preview {each.disposable.of} {preview_number(each.module)} --close"
        for each in checkout.mesh.assignments.values()
        if each.disposable and (number is None or preview_number(each.module) == str(number))
    ]
    if commands:
        problem = f"`{service}` is not a preview's template, so nothing was closed; choose an open preview:"
        raise UsageError("\n  ".join((problem, *commands)))


def expired_previews(checkout: Checkout, now: int) -> list[Assignment]:
    assignments = checkout.mesh.assignments.values()
    return [each for each in assignments if each.disposable and each.disposable.expires <= _format_time(now)]


def describe_preview(resolution: Resolution, id_: str) -> dict[str, str | None]:
    """Return the `preview` object of `schemas/edited.json`."""
    preview, site = resolution.mesh.assignments[id_], Site.of(resolution, id_)
    assert preview.disposable is not None
    url = site.url if site else None
    return {"name": preview.module, "id": id_, "url": url, "expires": preview.disposable.expires}


def _format_time(unix_time: int) -> str:
    return f"{datetime.fromtimestamp(unix_time, UTC):%Y-%m-%dT%H:%M:%SZ}"
