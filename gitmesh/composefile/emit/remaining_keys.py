"""Record the outcome of the Compose keys that no other step handles."""

from __future__ import annotations

from collections.abc import Collection

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.common.previous_import import EXTENSION_KEY
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.containers import ALREADY_DEFAULT
from gitmesh.composefile.emit.service_keys import (
    HANDLED_ELSEWHERE,
    KEY_HANDLERS,
    UNNEEDED_KEYS,
    UNSUPPORTED_KEYS,
    is_default,
)
from gitmesh.composefile.emit.unknown_options import (
    ALWAYS_RESTARTS,
    SECTION_OPTIONS,
    SERVICE_OPTIONS,
    KnownOptions,
    unknown_options,
)
from gitmesh.composefile.secrets.file_variables import FILE_VARIABLES_KEY

_USUAL_RESTART = ("always", "unless-stopped", "no", "")
"""`find_jobs` asks about services with `no`."""


def record_remaining_keys(builder: ModuleBuilder) -> None:
    """Add a ledger entry for every Compose setting that no other step has recorded."""
    analysis = builder.analysis
    left = {each.about for each in builder.ledger.with_outcome(Disposition.LEFT)}
    for service, value in analysis.project.services.items():
        if not builder.container_of(service):
            continue  # one entry covers the whole service
        for key, setting in value.map.items():
            if (
                key == "restart"
                and setting.text not in _USUAL_RESTART
                and analysis.names[service] in builder.containers
            ):
                builder.ledger.left_out(setting.at, f"{service}.{key}", ALWAYS_RESTARTS)
            elif key == "platform" and setting.text:
                why = "a node pulls the image for its own architecture: check that the image is built for it"
                builder.ledger.ask(setting.at, f"{service}.{key}", why)
            else:
                _record_key(builder, f"{service}.{key}", key, setting, left)
    for service, value in analysis.project.inactive.items():
        if "profiles" in value.map:
            builder.ledger.imported(
                value.at, service, "skipped, as in Compose, because its profile is not active"
            )
    for key, setting in analysis.project.other_keys.items():
        if key == EXTENSION_KEY and "public" in setting.map:
            builder.ledger.imported(
                setting.at, key, "the values of the `public` variables stay in plain text"
            )
            continue
        if key in UNSUPPORTED_KEYS and setting.map:
            builder.ledger.left_out(setting.at, key, UNSUPPORTED_KEYS[key])
            continue
        builder.ledger.imported(
            setting.at,
            key,
            "only used by Compose itself" if not key.startswith("x-") else "ignored, as in Compose",
        )
    for heading, entries in analysis.project.sections.items():
        for name, setting in entries.items():
            if not _record_options(builder, f"{heading}.{name}", SECTION_OPTIONS, heading, setting):
                builder.ledger.imported(
                    setting.at, f"{heading}.{name}", "imported with the services that use it"
                )


def _record_key(
    builder: ModuleBuilder, about: str, key: str, value: ComposeValue, left: Collection[str]
) -> None:
    """Record a Compose service key that no other step handles. `left` has the paths already left out."""
    if (
        _record_options(builder, about, SERVICE_OPTIONS, key, value)
        or key in KEY_HANDLERS
        or key in HANDLED_ELSEWHERE
        or key == FILE_VARIABLES_KEY
    ):
        return
    if key == EXTENSION_KEY or (key in UNNEEDED_KEYS and about in left):
        return
    if key in UNNEEDED_KEYS:
        builder.ledger.imported(value.at, about, UNNEEDED_KEYS[key])
    elif key.startswith("x-"):
        builder.ledger.imported(value.at, about, "ignored, as in Compose")
    elif is_default(key, value):
        builder.ledger.imported(value.at, about, ALREADY_DEFAULT)
    else:
        builder.ledger.left_out(value.at, about, UNSUPPORTED_KEYS.get(key, "unknown key"))


def _record_options(
    builder: ModuleBuilder, about: str, known: KnownOptions, key: str, value: ComposeValue
) -> bool:
    """Record the unsupported options under `key`, and return whether there are any."""
    # Most networks only connect a project to its proxy, but only the user can confirm that.
    record = builder.ledger.ask if key == "networks" else builder.ledger.left_out
    found = list(unknown_options(known, key, value))
    for option, why in found:
        record(option.at, about, why)
    return bool(found)
