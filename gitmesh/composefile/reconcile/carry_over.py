"""Preserve the previous import's settings and bindings in a new draft. Pure.

Compose files can lose a setting for many reasons while data still depends on it, so only the user removes
things from a module. Routes and ports hold no data and follow the files. Throughout, `before` is the previous
draft and `current` is the module with the user's edits.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from copy import deepcopy
from itertools import product

from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Disposition, DraftedAs, Ledger, LedgerEntry, Topic
from gitmesh.composefile.common.previous_import import FOLDERS, repository_of, section
from gitmesh.composefile.common.value import ComposeLine
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json
from gitmesh.credentials.words import to_module_name
from gitmesh.images import facts_of

Keys = tuple[str, ...]
Slots = dict[tuple[str, str], dict[Keys, Json]]
"""A service's variables and paths. Each (kind, name) maps to the values that define it, by key path."""
_REFERENCE = re.compile(r"(?<!\$)\$\{([a-z0-9-]+):[a-z]")
_VARIABLE_AFFIX = re.compile(r"(?i)_+(?:FILE)?$|^FILE_+")
"""The affixes that distinguish forms of one variable. A command reads `NAME_` alongside `NAME_FILE`."""
_BINDING_KEYS = ("env", "env-file", "when", "mounts", "files", "publish")
_COMMAND_KEYS = ("entrypoint", "command", "health")
_TRUST_AUTH_HINT = ". Then replace `trust` with `scram-sha-256` in pg_hba.conf and restart the server"


class RenamedServiceError(Exception):
    """A new service would share a removed one's directory or lose its secret, or is from another project."""


def requirements_in_use(module: Json) -> set[str]:
    """Return the requirements that a module's services or other requirements refer to."""
    return {*_REFERENCE.findall(str(section(module, "requires"))), *_service_requirements(module)}


def unpublished_ports(module: Json) -> set[str]:
    """Return the routed ports of removed services. A replacement service inherits them and their routes."""
    published = {port for _, service in _services(module).values() for port in _published_ports(service)}
    return _routed_ports(module) - published


def carry_over(
    draft: ModuleDraft,
    before: Json,
    current: Json,
    *,
    fully_read: bool = True,
    released: Collection[str] = (),
) -> ModuleDraft:
    """Return `draft` with its lost or redirected services, variables, mounts and requirements restored.

    They must be in both the previous draft `before` and the edited module `current`, and are added to the
    ledger. Unless the files were `fully_read`, other settings are restored too. The requirements in
    `released` are not restored, because the user asked to replace them. Raises RenamedServiceError.
    """
    module, ledger = deepcopy(draft.module), Ledger(dict(draft.ledger.entries))
    at = ComposeLine(f"modules/{module['module']}/module.yaml", 1)
    new, old, existing = _services(module), _services(before), _services(current)

    def note_kept(about: str, *, is_lost: bool, values: Collection[Json] = ()) -> None:
        """Record that the module keeps a definition that the files removed or changed."""
        now = "".join(f", as `{each}`" for each in values)
        how = "no longer contain this setting" if is_lost else f"now define this setting differently{now}"
        do = "remove it from" if is_lost else "update it in"
        # The next import adds the requirements that the new value refers to.
        again = ", and import again" if _REFERENCE.search(str(values)) else ""
        ledger.ask(
            at,
            about,
            f"the Compose files {how}, but the module keeps the old definition; if the change is "
            f"intended, {do} {at.file}{again}",
        )

    _reject_partial_rename(draft.module, before, current)
    _keep_descriptions(module, before)
    for name in new.keys() & old.keys() & existing.keys():
        _follow_renamed_variables(new[name][1], old[name][1], existing[name][1], module["requires"])
    followed = requirements_in_use(module) - module["requires"].keys()
    lost = _carry_requirements(module["requires"], before, current, released)
    lost = {name: is_lost for name, is_lost in lost.items() if name not in followed}
    routes_and_ports = _routes_and_ports(before)
    for name, (heading, service) in old.items():
        if name not in existing:
            continue
        if name not in new:
            added = {each: new[each][1] for each in new if each not in existing}
            _reject_replacement(name, service, added, section(before, "requires"))
            for other in (each for each in added if repository_of(added[each]) == repository_of(service)):
                how = (
                    f"revert this import, rename the old service to `{other}` in {at.file}, and import again"
                )
                ledger.ask(
                    at,
                    other,
                    f"this service starts without data alongside `{name}`; if they are the same service, "
                    f"{how}",
                )
            module.setdefault(heading, {})[name] = deepcopy(service)
            note_kept(f"{heading}.{name}", is_lost=True)
            continue
        _reject_renamed_key(name, new[name][1], existing[name][1], draft.module, before)
        for what, is_lost in _carry_service(
            new[name], service, existing[name][1], module["requires"], routes_and_ports.union(released)
        ):
            now = _slots(draft.module[new[name][0]][name]).get(("variable", what), {})
            note_kept(f"{new[name][0]}.{name}.{what}", is_lost=is_lost, values=now.values())
        if not fully_read and new[name][0] == heading:
            for key in (each for each in service if each in existing[name][1] and each not in _BINDING_KEYS):
                if key not in new[name][1]:
                    new[name][1][key] = deepcopy(service[key])
                    note_kept(f"{heading}.{name}.{key}", is_lost=True)
    _reject_other_project(service_images(draft.module), service_images(before), service_images(current))
    lost |= dict.fromkeys(_carry_routes_and_ports(module, before, current, fully_read=fully_read), True)
    targets = [_route_targets(each) for each in (before, current, module)]
    for name in sorted(routes_and_ports):
        imported, old_target, new_target = (each.get(name) for each in targets)
        if old_target and new_target and old_target != new_target and old_target == imported:
            why = (
                f"the route keeps its host name, but its target changes from `{old_target}` to `{new_target}`"
            )
            ledger.ask(at, f"requires.{name}", f"{why}; check that the new target should be public")
        was_off, is_off = ("optional" in _mapping_at(each, ("requires", name)) for each in (current, module))
        if new_target and was_off and not is_off and "optional" in before["requires"][name]:
            ledger.ask(
                at,
                f"requires.{name}",
                "the route was disabled and is now enabled; check that the service should be public",
            )
    # Drop new requirements whose only user kept its old binding.
    unread = requirements_in_use(draft.module) - requirements_in_use(module) - {*section(before, "requires")}
    for name in unread & module["requires"].keys():
        del module["requires"][name]
    for entry in list(ledger.entries):
        if _answered_requirements(entry) & unread:
            del ledger.entries[entry]
    for entry in _outdated_entries(ledger, draft.module, module):
        del ledger.entries[entry]
        ledger.ask(
            entry.at,
            entry.about,
            f"the module keeps its previous setting, so this change is not applied: {entry.message}",
        )
    for name, is_lost in lost.items():
        note_kept(f"requires.{name}", is_lost=is_lost)
    closing = _TRUST_AUTH_HINT if "HOST_AUTH_METHOD" in str(before) else ""
    for name in _new_database_passwords(module, before):
        why = (
            "a server only reads a new password if it has no data yet; if it has data, also set the "
            "password with the server's own tools"
        )
        ledger.ask(at, f"requires.{name}", f"{why} (`gitmesh reveal` prints it){closing}")
    folders = {**before.get(FOLDERS, {}), **draft.folders}
    assignment = {
        key: {name: each for name, each in entries.items() if name.partition(".")[0] not in unread}
        for key, entries in draft.assignment.items()
    }
    return replace(
        draft,
        module=module,
        ledger=ledger,
        assignment=assignment,
        files={name: blob for name, blob in draft.files.items() if mounts_file(module, name)},
        folders={name: each for name, each in folders.items() if name in module["requires"]},
    )


def _answered_requirements(entry: LedgerEntry) -> set[str]:
    """Return the requirements that the entry's suggested command configures."""
    return {each.requirement for each in entry.answers}


def _new_database_passwords(module: Json, before: Json) -> list[str]:
    """Return the new secrets that set the initial password of a database that already exists."""
    found = set()
    for name in section(module, "containers").keys() & section(before, "containers").keys():
        service = module["containers"][name]
        facts, slots = facts_of(repository_of(service)), _slots(service)
        for variable in () if facts is None else facts.login.get("password", ()):
            found.update(_bindings(slots.get(("variable", variable), {})))
    return sorted(found - section(before, "requires").keys())


def lost_image_details(module: Json, before: Json, image_errors: Mapping[str, str]) -> str:
    """Describe the registry data from `before` that `module` lacks, or return an empty string.

    `image_errors` has the reason for each image that could not be looked up.
    """
    old = _services(before)
    for name, (_, service) in _services(module).items():
        image, previous = str(service.get("image")), old.get(name, ("", {}))[1]
        if image in image_errors and "@" in str(previous.get("image")):
            # If the Compose file pins the digest, only copied keys show that the registry responded.
            lost = {"user", "entrypoint"} & (previous.keys() - service.keys())
            if lost or "@" not in image:
                return (
                    f"`{name}` would lose the image details that the last import read from the registry: "
                    f"{image_errors[image]}"
                )
    return ""


def lost_route_port(module: Json, before: Json) -> int | None:
    """Return a previously routed port number that `module` changes, or None."""
    for port in sorted(_routed_ports(before)):
        old, new = (_mapping_at(each, ("requires", port)).get("listens") for each in (before, module))
        if old and new and old != new:
            return int(old)
    return None


def service_images(module: Json) -> dict[str, str]:
    """Map each container and job to its image without tag and digest."""
    return {name: repository_of(each) for name, (_, each) in _services(module).items()}


def note_edits(draft: ModuleDraft, current: Json, written: Json, edited: Collection[str]) -> None:
    """Correct the ledger entries that the user's edits override.

    `current` and `written` are the module before and after this import. `edited` includes the edited files.
    """
    drafted, used = _service_requirements(draft.module), _service_requirements(written)
    for name in sorted(
        (drafted - used) & (section(written, "requires").keys() - section(current, "requires"))
    ):
        at = ComposeLine(f"modules/{draft.module['module']}/module.yaml", 1)
        why = (
            "this new requirement is unused because you edited its container; use it in the container, or "
            "remove it"
        )
        draft.ledger.ask(at, f"requires.{name}", why)
    gone = section(draft.module, "requires").keys() - section(written, "requires").keys()
    answered = [
        each for each in draft.ledger.with_outcome(Disposition.ASKS) if _answered_requirements(each) & gone
    ]
    copies = [each for each in draft.ledger.with_outcome(Disposition.TAKEN) if each.drafted.copy in edited]
    for entry in dict.fromkeys((*_outdated_entries(draft.ledger, draft.module, written), *answered, *copies)):
        del draft.ledger.entries[entry]
        draft.ledger.imported(entry.at, entry.about, "overridden by your edit of the module")


def note_route_names(draft: ModuleDraft, values: Mapping[str, Json]) -> None:
    """Update the ledger with the host names that an assignment's `values` give to routes."""
    routes = (each for each in _routes_and_ports(draft.module) if f"{each}.name" in values)
    targets = _route_targets(draft.module)
    names = {targets[each]: values[f"{each}.name"] for each in routes}
    for entry in draft.ledger.with_outcome(Disposition.TAKEN):
        if entry.topic is Topic.ROUTE and (name := names.get(to_module_name(entry.about))):
            del draft.ledger.entries[entry]
            draft.ledger.imported(entry.at, entry.about, f"publicly reachable at {name}", topic=Topic.ROUTE)


def mounts_file(module: Json, name: str) -> bool:
    """Return whether any service mounts the file `name` from the module's directory."""
    return any(repr(name) in str(service.get("files")) for _, service in _services(module).values())


def _carry_requirements(
    requires: dict[str, Json], before: Json, current: Json, released: Collection[str]
) -> dict[str, bool]:
    """Restore old requirements in `requires`. Map each to True if it was missing, False if changed."""
    listed, present = {}, section(current, "requires")
    for name, old in section(before, "requires").items():
        new = requires.get(name)
        if name not in present or name in released or _is_route_or_port(old):
            continue
        if new is not None and _identity(current["requires"][name]) != _identity(old):
            continue  # the user redefined it
        if new is None or _identity(new) != _identity(old):
            requires[name], listed[name] = deepcopy(old), new is None
        elif old.get("module") == "secret":
            # The vault holds the value now, so the files no longer determine its format or source.
            requires[name] = {key: each for key, each in old.items() if key != "optional" or key in new}
            requires[name] |= (
                {"takes": new["takes"]} if "takes" in new and not {"takes", "source"} & {*old} else {}
            )
    return listed


def _is_route_or_port(requirement: dict[str, Json]) -> bool:
    return requirement.get("module") == "route" or requirement.get("host") == "port"


def _routes_and_ports(module: Json) -> set[str]:
    return {name for name, each in section(module, "requires").items() if _is_route_or_port(each)}


def _upstream_ports(module: Json, route: str) -> set[str]:
    return set(_REFERENCE.findall(str(_mapping_at(module, ("requires", route)).get("upstream"))))


def _routed_ports(module: Json) -> set[str]:
    return {port for route in _routes_and_ports(module) for port in _upstream_ports(module, route)}


def _route_targets(module: Json) -> dict[str, str]:
    """Map each route and port to the service behind its upstream, or to an empty string."""
    owners = {
        port: name
        for name, (_, each) in reversed(_services(module).items())
        for port in _published_ports(each)
    }
    return {
        route: next((owners[port] for port in sorted(_upstream_ports(module, route)) if port in owners), "")
        for route in _routes_and_ports(module)
    }


def _user_edits(current: Json, before: Json) -> Json:
    """Return the parts of `current` that differ from `before`."""
    if not isinstance(current, dict) or not isinstance(before, dict):
        return current
    return {
        key: _user_edits(each, before.get(key)) for key, each in current.items() if each != before.get(key)
    }


def _carry_routes_and_ports(
    module: dict[str, Json], before: Json, current: Json, *, fully_read: bool
) -> list[str]:
    """Restore and return the removed routes and ports that are still used (all, unless `fully_read`)."""
    gone = (_routes_and_ports(before) & _routes_and_ports(current)) - module["requires"].keys()
    edits, used = _user_edits(current, before), requirements_in_use(module)
    kept = gone & (used | requirements_in_use(edits)) if fully_read else set(gone)
    # A route and its port are kept together.
    kept |= {
        each
        for each in gone
        if (ports := _upstream_ports(before, each))
        and (ports <= gone & used or each in section(edits, "requires"))
    }
    kept |= gone & {port for each in kept for port in _upstream_ports(before, each)}
    for name in sorted(kept):
        module["requires"][name] = deepcopy(before["requires"][name])
    for name, service in section(module, "containers").items():
        for port in _mapping_at(before, ("containers", name)).get("publish", ()):
            if port in kept and port not in service.get("publish", ()):
                service["publish"] = [*service.get("publish", ()), port]
    return sorted(kept)


def _identity(requirement: dict[str, Json]) -> Json:
    """Return the fields that decide whether two requirements provide the same thing."""
    return [*map(requirement.get, ("module", "host", "listens")), *_REFERENCE.findall(str(requirement))]


def _carry_service(
    drafted: tuple[str, dict[str, Json]],
    old: dict[str, Json],
    current: dict[str, Json],
    requires: Json,
    replaceable: set[str],
) -> Iterator[tuple[str, bool]]:
    """Restore a service's lost or redirected settings. Yield each name, with True if it was missing."""
    heading, new = drafted
    slots, existing, variables = _slots(new), _slots(current), []
    for slot, previous in _slots(old).items():
        has, bound = slots.get(slot, {}), _bindings(previous)
        is_edited = slot not in existing or _bindings(existing[slot]) != bound
        data = [each for each in bound if each not in replaceable]
        is_present = bool(has) and (_is_file(has) or not _is_file(previous))
        if is_edited or (
            _is_subsequence(data, _bindings(has)) and (is_present or (slot[0] == "key" and not data))
        ):
            continue
        for keys in has:
            _delete_at(new, keys)
        for keys, value in previous.items():
            _restore_at(new, old, keys, value, requires)
        variables += [slot[1]] if slot[0] == "variable" and bound else []
        new |= {key: old[key] for key in ("reads-as", "image-paths") if key in old and key not in new}
        yield slot[1], not has
    # A command reads a secret from a variable, which a shell wrapper may have to set first.
    if any(_commands_mention(old, each) != _commands_mention(new, each) for each in variables):
        for key in _COMMAND_KEYS if heading == "containers" else _COMMAND_KEYS[:2]:
            if old.get(key) != new.get(key):
                is_lost = new.pop(key, None) is None
                new |= {key: old[key]} if key in old else {}
                yield key, is_lost


def _is_file(entries: dict[Keys, Json]) -> bool:
    """Return whether any of a service's `entries`, given by key path, is under `files`."""
    return any(keys[-2:-1] == ("files",) for keys in entries)


def _is_subsequence(old: list[str], new: list[str]) -> bool:
    rest = iter(new)
    return all(each in rest for each in old)


def _commands_mention(service: dict[str, Json], variable: str) -> list[bool]:
    """Return whether the entrypoint, the command and the health check each mention `variable`."""
    return [bool(re.search(rf"\b{re.escape(variable)}_*\b", str(service.get(key)))) for key in _COMMAND_KEYS]


def _services(module: Json) -> dict[str, tuple[str, dict[str, Json]]]:
    """Map each container and job to its section and definition. A service may move between sections."""
    headings = ("containers", "jobs")
    return {name: (key, each) for key in headings for name, each in section(module, key).items()}


def _slots(service: dict[str, Json]) -> Slots:
    """Group a service's settings by the variable, path or command that they define."""
    found: Slots = {}
    for head in ((), *(("when", each) for each in section(service, "when"))):
        for keys in (("env",), ("env-file", "env"), ("mounts",), ("files",)):
            for name, value in _mapping_at(service, (*head, *keys)).items():
                slot = ("variable", _VARIABLE_AFFIX.sub("", name)) if "env" in keys else ("path", name)
                found.setdefault(slot, {})[*head, *keys, name] = value
    # Commands only need a slot if they refer to requirements.
    for key in _COMMAND_KEYS:
        if _REFERENCE.search(str(service.get(key))):
            found["key", key] = {(key,): service[key]}
    return found


def _bindings(entries: dict[Keys, Json]) -> list[str]:
    """Return the requirements that a service's `entries`, given by key path, mount or refer to, in order."""
    found = []
    for keys, value in entries.items():
        if keys[-2:-1] == ("mounts",):
            found.append(str(value.get("from") if isinstance(value, dict) else value))
        else:
            found += _REFERENCE.findall(str(value))
    return list(dict.fromkeys(found))


def _published_ports(service: dict[str, Json]) -> list[str]:
    """Return the entries of `publish`, tolerating invalid user edits."""
    ports = service.get("publish")
    return [str(each) for each in ports] if isinstance(ports, list) else []


def _mounted_requirements(service: dict[str, Json]) -> list[str]:
    return _bindings({("mounts", path): each for path, each in _mapping_at(service, ("mounts",)).items()})


def _mapping_at(value: Json, keys: Keys) -> dict[str, Json]:
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def _delete_at(tree: dict[str, Json], keys: Keys) -> None:
    """Delete the value at `keys` and any mappings that become empty."""
    if len(keys) > 1:
        _delete_at(tree[keys[0]], keys[1:])
    if len(keys) == 1 or not tree[keys[0]].keys() - {"reason"}:
        del tree[keys[0]]


def _restore_at(new: dict[str, Json], old: dict[str, Json], keys: Keys, value: Json, requires: Json) -> None:
    """Copy `value` to `keys` in `new`, outside `when` if its requirement is no longer optional."""
    is_required = keys[0] == "when" and not requires.get(keys[1], {}).get("optional")
    for key in keys[2 if is_required else 0 : -1]:
        new = new.setdefault(key, {})
        if key == "env-file":
            new.setdefault("reason", _mapping_at(old, keys[:-2]).get("reason"))
    new[keys[-1]] = deepcopy(value)


def _reject_replacement(
    name: str, service: dict[str, Json], added: dict[str, dict[str, Json]], requires: Json
) -> None:
    """Raise if an `added` service shares a mount with the removed service or would lose its secret."""
    how = f"if the new service replaces it, remove `{name}` from module.yaml and import again"
    kinds = {each: entry.get("module") for each, entry in requires.items()}
    data = {each for each in _REFERENCE.findall(str(service)) if kinds.get(each) not in (None, "route")}
    has_directory = any(
        _mapping_at(requires, (each,)).get("host") == "directory" for each in _mounted_requirements(service)
    )
    for other, each in added.items():
        if shared := sorted({*_mounted_requirements(service)} & {*_mounted_requirements(each)}):
            raise RenamedServiceError(
                f"`{other}` would share `{shared[0]}` with `{name}`, which is no longer in the Compose "
                f"files; {how}"
            )
        images = {repository(str(one.get("image"))) for one in (service, each)}
        if (len(images) > 1 or has_directory) and data.isdisjoint(_REFERENCE.findall(str(each))):
            continue  # a different program or dataset that only uses the same variable name
        slots = _slots(each)
        for slot, previous in _slots(service).items():
            has = _bindings(slots.get(slot, {}))
            if has and (
                kept := [one for one in _bindings(previous) if kinds.get(one) == "secret" and one not in has]
            ):
                raise RenamedServiceError(
                    f"`{other}` would get a new secret for {slot[1]}, while `{name}`, which is no longer in "
                    f"the Compose files, keeps `{kept[0]}`; {how}"
                )


def _follow_renamed_variables(
    new: dict[str, Json], old: dict[str, Json], existing: dict[str, Json], requires: Json
) -> None:
    """Copy a variable from the edited service `existing` to `new` if both renamed it since `old`."""
    drafted, previous = _slots(new), _slots(old)
    for slot, entries in _slots(existing).items():
        if slot in drafted.keys() - previous.keys() and {*_bindings(entries)} & _requirements_of(old):
            for keys in entries.keys() & drafted[slot].keys():
                _restore_at(new, existing, keys, entries[keys], requires)


def _reject_renamed_key(
    name: str, new: dict[str, Json], existing: dict[str, Json], drafted: Json, before: Json
) -> None:
    """Raise if one encryption key disappears and another appears, since it may only be renamed."""

    def keys(service: dict[str, Json], module: Json) -> dict[str, str]:
        """Map variables to the non-rotatable secrets that they hold."""
        return {
            slot[1]: each
            for slot, entries in _slots(service).items()
            for each in _bindings(entries)
            if slot[0] == "variable" and _mapping_at(module, ("requires", each)).get("takes") == "never"
        }

    previous, current, slots = keys(existing, before), keys(new, drafted), _slots(existing)
    gone = [each for each, key in previous.items() if each not in current and key not in current.values()]
    added = [
        each
        for each, key in current.items()
        if ("variable", each) not in slots and key not in previous.values()
    ]
    if gone and added:
        raise RenamedServiceError(
            f"`{name}` would get a new key for {', '.join(added)}, and the Compose files no longer contain "
            f"{', '.join(gone)}; rename or remove the old variables in module.yaml, and import again"
        )


def _keep_descriptions(module: Json, before: Json) -> None:
    """Keep the `about` and `env-file` reasons of the previous import, so that new wording is not a change."""
    if "about" in before:
        module["about"] = before["about"]
    new, old = _services(module), _services(before)
    for name in new.keys() & old.keys():
        service, previous = new[name][1], old[name][1]
        for keys in [("env-file",), *(("when", each, "env-file") for each in section(service, "when"))]:
            now, then = _mapping_at(service, keys), _mapping_at(previous, keys)
            if now and {**now, "reason": then.get("reason")} == then:
                now["reason"] = then["reason"]


def _reject_partial_rename(drafted: Json, before: Json, current: Json) -> None:
    """Raise if a service was renamed in the module but not identically in the Compose files.

    The service would otherwise be duplicated or miss the changes in the files.
    """
    new, old, existing = _services(drafted), _services(before), _services(current)
    added = sorted(new.keys() - {*old, *existing})
    for own, gone in product(sorted(existing.keys() - {*old, *new}), sorted(old.keys() - existing.keys())):
        successor = max(added, key=lambda name: similarity(new[name][1], old[gone][1]), default=None)
        other = gone if gone in new else successor
        if other and new[other] != old.get(other) and similarity(existing[own][1], old[gone][1]):
            unless = "" if other == gone else ", or remove it during the import if it is a different service"
            raise RenamedServiceError(
                f"`{own}` in module.yaml appears to be the service that the import names `{other}`; rename "
                f"it to `{other}` in module.yaml{unless}"
            )


def similarity(one: dict[str, Json], other: dict[str, Json]) -> int:
    """Score how similar two services are; 0 if they share no image, command or requirement."""
    shared = len(_requirements_of(one) & _requirements_of(other) - {"mesh"}) + (
        repository_of(one) == repository_of(other)
    )
    shared += "command" in one and one["command"] == other.get("command")
    return shared and shared + sum(other.get(key) == each for key, each in one.items())


def _requirements_of(service: dict[str, Json]) -> set[str]:
    return {*_REFERENCE.findall(str(service)), *_mounted_requirements(service), *_published_ports(service)}


def _service_requirements(module: Json) -> set[str]:
    return {name for _, service in _services(module).values() for name in _requirements_of(service)}


def _reject_other_project(new: dict[str, str], before: dict[str, str], current: dict[str, str]) -> None:
    """Raise if the draft shares no service or image with the previous import.

    Many projects are in a directory named `docker` or `app`. If merged, they would share a database.
    """
    staying = sorted(before.keys() & current.keys())
    if new and staying and new.keys().isdisjoint(before) and {*new.values()}.isdisjoint(before.values()):
        raise RenamedServiceError(
            "the Compose files share no service or image with the last import; pass --name if this is a "
            f"different project, or remove `{'`, `'.join(staying)}` from module.yaml and import again"
        )


def _outdated_entries(ledger: Ledger, drafted: Json, module: Json) -> list[LedgerEntry]:
    """Return the ledger entries that describe parts of `drafted` that `module` lacks."""
    services, has = _services(drafted), _services(module)
    missing = section(drafted, "requires").keys() - section(module, "requires").keys()
    was_reached, is_reached = _ports_by_service(drafted), _ports_by_service(module)
    found = []
    for entry in ledger.with_outcome(Disposition.TAKEN):
        prefixes = [entry.about[: each.start()] for each in re.finditer(r"\.|$", entry.about)]
        service = next((each for each in prefixes if each and to_module_name(each) in services), "")
        is_outdated = not missing.isdisjoint(entry.drafted.reads)
        if service and not is_outdated:
            name, key = to_module_name(service), entry.about[len(service) + 1 :]
            if name not in has:
                is_outdated = True
            elif key == "ports" or entry.topic is Topic.ROUTE:
                is_outdated = not was_reached[name] <= is_reached[name]
            else:
                is_outdated = _differs(key, entry.drafted, services[name][1], has[name][1])
        found += [entry] if is_outdated else []
    return found


def _ports_by_service(module: Json) -> dict[str, set[tuple[str, bool]]]:
    """Map each service to its ports. A port behind a route is listed a second time, with True."""
    routed, services = _routed_ports(module), _services(module)
    found: dict[str, set[tuple[str, bool]]] = {name: set() for name in services}
    for name, (_, service) in services.items():
        for port in _published_ports(service):
            entry = _mapping_at(module, ("requires", port))
            number = f"{entry.get('listens')}/{entry.get('protocol', 'tcp')}"
            found[name] |= {(number, False), (number, port in routed)}
    return found


def _differs(key: str, drafted_as: DraftedAs, drafted: dict[str, Json], has: dict[str, Json]) -> bool:
    """Return whether the service `has` differs from `drafted` in the settings for the Compose `key`."""
    slots = _slots(has)
    other = {slot: each for slot, each in _slots(drafted).items() if slots.get(slot) != each}
    if key.startswith("environment."):
        return ("variable", _VARIABLE_AFFIX.sub("", key.partition(".")[2])) in other
    if drafted_as.target:
        return ("path", drafted_as.target) in other
    return any(
        path[-1] in (written := _mapping_at(drafted, path[:-1]))
        and written[path[-1]] != _mapping_at(has, path[:-1]).get(path[-1])
        for path in drafted_as.keys or [(key,)]
    )
