"""A service's revision: everything in a deployment that decides how the service runs or is reached.

It is derived from the published JSON, so it exists for every format and a new key is part of it. The tables
below list the only keys that are not. Revisions identify changes, and never decide a restart.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Container, Mapping
from contextlib import suppress
from enum import StrEnum
from functools import lru_cache
from operator import attrgetter

import msgspec
from msgspec import Struct, field

from gitmesh.core.model.backup import is_backup_password
from gitmesh.core.model.declaration import MESH_MODULE
from gitmesh.core.model.http_service import HTTP_SERVICE
from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.core.model.mesh import Json

_TRANSFER_PROGRESS = ("moving", "bring", "ran-as", "stamps", "awaits-lead", "lead-alias")
_IMAGE_HISTORY = ("upgrade-images", "abandoned-images", "release-images")
_PAGES = ("site", "more-sites", "called", "caller-nodes")
_DERIVED_FROM_REQUESTS = ("needs", "checks", "guards", "health-hosts", *_PAGES)
_NOT_OF_COPY = (*_TRANSFER_PROGRESS, *_IMAGE_HISTORY, *_DERIVED_FROM_REQUESTS)
"""The controller changes these without a commit, or they follow from other keys once a format has them."""
_NOT_OF_DIRECTORY = ("moving", "lost", "moved", "earlier", "came", "unconfirmed", "left")
_OF_CONSUMERS = ("consumers", "accounts", "left", "purged", "names", "inputs")
_NOT_OF_REQUEST = ("moved", "awaits", "had", "serves", "connects", "answer-schemas")
IMAGE_LISTS = ("/opt/mesh/deployed", "/opt/mesh/backed-up")
"""The files in which the bundled registry's clean-up receives the images of all other services."""
_HOST_ASKS = ("name", "aliases", "redirects")
_SECRET_HOLE = re.compile(rb'"secret":"([a-z0-9@.-]+)"')
_DIGEST_LENGTH = 16
_MALFORMED = (msgspec.DecodeError, ValueError, RecursionError, AttributeError, KeyError, TypeError)


class RevisionPart(StrEnum):
    """A part of a revision that a change can alter."""

    CONFIG = "config"
    COPIES = "copies"
    SECRETS = "secrets"
    HOSTS = "hosts"
    REQUESTS = "requests"
    PROVIDERS = "providers"
    """Only the provider's side of a request: which assignment it is, and the values that it serves."""
    SERVED = "served"
    """The values with which it answers a request that has not changed."""
    TRANSFERS = "transfers"


class CopyRevision(Struct, frozen=True):
    """The `digest` of one copy's declaration, with the facts about it that a history shows."""

    digest: str
    without_connections: str
    """The digest that it would have before format 0.4.0, which added `connects` to every service."""
    templates: str
    """The digest of the templates of its per-consumer files, which the other two omit."""
    lead: str
    images: Mapping[str, str]
    """By container. Those with a port come first, and their sidecars after them."""
    is_stopped: bool
    secrets: frozenset[str]
    """The secrets that it reads, which may belong to its providers."""


class _Secret(Struct):
    assignment: str = ""
    generation: int = 0
    handed_sha256: str | None = None


class Revision(Struct):
    """The revision of the service whose lead has a given ID.

    `copies` is keyed by assignment and `secrets` by secret. The other mappings are keyed by requirement.
    """

    copies: dict[str, CopyRevision] = field(default_factory=dict)
    secrets: dict[str, _Secret] = field(default_factory=dict)
    hosts: dict[str, Json] = field(default_factory=dict)
    requests: dict[str, str] = field(default_factory=dict)
    providers: dict[str, tuple[str, str]] = field(default_factory=dict)
    """The provider's ID, and a digest of what it serves."""
    served: dict[tuple[str, str], str] = field(default_factory=dict)
    """A digest of what it serves, by its consumer's requirement and the digest of that request."""
    transfers: set[str] = field(default_factory=set)
    consumer_files: frozenset[str] = frozenset()
    """These are in no copy's digest, because a new consumer is no change of its provider."""
    declares_connections: bool = False

    def changes_since(self, old: Revision) -> frozenset[RevisionPart]:
        """Return the altered parts. A secret comes and goes with another part, and a transfer just ends."""
        copies, secrets = self.copies.keys() & old.copies.keys(), self.secrets.keys() & old.secrets.keys()
        digest = attrgetter("digest" if old.declares_connections else "without_connections")
        has_other_spec = any(digest(self.copies[id_]) != digest(old.copies[id_]) for id_ in copies)
        # A deployment in an earlier format has no digest of the templates.
        templates = [(self.copies[id_].templates, old.copies[id_].templates) for id_ in copies]
        has_other_template = any(new and was and new != was for new, was in templates)
        is_altered = {
            RevisionPart.CONFIG: has_other_spec or has_other_template,
            RevisionPart.COPIES: self.copies.keys() != old.copies.keys(),
            RevisionPart.SECRETS: any(self.secrets[id_] != old.secrets[id_] for id_ in secrets),
            RevisionPart.HOSTS: self.hosts != old.hosts,
            RevisionPart.REQUESTS: self.requests != old.requests,
            RevisionPart.PROVIDERS: self.providers != old.providers,
            RevisionPart.SERVED: any(old.served.get(key, each) != each for key, each in self.served.items()),
            RevisionPart.TRANSFERS: bool(self.transfers - old.transfers),
        }
        return frozenset(part for part in RevisionPart if is_altered[part])

    def renews_secret(self, old: Revision) -> bool:
        """Return whether it asks for another value of a secret. Withdrawing a rotation does not."""
        pairs = ((each, old.secrets[id_]) for id_, each in self.secrets.items() if id_ in old.secrets)
        return any(new != was and new.generation >= was.generation for new, was in pairs)


class _Answers(Struct):
    generation: int = 0


class _Transfer(Struct):
    assignment: str = ""


class _Document(Struct):
    """A declaration, a slice or a part of either. Only the secrets of a slice have versions."""

    assignments: dict[str, msgspec.Raw] = field(default_factory=dict)
    secrets: dict[str, _Secret] = field(default_factory=dict)
    answers: dict[str, _Answers] = field(default_factory=dict)
    transfers: dict[str, _Transfer] = field(default_factory=dict)
    isolation: str | None = None


def secret_version(generation: int, handed_sha256: str | None) -> str:
    """Return the version that a deployment asks for. A supplied secret is known by its encrypted file."""
    return handed_sha256[:_DIGEST_LENGTH] if handed_sha256 else str(generation)


def copy_digest(spec: Json) -> str:
    """Return the digest of an encoded `AssignmentSpec`, without what it does for other services."""
    return _digest(own_spec(spec))


def request_digest(consumer: Json) -> str:
    """Return the digest of what an encoded `ConsumerSpec` asks of its provider."""
    return _digest(_without(consumer, _NOT_OF_REQUEST))


def read_revisions(files: Mapping[str, bytes]) -> dict[str, Revision]:
    """Return the revisions in a deployment's `files`, by lead. Malformed documents count as empty.

    To compare two deployments, it is enough to pass the files that differ.
    """
    documents = {path: _decode(blob) for path, blob in files.items() if path.startswith("nodes/")}
    revisions: dict[str, Revision] = {}
    for path, document in documents.items():
        if path.split("/")[2] == "declaration.json":
            _add_copies(revisions, document)
    replicas = {id_ for lead, each in revisions.items() for id_ in each.copies if id_ != lead}
    secrets: dict[str, _Secret] = {}
    for path, document in documents.items():
        for provider in document.assignments.keys() - replicas:
            spec = bytes(document.assignments[provider])
            _add_requests(revisions, provider, spec)
            if provider in revisions:
                revisions[provider].consumer_files |= _digest_consumer_files(spec)
        secrets |= document.secrets if path.split("/")[2].startswith("slice") else {}
    _add_secrets(revisions, secrets)
    return revisions


def altered_revisions(
    old: Mapping[str, Revision], new: Mapping[str, Revision]
) -> dict[str, frozenset[RevisionPart]]:
    """Return the altered parts of each service that differs, by lead."""
    leads = sorted(old.keys() | new.keys())
    parts = {lead: new.get(lead, Revision()).changes_since(old.get(lead, Revision())) for lead in leads}
    return {lead: each for lead, each in parts.items() if each}


def asked_providers(old: Mapping[str, Revision], new: Mapping[str, Revision]) -> set[str]:
    """Return the providers that gain or lose a consumer, or get another request or credential from one."""
    found: set[str] = set()
    for lead in old.keys() | new.keys():
        sides = old.get(lead, Revision()), new.get(lead, Revision())
        for to in sides[0].providers.keys() | sides[1].providers.keys():
            was, now = (
                (each.providers.get(to), each.requests.get(to), each.secrets.get(to)) for each in sides
            )
            if was != now:
                found.update(each.providers[to][0] for each in sides if to in each.providers)
    return found


def _add_copies(revisions: dict[str, Revision], declaration: _Document) -> None:
    for id_, spec in declaration.assignments.items():
        if copy := _read_copy(bytes(spec)):
            revision = revisions.setdefault(copy.lead or id_, Revision())
            revision.copies[id_], revision.declares_connections = copy, declaration.isolation is not None
    for id_, transfer in declaration.transfers.items():
        revisions.setdefault(transfer.assignment, Revision()).transfers.add(id_)
    for to, answers in declaration.answers.items():
        if answers.generation:  # a commit has accepted a provider's changed answer
            revision = revisions.setdefault(assignment_of(to), Revision())
            revision.requests[f"{to}.answers"] = str(answers.generation)


def _add_requests(revisions: dict[str, Revision], provider: str, spec: bytes) -> None:
    for to, request, served, hosts in _read_consumers(spec):
        revision = revisions.setdefault(assignment_of(to), Revision())
        revision.requests[to], revision.providers[to] = request, (provider, served)
        revisions.setdefault(provider, Revision()).served[to, request] = served
        if hosts:
            revision.hosts[to] = hosts


def _add_secrets(revisions: dict[str, Revision], secrets: Mapping[str, _Secret]) -> None:
    """Add each secret to its owner and its readers. Backups' and nodes' secrets alter no service."""
    for revision in revisions.values():
        read = (id_ for copy in revision.copies.values() for id_ in copy.secrets)
        revision.secrets.update((id_, secrets[id_]) for id_ in read if id_ in secrets)
    for id_, each in secrets.items():
        if not is_backup_password(id_) and module_of(each.assignment) != MESH_MODULE:
            revisions.setdefault(each.assignment, Revision()).secrets[id_] = each


@lru_cache(maxsize=4096)  # most of a node's assignments are the same in its next deployment
def _read_copy(blob: bytes) -> CopyRevision | None:
    with suppress(*_MALFORMED):
        spec = own_spec(msgspec.json.decode(blob))
        templates = spec.pop("templates", "")
        containers = sorted(spec.get("containers", {}).items(), key=lambda each: not each[1].get("publish"))
        return CopyRevision(
            digest=_digest(spec),
            without_connections=_digest(_without(spec, ("connects",))),
            templates=str(templates),
            lead=str(spec.get("lead", "")),
            images={name: str(each.get("image", "")) for name, each in containers},
            is_stopped=bool(spec.get("stopped")),
            secrets=frozenset(each.decode() for each in _SECRET_HOLE.findall(msgspec.json.encode(spec))),
        )
    return None


@lru_cache(maxsize=4096)
def _digest_consumer_files(blob: bytes) -> frozenset[str]:
    """Return a digest of each per-consumer file in an `AssignmentSpec`, or in a document's part."""
    with suppress(*_MALFORMED):
        spec = msgspec.json.decode(blob)
        units = (
            *spec.get("containers", {}).values(),
            *(each["spec"] for each in spec.get("jobs", {}).values()),
        )
        is_part = "as" not in spec  # it has only such files, and does not repeat their folders
        return frozenset(
            _digest((path, file))
            for unit in units
            for path, file in unit.get("files", {}).items()
            if is_part or path.rpartition("/")[0] in unit.get("folders", ())
        )
    return frozenset()


@lru_cache(maxsize=4096)
def _read_consumers(blob: bytes) -> list[tuple[str, str, str, Json]]:
    """Return each consumer's requirement, the digests of its request and served values, and its hosts."""
    found = []
    with suppress(*_MALFORMED):
        for contract, provision in msgspec.json.decode(blob).get("provides", {}).items():
            for each in provision.get("consumers", ()):
                hosts = hosts_of(each.get("asks", {})) if contract == "route" else []
                found.append((str(each["to"]), request_digest(each), _digest(each.get("serves")), hosts))
    return found


def hosts_of(route_asks: Json) -> list[Json]:
    return [route_asks[key] for key in _HOST_ASKS if key in route_asks]


def own_spec(spec: Json) -> Json:
    """Return an encoded `AssignmentSpec` without the keys that are no part of a revision."""
    directories, provisions, jobs = (spec.get(key, {}) for key in ("directories", "provides", "jobs"))
    provisions = _without(provisions, (HTTP_SERVICE,))  # it appears with the first caller
    return _without(spec, _NOT_OF_COPY) | {
        "directories": {name: _without(each, _NOT_OF_DIRECTORY) for name, each in directories.items()},
        "provides": {name: _without(each, _OF_CONSUMERS) for name, each in provisions.items()},
        "containers": {name: _with_own_files(each) for name, each in spec.get("containers", {}).items()},
        "jobs": {name: each | {"spec": _with_own_files(each["spec"])} for name, each in jobs.items()},
    }


def _with_own_files(container: Json) -> Json:
    """Drop the files that describe other services."""
    folders, files = container.get("folders", ()), _without(container.get("files", {}), IMAGE_LISTS)
    return container | {
        "files": {path: files[path] for path in files if path.rpartition("/")[0] not in folders}
    }


def _without(value: Json, keys: Container[str]) -> dict[str, Json]:
    return {key: each for key, each in value.items() if key not in keys}


def _digest(value: Json) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="sorted")).hexdigest()[:_DIGEST_LENGTH]


def _decode(blob: bytes) -> _Document:
    with suppress(*_MALFORMED):
        return msgspec.json.decode(blob, type=_Document)
    return _Document()
