"""Refuse served names that a provider cannot create, that are taken, or that would leave data behind."""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct

from gitmesh.core.data.orphans import copies_of
from gitmesh.core.model.record import Orphan, Record
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.hosted_servers import hosted_server
from gitmesh.core.resolve.resolution_draft import ResolutionDraft
from gitmesh.core.resolve.resource_names import (
    UNKNOWN_NAME,
    DeployedNames,
    ServedName,
    default_name,
    served_names,
)


class _NameRule(Struct, frozen=True):
    """The names that a kind of server accepts, as a `pattern` and in `words`."""

    pattern: str
    words: str
    reserved: tuple[str, ...] = ()


# With 40 characters, the suffixes of a restore still fit into 63, so that no server truncates a name. Without
# capitals, no two names are equal on a server that folds case.
_DATABASE = r"[a-z][a-z0-9_]{0,39}", "up to 40 lowercase letters, digits and `_`, starting with a letter"
_HOSTED_DATABASES = ("rdsadmin", "cloudsqladmin", "azure_maintenance", "azure_sys")
_RULES = {
    "postgres": _NameRule(*_DATABASE, ("postgres", "template0", "template1", *_HOSTED_DATABASES)),
    "mariadb": _NameRule(*_DATABASE, ("information_schema", "mysql", "performance_schema", "sys")),
    "rabbitmq": _NameRule(
        r"[a-z0-9/][a-z0-9_./-]{0,39}",
        "up to 40 lowercase letters, digits, `_`, `.`, `-` and `/`, starting with a letter, a digit or `/`",
        ("/",),
    ),
    "s3": _NameRule(
        r"[a-z0-9][a-z0-9-]{1,38}[a-z0-9]", "3 to 40 lowercase letters, digits and inner hyphens"
    ),
}
_USED_BY_RESTORES = re.compile(r"[_-]until[_-]|_being_brought_over$")


def check_resource_names(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Check the names of new and changed bindings. Deployed ones keep working as they are."""
    deployed = DeployedNames(draft.record)
    unsettled = [
        each
        for each in served_names(draft.reader)
        if deployed.last_served(each) != each.name
        or (deployed.is_confirmed(each) and deployed.of(each) != each.name)
    ]
    holders = _name_holders(draft) if unsettled else {}
    for served in unsettled:
        last = deployed.last_served(served)
        if problem := _name_problem(draft, served):
            yield _refusal(Code.RESOURCE_NAME_BAD, served, problem, _other_name_fix(served))
        elif last is not None and not deployed.is_confirmed(served):
            yield _changed_refusal(served, last)
        elif conflict := _conflict_refusal(served, holders):
            yield conflict


def _name_problem(draft: ResolutionDraft, served: ServedName) -> str | None:
    """Return why the provider cannot create a resource with the served name, or None."""
    rule, name, binding = _RULES[served.adapter], served.name, served.binding
    if name == UNKNOWN_NAME:
        return f"the {served.field} name cannot contain a login, a secret or a provider's answer"
    if not re.fullmatch(rule.pattern, name):
        return f"`{name}` is invalid as a {served.field} name, which has {rule.words}"
    server = hosted_server(draft.mesh, draft.bindings, binding.by, binding.contract.name)
    is_administrators = server is not None and name == server.database != served.default
    if name in rule.reserved or is_administrators:
        return f"the {served.field} name `{name}` is reserved by the server"
    if name != served.default and _USED_BY_RESTORES.search(name):
        return f"the {served.field} name `{name}` is reserved for the copies that a restore makes"
    return None


class _Holder(Struct, frozen=True):
    """A copy of data that has a `name`. `orphan` is its ID if no assignment uses it."""

    copy: Orphan
    name: str
    orphan: str = ""


_Holders = dict[tuple[str, ...], list[_Holder]]
"""By (provider, adapter, "name", name) and by (provider, adapter, "as", identity)."""


def _name_holders(draft: ResolutionDraft) -> _Holders:
    """Return the resources that exist after this commit, including retained and moving data."""
    mesh, record = draft.mesh, draft.next_record
    copies = [*record.orphans.items(), *record.purging.items()]
    copies += [("", copy) for id_, entry in record.assignments.items() for copy in copies_of(id_, entry)]
    copies += [("", copy) for transfer in record.transfers.values() for copy in transfer.copies]
    holders: _Holders = {}
    for orphan, copy in copies:
        provider = mesh.assignments.get(copy.where)
        provision = provider and mesh.modules[provider.module].provides.get(copy.contract)
        if not provision or provision.provisioner is None:
            continue
        adapter = provision.provisioner.adapter
        holder = _Holder(copy, copy.name or default_name(adapter, copy.as_), orphan)
        resource = record.of(copy.assignment).resources.get(copy.requirement)
        keys = [("as", copy.as_), ("name", holder.name)]
        if resource is not None and resource.served:
            keys.append(("name", resource.served))  # an operator may have created it
        for key in keys:
            holders.setdefault((copy.where, adapter, *key), []).append(holder)
    return holders


def _conflict_refusal(served: ServedName, holders: _Holders) -> Refusal | None:
    """Refuse a name that another identity has on the server, and a second name for one identity."""
    server = served.binding.by, served.adapter
    for each in holders.get((*server, "name", served.name), ()):
        if each.copy.as_ != served.identity:
            owner, answers = f"{each.copy.assignment}.{each.copy.requirement}", [_other_name_fix(served)]
            if each.orphan:
                owner = f"the orphan {each.orphan}, the retained data of {owner}"
                answers.append(Fix("or first delete that data permanently", f"gitmesh purge {each.orphan}"))
            problem = f"the {served.field} `{served.name}` at {served.binding.by} belongs to {owner}"
            return _refusal(Code.RESOURCE_NAME_HELD, served, problem, *answers)
    for each in holders.get((*server, "as", served.identity), ()):
        if each.name != served.name:
            problem = f"the logins of `{served.identity}` already have the {served.field} `{each.name}`"
            fix = Fix("serve the same name for both contracts, or give one requirement its own `as`")
            return _refusal(Code.RESOURCE_NAME_HELD, served, problem, fix)
    return None


def _other_name_fix(served: ServedName) -> Fix:
    example = "app-${consumer:as:dns}" if served.adapter == "s3" else "app_${consumer:as}"
    if served.name == served.default:
        return Fix(f"set a different `as: NAME` in {served.binding.consumer.at.file}")
    return Fix(f"serve another name, such as `{served.field}: '{example}'`")


def _changed_refusal(served: ServedName, last: str) -> Refusal:
    return _refusal(
        Code.RESOURCE_NAME_CHANGED,
        served,
        f"the service would use the {served.field} `{served.name}`, but its data stays in `{last}`",
        Fix("undo the change; to use new names, assign a second provider and move the data there"),
        _confirm_fix(served),
    )


def _confirm_fix(served: ServedName) -> Fix:
    binding = served.binding
    return Fix(
        f"or, once the data is in `{served.name}`, add `moved: [{binding.requirement.name}]` to "
        f"{binding.consumer.at.file}"
    )


def _refusal(code: Code, served: ServedName, problem: str, *answers: Fix) -> Refusal:
    consumer = served.binding.consumer
    return Refusal(
        code,
        f"{consumer.id}.{served.binding.requirement.name}",
        problem,
        served.at,
        related=(RelatedPlace(consumer.at, "the consumer"),),
        answers=answers,
    )


def resource_name_warnings(reader: FieldReader, record: Record) -> Iterator[Refusal]:
    """Yield a warning for each consumer that receives another name than its resource has in `record`.

    That works only behind a proxy, or with a resource that an operator created and that has no backups.
    """
    deployed = DeployedNames(record)
    for served in served_names(reader):
        name = deployed.of(served)
        if name is None or name == served.name:
            continue
        problem = (
            f"the service receives the {served.field} name `{served.name}`, but gitmesh creates and backs "
            f"up `{name}`"
        )
        serve = Fix(f"if the data is in `{name}`, serve that name and confirm it with `moved`")
        yield _refusal(Code.RESOURCE_NAME_CHANGED, served, problem, serve, _confirm_fix(served))
