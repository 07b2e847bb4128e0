"""Set an environment variable, certificate or client secret, which reaches its node through the vault."""

from __future__ import annotations

import re
from collections.abc import Callable, Container
from itertools import count

from msgspec.structs import replace

from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.keys.hand import MarkedSecretError, OversizedSecretError, hand_secret
from gitmesh.app.workspace.arguments import check_setting_key, require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.container_settings import MANY_LINES, setting_key
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.resolve.assignment_schema import is_secret_parameter
from gitmesh.core.resolve.handed_values import fits_multiline_variable
from gitmesh.trust.secret import Secret


def set_secret_variable(
    checkout: Checkout,
    owner: str,
    key: str,
    put: Callable[[Json], MeshEdit],
    read_value: Callable[[], Secret],
) -> MeshEdit:
    """Return the edit that encrypts a value for the vault and refers to it. Raises `CommandError`.

    `put` returns the edit that writes `key` for `owner`, a module or assignment, or removes it for None.
    """
    module = require_module(checkout.mesh, module_of(owner))
    check_setting_key(checkout.mesh, module, key)
    parsed = setting_key(module, key)
    if not (parsed.section == "env" if parsed else is_secret_parameter(checkout.mesh, module, key)):
        raise UsageError(
            "--secret applies only to env.NAME, ROUTE.certificate and sso.client-secret",
            "gitmesh hand NAME  # for a module's own secret",
        )
    # Reuse the name of the value that is being replaced, but never one that something else reads.
    taken = checkout.with_files(put(None).changes).mesh.handed
    name = free_secret_name(owner, parsed.name if parsed else key, taken)
    entered: list[Secret] = []

    def read_once() -> Secret:
        entered[:] = entered or [read_value()]
        return entered[0]

    def supply(reference: Json) -> MeshEdit:
        setting = put(reference)
        handed = hand_secret(checkout.with_files(setting.changes), name, read_once, new=True)
        changes = {**setting.changes, **handed.changes}
        return replace(setting, changes=changes, notes=[*setting.notes, *handed.notes])

    try:
        return supply({"secret": name})  # the prompt comes last, so the number of lines is not known yet
    except RefusedError as refused:
        is_unusable = isinstance(refused, MarkedSecretError | OversizedSecretError)
        if parsed is None or key.endswith("_FILE") or is_unusable:
            raise
        text = entered[0].reveal().decode(errors="replace") if entered else ""
        if not fits_multiline_variable(parsed.name, text):
            as_file = f"if the application can read the secret from a file, set {key}_FILE instead"
            raise RefusedError(f"{refused.message}\n{as_file}") from None
    return supply({"secret": name, **MANY_LINES})


def free_secret_name(owner: str, variable: str, taken: Container[str]) -> str:
    """Return a name for the handed secret of `owner`'s variable."""
    stem = re.sub("[^a-z0-9]+", "-", f"{owner}-{variable}".lower())[:58].rstrip("-")
    names = (stem if number == 1 else f"{stem}-{number}" for number in count(1))
    return next(each for each in names if each not in taken)
