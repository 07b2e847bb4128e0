"""Choose the nodes that `gitmesh top` needs, and measure them concurrently."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.names import select_ids
from gitmesh.app.remote import access
from gitmesh.app.remote.ssh import MAX_CONNECTIONS, NO_PROMPTS, gitmesh_words, run_as_root
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.live_usage import NodeUsage, UsageFailure
from gitmesh.core.model.mesh import PRODUCTION
from gitmesh.core.model.replicas import all_copies
from gitmesh.report.status.top import known_names, only_about

if TYPE_CHECKING:
    from gitmesh.app.status.published import PublishedMesh

_TIMEOUT_SECONDS = 40
_PAUSE_SECONDS = 2
_WAIT_SECONDS = 5
"""How long a refresh waits for slow nodes."""
_NOT_FOUND = 127
"""The shell's exit code for a missing program."""
_KIND = "deployed node or service"


class TopOutput(Struct, frozen=True):
    """The part of a node's JSON output that is read. Keys of later releases are ignored."""

    nodes: tuple[NodeUsage] | None = None
    error: UsageFailure | None = None


class TopQuery(Struct, frozen=True):
    """A function that measures each node, and the `names` to show, or none for everything."""

    readers: Mapping[str, Callable[[], NodeUsage]]
    names: Collection[str] = ()
    is_checked: bool = True
    """False without a deployment, when only the node's answer shows whether the names exist."""

    def read(self) -> list[NodeUsage]:
        """Measure all nodes once. Raises `UsageError` for an unknown name."""
        with _thread_pool() as pool:
            return self._select(list(pool.map(self._read_node, self.readers)))

    def follow(self) -> Iterator[list[NodeUsage]]:
        """Yield the latest figures every few seconds, forever. A slow node does not delay the others."""
        latest: dict[str, NodeUsage] = {}
        pending: dict[str, Future[NodeUsage]] = {}
        with _thread_pool() as pool:
            while True:
                pending |= {
                    node: pool.submit(self._read_node, node) for node in self.readers if node not in pending
                }
                wait(pending.values(), _WAIT_SECONDS)
                for node in [node for node, future in pending.items() if future.done()]:
                    latest[node] = pending.pop(node).result()
                waiting = UsageFailure("no answer yet")
                yield self._select(
                    [latest.get(each, NodeUsage(each, error=waiting)) for each in self.readers]
                )
                time.sleep(_PAUSE_SECONDS)

    def _read_node(self, node: str) -> NodeUsage:
        try:
            return self.readers[node]()
        except CommandError as error:
            return NodeUsage(node, error=UsageFailure(error.message, error.command))

    def _select(self, nodes: list[NodeUsage]) -> list[NodeUsage]:
        if not self.is_checked and not any(each.error for each in nodes):
            for name in self.names:
                select_ids(name, known_names(nodes), _KIND, fix="gitmesh top")
        return only_about(nodes, self.names) if self.names else nodes


@contextmanager
def _thread_pool() -> Iterator[ThreadPoolExecutor]:
    pool = ThreadPoolExecutor(MAX_CONNECTIONS)
    try:
        yield pool
    finally:
        pool.shutdown(wait=False, cancel_futures=True)  # Ctrl-C also ends the running ssh commands


def top_query(
    names: Sequence[str], on: str | None, root: Path, repo: Path | None, credentials: Path | None
) -> TopQuery:
    """Return the query for these nodes, modules, assignments and environments. Raises `CommandError`.

    With `on`, or on a node outside a clone, it covers only that machine.
    """
    if on not in (None, access.HERE):
        return TopQuery({on: partial(_read_over_ssh, access.Route(on))}, names, is_checked=False)
    if on is not None or root != Path("/") or access.is_node_without_clone(root, repo):
        here = access.this_node(root)
        return TopQuery({here or "this machine": partial(_read_here, root)}, names, is_checked=False)
    from gitmesh.app.status.published import fetch_published

    published = fetch_published(repo, credentials)
    access.warn_if_demo_is_stopped(published.checkout.folder)
    chosen, nodes = _choose_nodes(published, names)
    route = cache(partial(access.route_in, published.checkout))
    return TopQuery({each: partial(_read_deployed, route, each) for each in nodes}, chosen)


def _choose_nodes(published: PublishedMesh, names: Sequence[str]) -> tuple[set[str], list[str]]:
    """Return what `names` select, and the nodes that run those services or their databases."""
    from gitmesh.host.adapters.connection_usage import COUNTED_ADAPTERS
    from gitmesh.trust.documents import NodeState

    slices = filter(None, map(published.slice, sorted(published.nodes())))
    nodes = [each.node for each in slices if each.state is not NodeState.REVOKED]
    if not names:
        return set(), nodes
    services = {id_: published.record.of(lead) for id_, lead in all_copies(published.record).items()}
    chosen = set[str]()
    known = [*nodes, *services]
    for name in names:
        members = [id_ for id_, each in services.items() if (each.environment or PRODUCTION) == name]
        is_environment = members and name not in {*nodes, *map(module_of, services)}
        chosen.update(members if is_environment else select_ids(name, known, _KIND, fix="gitmesh list"))
    needed = {node_of(each) or each for each in chosen}
    for node, outline in published.outlines().items():
        provisions = (each for spec in outline.assignments.values() for each in spec.provides.values())
        users = [one.to for each in provisions if each.adapter in COUNTED_ADAPTERS for one in each.consumers]
        if any(assignment_of(each) in chosen or node_of(each) in chosen for each in users):
            needed.add(node)
    return chosen, [each for each in nodes if each in needed]


def _read_deployed(route_to: Callable[[str], access.Route], node: str) -> NodeUsage:
    route = route_to(node)
    if route.demo_root:
        return _read_here(route.demo_root)
    if route.host == access.HERE and os.geteuid() == 0:
        return _read_here(Path("/"))
    usage = _read_over_ssh(route)
    if usage.node != node and usage.error is None:
        raise CommandError(f"{route.host} is the node {usage.node}", "gitmesh top --on USER@ADDRESS")
    return msgspec.structs.replace(usage, node=node)


def _read_here(root: Path) -> NodeUsage:
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.operate.usage import measure_node

    with access.node_errors("top"):
        return measure_node(read_installation(root), access.local_declaration(root), int(time.time()))


def _read_over_ssh(route: access.Route) -> NodeUsage:
    """Run `top` on another machine. Raises `CommandError`."""
    words = gitmesh_words(["top", "--format=json"])
    try:
        done = run_as_root(route, words, options=NO_PROMPTS, timeout=_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        raise CommandError(f"no answer within {_TIMEOUT_SECONDS} s", route.command_line) from None
    if done.returncode == UsageError.exit_code:  # the options are valid wherever the command exists
        raise CommandError("its gitmesh is too old to have `top`", "gitmesh upgrade")
    if done.returncode == _NOT_FOUND:
        raise CommandError(f"gitmesh is not installed on {route.host}", "gitmesh top --on USER@ADDRESS")
    why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or "its output is invalid"
    with suppress(msgspec.DecodeError):
        document = done.stdout[done.stdout.rfind(b"\n{") + 1 :]  # a login script may print something first
        output = msgspec.json.decode(document, type=TopOutput)
        if output.nodes:
            return output.nodes[0]
        why = output.error.message if output.error else why
    raise CommandError(f"`gitmesh top` failed there: {why}", route.command_line)
