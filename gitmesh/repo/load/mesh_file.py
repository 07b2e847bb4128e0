"""Load mesh.yaml and validate its settings and references."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Set
from functools import cache
from ipaddress import ip_network
from pathlib import Path

import tzdata  # type: ignore[import-untyped]  # no stubs; only its path is used
from msgspec import Struct, convert
from msgspec.structs import replace

from gitmesh.core.contract.string_formats import FORMATS
from gitmesh.core.definition.checker import handed_value_fix, suggest
from gitmesh.core.model.backup import CREDENTIAL, BackupSettings
from gitmesh.core.model.behind_proxy import BEHIND_PROXY, range_problem
from gitmesh.core.model.codec import decode
from gitmesh.core.model.container_settings import normalise_size, size_in_bytes
from gitmesh.core.model.hostname import INVALID_CHARACTER_HINT, canonical_hostname, has_invalid_character
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import (
    Assignment,
    Contract,
    ForgeLocation,
    Json,
    Module,
    Node,
    Registry,
    RolloutPolicy,
)
from gitmesh.core.model.preview import PreviewSettings
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, Respell, as_fixes, drop_fix, fill_fix
from gitmesh.core.model.schedule import EVENTS, schedule_problem, seconds, zone_of
from gitmesh.core.model.wording import closest_match
from gitmesh.repo.conversions.settings import limits_preview_lifetime

FILE = "mesh.yaml"

SHIPPED_SEATS: Mapping[str, str | None] = {
    "mesh-vault": "secret",
    "mesh-store": "postgres-database",
    "mesh-broker": "amqp-vhost",
    "mesh-git": "git-account",
    "mesh-edge": "route",
    "mesh-controller": None,
}
"""The built-in seats and their contracts. None means that the seat delivers no contract."""

_PREVIEW_MEMORY = range(10 << 20, (10 << 40) + 1)
_LONGEST_LIFETIME = "2500000d"
"""An expiry must be a date before the year 10000."""
_EXAMPLE = "ssh://git@git.example.org/hellas.git"
_A_REMOTE = {"type": "string", "description": "A git remote, without a password.", "examples": [_EXAMPLE]}
_REMOTE = re.compile(
    r"(?:ssh|https?)://(?:[^\s/@]+@)?[A-Za-z0-9][A-Za-z0-9.-]*(?::[0-9]{1,5})?/\S*"
    r"|(?:ssh|https?)://(?:[^\s/@]+@)?\[[0-9a-fA-F:.]+\](?::[0-9]{1,5})?/\S*"
    r"|file:///.*|/.*"
    r"|(?:[A-Za-z0-9._-]+@)?[A-Za-z0-9][A-Za-z0-9.-]*:(?!//)\S+"
)
"""The remotes that `repo.git.run` allows: no `ext::`, and nothing that looks like an option."""
_PASSWORD = re.compile(r"[a-z]+://[^/@\s:]*:[^/@\s]*@")


class CommitContents(Struct, frozen=True):
    """The definitions that mesh.yaml may refer to."""

    contracts: Mapping[str, Contract]
    modules: Mapping[str, Module]
    nodes: Mapping[str, Node]
    assignments: Mapping[str, Assignment]
    handed: Mapping[str, str]
    broken: Set[str]


def seats_of(settings: Mapping[str, Json]) -> dict[str, str | None]:
    """Return contracts by seat, including built-in seats, which cannot be overridden."""
    return {**settings.get("seats", {}), **SHIPPED_SEATS}


def registries_of(settings: Mapping[str, Json]) -> dict[str, Registry]:
    return {
        host: Registry(each.get("mirror"), each.get("credential"))
        for host, each in settings.get("registries", {}).items()
    }


def rollout_of(settings: Mapping[str, Json]) -> RolloutPolicy | None:
    rollout = settings.get("rollout")
    if rollout is None:
        return None
    labels = (rollout["first"], *rollout.get("then", ()))
    return RolloutPolicy(labels, rollout.get("healthy", "10m"), tuple(rollout.get("skip", ())))


def forge_of(settings: Mapping[str, Json]) -> ForgeLocation | None:
    forge = settings.get("forge")
    return None if forge is None else convert(forge, ForgeLocation)


def backup_of(settings: Mapping[str, Json]) -> BackupSettings | None:
    return decode(BackupSettings, settings["backup"]) if "backup" in settings else None


def proxy_ranges_of(settings: Mapping[str, Json]) -> tuple[str, ...]:
    """Return the valid ranges of `behind-proxy` in CIDR notation."""
    return tuple(str(ip_network(each)) for each in settings.get(BEHIND_PROXY, ()) if not range_problem(each))


def previews_of(settings: Mapping[str, Json]) -> PreviewSettings:
    """Return the settings for previews. An invalid `memory`, which is refused, gets the default."""
    written = settings.get("previews", {})
    memory = _preview_memory(written) or PreviewSettings().memory
    return convert({**written, "memory": memory}, PreviewSettings)


def _preview_memory(previews: Mapping[str, Json]) -> str | None:
    size = str(normalise_size(previews.get("memory", PreviewSettings().memory))).lower()
    is_size = re.fullmatch("[1-9][0-9]{0,14}[bkmgt]?", size)
    return size if is_size and size_in_bytes(size) in _PREVIEW_MEMORY else None


def domain_of(settings: Mapping[str, Json]) -> str | None:
    return canonical_hostname(settings["domain"]) if "domain" in settings else None


def notify_of(settings: Mapping[str, Json]) -> dict[str, str]:
    """Return the notification targets by name. A single string is named `default`."""
    notify = settings.get("notify", {})
    return {"default": notify} if isinstance(notify, str) else dict(notify)


def check_mesh_file(settings: Mapping[str, Json]) -> Iterator[Refusal]:
    """Yield refusals for redefined built-in seats and an invalid remote, proxy, time zone or domain."""
    yield from _check_seats(settings)
    yield from _check_remotes(settings)
    for index, each in enumerate(settings.get(BEHIND_PROXY, ())):
        if problem := range_problem(each):
            at = At(FILE, (BEHIND_PROXY, index), value=True)
            yield _mesh_refusal(problem, at, "list only the addresses from which the proxy connects")
    if _preview_memory(settings.get("previews", {})) is None:
        at = At(FILE, ("previews", "memory"), value=True)
        yield _mesh_refusal("expected a size from 10m to 10t", at, "write a size such as `512m` or `1.5g`")
    lifetime = settings.get("previews", {}).get("lifetime", _LONGEST_LIFETIME)
    if seconds(lifetime) > seconds(_LONGEST_LIFETIME) and limits_preview_lifetime(settings.get("gitmesh")):
        at = At(FILE, ("previews", "lifetime"), value=True)
        yield _mesh_refusal(f"expected at most {_LONGEST_LIFETIME}", at, "write a duration such as `7d`")
    zone, domain = settings.get("timezone", "UTC"), settings.get("domain")
    if zone not in time_zones():
        yield _invalid_value_refusal("timezone", f"unknown time zone `{zone}`", suggest_time_zone(zone))
    if domain is not None and not FORMATS["hostname"][1](domain):
        message = (
            INVALID_CHARACTER_HINT
            if has_invalid_character(domain)
            else "expected a domain without a scheme, port or path"
        )
        yield _invalid_value_refusal("domain", message, "use a domain such as `example.org`")


def check_mesh_references(settings: Mapping[str, Json], contents: CommitContents) -> Iterator[Refusal]:
    """Yield refusals for invalid references in mesh.yaml, except to already refused definitions."""
    yield from _check_seat_contracts(settings, contents)
    for key, provider in settings.get("choose", {}).items():
        yield from _check_choice(key, provider, contents)
    yield from _check_registries(settings, contents)
    yield from _check_rollout(settings, contents)
    if backup := backup_of(settings):
        yield from _check_backup(backup, contents)


@cache
def time_zones() -> frozenset[str]:
    """Return the bundled time zone names, so validation is identical on every machine (B22)."""
    # Avoid importlib.resources: importing it takes longer than resolving a small mesh.
    return frozenset(Path(tzdata.__file__).with_name("zones").read_text(encoding="ascii").split())


def suggest_time_zone(zone: str) -> Fix:
    """Return a fix that suggests a zone with the same city or the closest spelling."""
    known = sorted(time_zones())
    city = zone.rpartition("/")[2].lower()
    same = [each for each in known if each.rpartition("/")[2].lower() == city]
    near = same[0] if same else closest_match(zone, known)
    if near is None:
        return Fix("use a time zone such as `Europe/Berlin` or `UTC`")
    return Fix(f"did you mean `{near}`?", edits=(Respell(zone, near),))


def _mesh_refusal(
    message: str, at: At, *answers: str | Fix, code: Code = Code.SCHEMA, subject: str = FILE
) -> Refusal:
    return Refusal(code, subject, message, at, answers=as_fixes(answers))


def _invalid_value_refusal(key: str, message: str, answer: str | Fix) -> Refusal:
    return _mesh_refusal(message, At(FILE, (key,), value=True), answer)


def _check_seats(settings: Mapping[str, Json]) -> Iterator[Refusal]:
    """Yield refusals for seats in mesh.yaml that redefine a built-in seat."""
    for name in settings.get("seats", {}):
        if name in SHIPPED_SEATS:
            yield _mesh_refusal(
                f"`{name}` is a built-in seat and cannot be redefined",
                At(FILE, ("seats", name)),
                "remove or rename your seat",
            )


def _check_remotes(settings: Mapping[str, Json]) -> Iterator[Refusal]:
    """Yield refusals if `origin` or `mailbox` is not an allowed git remote or contains a password."""
    for key in ("origin", "mailbox"):
        if settings.get(key) is not None:
            yield from check_remote(settings[key], At(FILE, (key,), value=True))


def check_remote(remote: str, at: At) -> Iterator[Refusal]:
    """Yield a refusal if `remote` is not an allowed git remote or contains a password."""
    if _PASSWORD.match(remote):
        yield _mesh_refusal(
            "the URL contains a password, which every node and every clone can read",
            at,
            fill_fix("remove the password from the URL, and change it because it is exposed", _A_REMOTE),
            "give each node its own SSH key or git credentials file",
            code=Code.SECRET_EXPOSED,
            subject=at.file,
        )
    elif not _REMOTE.fullmatch(remote):
        message = "expected a git remote: an SSH URL, an HTTPS URL or an absolute path"
        yield _mesh_refusal(
            message, at, fill_fix(f"use a remote such as `{_EXAMPLE}`", _A_REMOTE), subject=at.file
        )


def _check_seat_contracts(settings: Mapping[str, Json], contents: CommitContents) -> Iterator[Refusal]:
    """Yield refusals for seats in mesh.yaml that name an unknown contract."""
    for name, contract in settings.get("seats", {}).items():
        unknown = contract is not None and contract not in contents.contracts
        if unknown and f"contracts/{contract}" not in contents.broken:
            yield _mesh_refusal(
                f"the seat `{name}` delivers the unknown contract `{contract}`",
                At(FILE, ("seats", name)),
                suggest(contract, contents.contracts, "contract"),
                code=Code.CONTRACT_UNKNOWN,
            )


def _check_choice(key: str, provider: str, contents: CommitContents) -> Iterator[Refusal]:
    """Yield a refusal if a `choose` contract is unknown, is `secret`, or is not provided by `provider`."""
    at, contract = At(FILE, ("choose", key)), key.partition(".")[0]
    if contract not in contents.contracts:
        if f"contracts/{contract}" not in contents.broken:
            message = f"there is no contract `{contract}`"
            answer = suggest(contract, contents.contracts, "contract")
            yield _mesh_refusal(message, at, answer, code=Code.CONTRACT_UNKNOWN)
        return
    if contract == "secret":
        message = "secrets are always provided by the holder of `mesh-vault`"
        yield _mesh_refusal(message, at, drop_fix("remove the line"), code=Code.SECRET_RESERVED)
        return
    module = contents.modules.get(module_of(provider))
    if provider in contents.assignments and (module is None or contract in module.provides):
        return
    providers = [
        each.id
        for each in contents.assignments.values()
        if each.module in contents.modules and contract in contents.modules[each.module].provides
    ]
    message = f"the chosen provider `{provider}` is not an assignment that provides `{contract}`"
    refusal = _mesh_refusal(
        message, at, suggest(provider, providers, f"provider of `{contract}`"), code=Code.PIN_BAD
    )
    # If the provider was unassigned while it had consumers, that is the root cause.
    root = f"choice {key}" if provider in contents.assignments else f"assignment {provider}"
    yield replace(refusal, root=root)


def _check_registries(settings: Mapping[str, Json], contents: CommitContents) -> Iterator[Refusal]:
    """Yield refusals for registry credentials that name a missing handed secret."""
    for host, registry in registries_of(settings).items():
        name = registry.credential
        if name is not None and name not in contents.handed:
            yield Refusal(
                Code.HANDED_MISSING,
                f"registry {host}",
                "an operator has not supplied this secret yet",
                At(FILE, ("registries", host, "credential"), value=True),
                f"handed/{name}.yaml is missing",
                answers=(
                    handed_value_fix(name, "supply the secret to the vault"),
                    *([suggest(name, contents.handed, "handed secret")] if contents.handed else ()),
                ),
            )


def _check_backup(backup: BackupSettings, contents: CommitContents) -> Iterator[Refusal]:
    """Yield refusals for a missing credential or host key, an invalid schedule and unknown exclusions."""
    at = At(FILE, ("backup",))
    if CREDENTIAL not in contents.handed:
        supply = handed_value_fix(CREDENTIAL, "supply the credential to the vault")
        yield _mesh_refusal("the storage has no credential yet", at, supply, code=Code.HANDED_MISSING)
    if backup.url.startswith("sftp:") and not backup.host_key:
        scan = Fix("fetch the server's key", f"gitmesh backup enable {backup.url}")
        yield _mesh_refusal("SFTP storage needs `host-key`", at, scan)
    yield from _check_backup_schedule(backup.schedule, at.child("schedule").of_value())
    for name, schedule in backup.schedules.items():
        yield from _check_backup_schedule(schedule, at.child("schedules", name).of_value())
    for index, entry in enumerate(backup.exclude):
        owner, _, requirement = entry.partition("/")[0].partition(".")
        name, place = module_of(owner), at.child("exclude", index)
        module = contents.modules.get(name)
        if module is None and f"modules/{name}" not in contents.broken:
            fix = suggest(name, contents.modules, "module")
            yield _mesh_refusal(f"there is no module `{name}`", place, fix, code=Code.KEY_UNKNOWN)
        elif module and requirement and requirement not in module.requires:
            fix = suggest(requirement, module.requires, "requirement")
            yield _mesh_refusal(
                f"{name} has no requirement `{requirement}`", place, fix, code=Code.KEY_UNKNOWN
            )


def _check_backup_schedule(schedule: str, at: At) -> Iterator[Refusal]:
    problem = f"`{schedule}` does not repeat" if schedule in EVENTS else schedule_problem(schedule)
    if problem:
        yield _mesh_refusal(problem, at, "use a schedule such as `02:00`, `Sun 04:30` or `every 6h`")
    elif (zone := zone_of(schedule)) and zone not in time_zones():
        yield _mesh_refusal(f"unknown time zone `{zone}`", at, suggest_time_zone(zone))


def _check_rollout(settings: Mapping[str, Json], contents: CommitContents) -> Iterator[Refusal]:
    """Yield refusals for unknown labels and modules, unless a file that may define them is refused."""
    rollout = rollout_of(settings)
    if rollout is None or contents.broken:
        return
    labels = sorted({label for node in contents.nodes.values() for label in node.labels})
    for index, label in enumerate(rollout.labels):
        if label not in labels:
            yield _mesh_refusal(
                f"no node has the label `{label}`, so stage {index + 1} of a rollout would be empty",
                At(FILE, ("rollout", "then", index - 1) if index else ("rollout", "first"), value=True),
                suggest(label, labels, "label") if labels else "set `labels` on the nodes of this stage",
                code=Code.KEY_UNKNOWN,
            )
        elif label in rollout.labels[:index]:
            at = At(FILE, ("rollout", "then", index - 1), value=True)
            yield _mesh_refusal(f"`{label}` is already an earlier stage", at, "list each label once")
    for index, name in enumerate(rollout.skip):
        if name not in contents.modules:
            at, fix = (
                At(FILE, ("rollout", "skip", index), value=True),
                suggest(name, contents.modules, "module"),
            )
            yield _mesh_refusal(f"unknown module `{name}`", at, fix, code=Code.KEY_UNKNOWN)
