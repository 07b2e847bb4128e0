"""Look up the services that `--with service/NAME` names."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from gitmesh.app.add.image_request import ImageOptions
from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.core.model.http_service import HTTP_SERVICE, provision_of
from gitmesh.core.model.mesh import PRODUCTION, Mesh
from gitmesh.core.model.wording import first_and_more


def with_called_services(
    mesh: Mesh, options: ImageOptions, environment: str, written: Collection[str] = ()
) -> ImageOptions:
    """Return the options with `api` for a staging caller's `api-staging`, so that all environments fit.

    `environment` is the caller's. Its module already calls the `written` names, whose services may have been
    renamed since. Raises UsageError.
    """
    names = {each: each for each in written}
    for each in mesh.assignments.values() if options.services else ():
        if each.module in mesh.modules and not each.disposable and provision_of(mesh, each, HTTP_SERVICE):
            is_alike = each.environment == environment != PRODUCTION
            general = each.module.removesuffix(f"-{each.environment}") if is_alike else each.module
            names |= {general: general, each.module: general}
    for typed in options.services:
        if typed not in names:
            raise UsageError(
                f"there is no service `{typed}` with an HTTP port{did_you_mean(typed, list(names))}\n"
                f"add it first, or name one of: {first_and_more(sorted(names), 12) or 'none'}"
            )
    return replace(options, services=[names[each] for each in options.services])
