"""Refuse stops that no commit could undo, or that other services or transfers cannot work with (G18)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from urllib.parse import urlsplit

from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.model.route import FORWARD_AUTH
from gitmesh.core.model.transfer import Storage, Transfer
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.bindings import Binding, waits_on_provider
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

DEPLOYING_SEATS = ("mesh-vault", "mesh-git", "mesh-controller")
_DEFAULT_PORTS = {"ssh": 22, "http": 80, "https": 443}
_MAX_LISTED = 12


def check_stops(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Yield at most one refusal for each stopped assignment."""
    stopped = [each for each in draft.demand.assignments if each.stopped]
    if not stopped:
        return
    roles = dict.fromkeys(_repository_servers(draft), "serves the mesh's repository")
    roles |= {id_: f"holds `{seat}`" for seat, id_ in draft.holders.items() if seat in DEPLOYING_SEATS}
    transfers = dict(_transfers_that_need_running(draft))
    consumers = _running_consumers(draft.mesh, draft.bindings)
    for each in stopped:
        if each.id in roles:
            yield _refusal(each, f"it {roles[each.id]}, which deployments need")
        elif each.id in transfers:
            yield _transfer_refusal(each, transfers[each.id])
        elif dependants := _dependants(each.id, consumers):
            command = " ".join(("gitmesh stop", *dependants, each.id))
            fixes = [Fix("stop its dependants too", command)] if roles.keys().isdisjoint(dependants) else []
            yield _refusal(each, f"it is needed by {first_and_more(dependants, _MAX_LISTED)}", *fixes)


def _refusal(assignment: Assignment, why: str, *fixes: Fix) -> Refusal:
    return Refusal(
        Code.SERVICE_STOPPED,
        assignment.id,
        f"the service cannot be stopped: {why}",
        assignment.at.child("stopped"),
        answers=(Fix("let it run", f"gitmesh resume {assignment.id}"), *fixes),
    )


def _transfer_refusal(assignment: Assignment, transfer: Transfer) -> Refusal:
    data = "its data" if assignment.id == transfer.assignment else f"the data of {transfer.assignment}"
    fix = Fix("let it run", f"gitmesh resume {assignment.id} --sync")
    message = f"{assignment.id} is stopped, and must run for {data} to be upgraded"
    at = assignment.at.child("stopped")
    return Refusal(Code.SERVICE_STOPPED, assignment.id, message, at, answers=(fix,))


def _running_consumers(mesh: Mesh, bindings: Mapping[tuple[str, str], Binding]) -> dict[str, set[str]]:
    """Return, by provider, the running services that cannot start or admit visitors without it."""
    found: dict[str, set[str]] = {}
    for each in bindings.values():
        is_needed = waits_on_provider(mesh, each) or each.requirement.contract == FORWARD_AUTH
        if is_needed and not each.consumer.stopped:
            found.setdefault(each.by, set()).add(each.consumer.id)
    return found


def _dependants(id_: str, consumers: Mapping[str, set[str]]) -> list[str]:
    """Return the direct and indirect consumers of `id_`."""
    found: set[str] = set()
    pending = [id_]
    while pending:
        added = consumers.get(pending.pop(), set()) - found
        found |= added
        pending += added
    return sorted(found)


def _transfers_that_need_running(draft: ResolutionDraft) -> Iterator[tuple[str, Transfer]]:
    """Yield each service that an upgrade of this commit needs. A stop waits for earlier transfers."""
    for id_, each in draft.next_record.transfers.items():
        if each.spec.has_source(Storage.CLUSTER) and id_ not in draft.record.transfers:
            for service in (each.spec.assignment, *each.spec.providers):
                yield service, each.spec


def _repository_servers(draft: ResolutionDraft) -> Iterator[str]:
    """Yield the services whose route or port is in the URL of the origin or the mailbox."""
    remotes = set(_remote_addresses(draft.mesh))
    hosts = {host for host, _ in remotes}
    for (id_, name), binding in draft.bindings.items():
        if binding.requirement.contract == "route" and "name" in binding.contract.asks:
            with suppress(UnreadableFieldError):  # refused by `check_readable`
                host = str(draft.reader.ask(binding, "name")).lower()
                if host in hosts:
                    yield id_
                if (host, _DEFAULT_PORTS["https"]) in remotes:
                    yield binding.by
        elif port := draft.entries[id_].ports.get(name):
            node = draft.mesh.nodes[binding.consumer.node]
            if any((each, port) in remotes for each in (node.name, node.address, node.public)):
                yield id_


def _remote_addresses(mesh: Mesh) -> Iterator[tuple[str, int | None]]:
    for remote in (mesh.origin, mesh.mailbox or mesh.origin):
        with suppress(ValueError):
            url = urlsplit(remote if "://" in remote else f"ssh://{remote.partition(':')[0]}")
            if url.hostname:
                yield url.hostname, url.port or _DEFAULT_PORTS.get(url.scheme)
