"""Record the outcome of the Compose keys that no other step handles."""

from __future__ import annotations

from collections.abc import Collection

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.common.previous_import import OWN_KEY
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.containers import ALREADY_DEFAULT
from gitmesh.composefile.emit.service_keys import DRAFTED, NEEDLESS, REFUSED, TAKES, is_usual
from gitmesh.composefile.emit.unknown_options import (
    ALWAYS_RESTARTS,
    OF_PARTS,
    OF_SECTIONS,
    KnownOptions,
    unknown_options,
)
from gitmesh.composefile.secrets.file_variables import FILED

_USUAL_RESTART = ("always", "unless-stopped", "no", "")
"""`find_jobs` asks about services with `no`."""


def record_remaining_keys(builder: ModuleBuilder) -> None:
    """Add a ledger entry for every key that has none yet."""
    analysis = builder.analysis
    left = {each.about for each in builder.ledger.of(Disposition.LEFT)}
    for part, value in analysis.project.parts.items():
        if not builder.container_of(part):
            continue  # one entry covers the whole service
        for key, setting in value.map.items():
            if key == "working_dir" and analysis.config(value).get("WorkingDir") == setting.text:
                builder.ledger.take(setting.at, f"{part}.{key}", "already the image's working directory")
            elif (
                key == "restart"
                and setting.text not in _USUAL_RESTART
                and analysis.names[part] in builder.containers
            ):
                builder.ledger.leave(setting.at, f"{part}.{key}", ALWAYS_RESTARTS)
            elif key == "platform" and setting.text:
                why = "a node pulls the image for its own architecture: check that the image is built for it"
                builder.ledger.ask(setting.at, f"{part}.{key}", why)
            else:
                _tell_key(builder, f"{part}.{key}", key, setting, left)
    for part, value in analysis.project.asleep.items():
        builder.ledger.take(value.at, part, "skipped, as in Compose, because its profile is not active")
    for key, setting in analysis.project.rest.items():
        if key in REFUSED and setting.map:
            builder.ledger.leave(setting.at, key, REFUSED[key])
            continue
        builder.ledger.take(
            setting.at,
            key,
            "only used by Compose itself" if not key.startswith("x-") else "ignored, as in Compose",
        )
    for heading, entries in analysis.project.sections.items():
        for name, setting in entries.items():
            if not _tell_options(builder, f"{heading}.{name}", OF_SECTIONS, heading, setting):
                builder.ledger.take(setting.at, f"{heading}.{name}", "imported with the services that use it")


def _tell_key(
    builder: ModuleBuilder, about: str, key: str, value: ComposeValue, left: Collection[str]
) -> None:
    """Record the outcome of a service key and its options, unless another step already did."""
    if _tell_options(builder, about, OF_PARTS, key, value) or key in TAKES or key in DRAFTED or key == FILED:
        return
    if key == OWN_KEY or (key in NEEDLESS and about in left):
        return
    if key in NEEDLESS:
        builder.ledger.take(value.at, about, NEEDLESS[key])
    elif key.startswith("x-"):
        builder.ledger.take(value.at, about, "ignored, as in Compose")
    elif is_usual(key, value):
        builder.ledger.take(value.at, about, ALREADY_DEFAULT)
    else:
        builder.ledger.leave(value.at, about, REFUSED.get(key, "unknown key"))


def _tell_options(
    builder: ModuleBuilder, about: str, known: KnownOptions, key: str, value: ComposeValue
) -> bool:
    """Record the unsupported options under `key`, and return whether there are any."""
    # Most networks only connect a project to its proxy, but only the user can confirm that.
    tell = builder.ledger.ask if key == "networks" else builder.ledger.leave
    found = list(unknown_options(known, key, value))
    for option, why in found:
        tell(option.at, about, why)
    return bool(found)
