"""`gitmesh status`: what the nodes say of themselves, verified against the mesh's root (G10)."""

from __future__ import annotations

import json
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import click

from gitmesh.cli.main import Failure
from gitmesh.cli.options import credentials_option, format_option, repo_option

if TYPE_CHECKING:
    from gitmesh.cli.opened import Opened
    from gitmesh.core.model import Node
    from gitmesh.core.record import Record
    from gitmesh.repo.git import Access
    from gitmesh.report.expiry import Expiry
    from gitmesh.report.status import MeshStatus, NodeStatus, Running
    from gitmesh.trust.documents import Report, Root, Slice
    from gitmesh.trust.verify import Head

Files = Mapping[str, bytes]


@click.command(epilog="Example: gitmesh status --repo ~/hellas --format json")
@repo_option
@click.option(
    "--notify",
    "memory",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Tell the webhooks of mesh.yaml what is new since the last time, which FILE remembers.",
)
@credentials_option
@format_option
def status(repo: Path | None, memory: Path | None, credentials: Path | None, form: str) -> None:
    """Who runs, who waits on whom, and what failed, from the nodes' own signed reports.

    Run it in a clone that can reach origin. Exit code 0: nothing failed, though something may wait; 1:
    something failed, or origin can't be read; 75: what stands on origin has expired or does not count.

    With `--notify` on a timer, people are told of what fails, and of nodes that fall silent: each cause once,
    again daily, and when it is over.
    """
    from gitmesh.repo.transport import RepoError
    from gitmesh.report.status import as_json, render
    from gitmesh.trust.refused import Refused

    try:
        found = look(repo, credentials)
    except Failure as wrong:
        _fail(wrong, form, repo, memory)
    except RepoError as wrong:
        _fail(Failure(wrong.message, wrong.command), form, repo, memory)
    except Refused as wrong:
        stale = f"stale: {wrong}; the nodes keep running what they accepted"
        _fail(Stale(stale, "gitmesh deploy"), form, repo, memory)
    _notify(repo, found, memory)
    if found.stale:
        failure = _stale(found)
        if form == "json":
            click.echo(json.dumps(as_json(found) | _error(failure)))
            sys.exit(failure.exit_code)
        click.echo(render(found), nl=False)
        raise failure
    click.echo(json.dumps(as_json(found)) if form == "json" else render(found), nl=form == "json")
    if found.failed:
        sys.exit(1)


def _stale(found: MeshStatus) -> Stale:
    """What has expired and who renews it, or the clock by which it only seems so."""
    from gitmesh.report.expiry import expired

    expiry = expired(found.expiries, found.now)
    command = expiry.command if expiry else None
    if not found.clock:
        return Stale(found.stale, command)
    return Stale(f"{found.stale}; {found.clock}; if it is right: {command}", "sudo timedatectl set-ntp true")


class Stale(Failure):
    """What stands on origin does not count, or counts no more."""

    exit_code = 75


def _notify(repo: Path | None, found: MeshStatus | Failure, memory: Path | None) -> None:
    """Tell the mesh's webhooks, where `memory` is given; who was not told is named on standard error."""
    if memory is None:
        return
    from gitmesh.cli.notify import notify
    from gitmesh.cli.opened import open_mesh
    from gitmesh.report.causes import seen_in, unreadable

    mesh = open_mesh(repo).mesh
    if not mesh.notify:
        raise Failure("mesh.yaml names nobody to notify", "gitmesh schema mesh")
    revoked = {name for name, node in mesh.nodes.items() if node.state == "revoked"}
    seen = unreadable(found.message) if isinstance(found, Failure) else seen_in(found, revoked)
    for wrong in notify(mesh.name, mesh.notify, seen, memory, int(time.time())):
        click.echo(wrong, err=True)


def _fail(failure: Failure, form: str, repo: Path | None, memory: Path | None) -> NoReturn:
    """End with the failure's exit code; for programs the reason is on standard output."""
    _notify(repo, failure, memory)
    if form != "json":
        raise failure
    click.echo(json.dumps({"v": 1} | _error(failure)))
    sys.exit(failure.exit_code)


def _error(failure: Failure) -> dict[str, dict[str, str | None]]:
    return {"error": {"message": failure.message, "command": failure.command}}


@dataclass(frozen=True, slots=True)
class Fetched:
    """The deploy branch's files, and what stands in the mailbox, by its ref without `refs/gitmesh/`."""

    branch: Files
    mail: Mapping[str, Files]

    def slice(self, node: str, head: Head) -> Slice | None:
        """The node's approved slice; None where nothing is approved for it."""
        from gitmesh.trust.documents import shard_of
        from gitmesh.trust.refused import Refused
        from gitmesh.trust.verify import open_slice

        shard = self.branch.get(f"shards/{shard_of(node, len(head.approval.shards))}.json")
        try:
            return open_slice(head.approval, node, shard, self.branch.get(f"nodes/{node}/slice.json"))
        except Refused:
            return None

    def record(self, head: Head) -> Record:
        """The approved record; an empty one where another stands there."""
        from gitmesh.core.record import EMPTY
        from gitmesh.deploy.content import approved_record
        from gitmesh.trust.refused import Refused

        try:
            return approved_record(self.branch, head)
        except Refused:
            return EMPTY

    def nodes(self) -> set[str]:
        """Every node that the deploy branch has a declaration for."""
        return {path.split("/")[1] for path in self.branch if path.startswith("nodes/")}

    def answers(self, node: str) -> dict[str, bytes]:
        """What each providing node answers `node`."""
        suffix = f"/{node}"
        return {
            ref.split("/")[1]: files.get("answers.json", b"")
            for ref, files in self.mail.items()
            if ref.startswith("answers/") and ref.endswith(suffix)
        }


def look(repo: Path | None, credentials: Path | None = None) -> MeshStatus:
    """The mesh of a clone as it stands now. Raises Failure, `Refused` and `RepoError`."""
    from gitmesh.cli.clone import access_from, origin_of, uncommitted
    from gitmesh.cli.opened import open_mesh
    from gitmesh.deploy.standing import as_it_counted, newest_root, standing_root
    from gitmesh.report.reported import told_by_providers
    from gitmesh.report.status import REVOKED, MeshStatus
    from gitmesh.trust.counters import Counters
    from gitmesh.trust.succession import NEXT
    from gitmesh.trust.verify import Bundle

    opened = open_mesh(repo)
    mesh = opened.mesh
    if not mesh.id:
        raise Failure("mesh.yaml is refused itself, so it says neither origin nor mailbox", "gitmesh check")
    newest = newest_root(opened.files)
    origin = origin_of(opened.folder) or mesh.origin
    mailbox = origin if mesh.mailbox == mesh.origin else mesh.mailbox
    fetched = _fetch(origin, mailbox, mesh.branch, access_from(opened.folder, credentials))
    now = int(time.time())
    trusted = standing_root(fetched.branch, opened.files, newest)
    counters = Counters(root_version=trusted.root.version)
    head = as_it_counted(Bundle.from_files(fetched.branch), trusted, counters, now)
    names = sorted({*mesh.nodes, *fetched.nodes()})
    nodes = told_by_providers([_node(name, mesh.nodes.get(name), fetched, head, now) for name in names])
    newer = newest.root if newest.root.version > head.trusted.root.version else None
    waits = _unpublished(opened.folder, opened.files, credentials, head, newer)
    if mesh.rotations and uncommitted(opened.folder, "rotations.yaml", "rotations.d"):
        waits.append(
            "this clone asks for new secrets in files that are not committed: git add -A, commit and push"
        )
    if NEXT in opened.files and uncommitted(opened.folder, NEXT):
        waits.append(f"{NEXT} is not committed, so that nobody else can sign it: git add -A, commit and push")
    revoked = [each.node for each in nodes if each.note == REVOKED]
    if revoked or newest.root.version < head.trusted.root.version:
        waits += _not_put_out(opened, credentials, revoked, now)
    return MeshStatus(
        mesh.name,
        head.deploy.seq,
        head.approval.source.commit,
        nodes,
        list(_expiries(head, newer or head.trusted.root)),
        _rotations(fetched, head, nodes, now),
        now,
        "; ".join(filter(None, waits)),
        head.counters.newest,
    )


def _unsigned(files: Files) -> str:
    """The change of who is trusted that waits to be signed; empty where none does."""
    from gitmesh.deploy.standing import waiting_root

    waits = waiting_root(files)
    return f"{waits}: gitmesh trust sign --key FILE" if waits else ""


def _unpublished(
    folder: Path, files: Files, credentials: Path | None, head: Head, newer: Root | None
) -> list[str]:
    """What main says that no deploy has published, and whom it waits for. The clone, with its `files` and its
    `newer` root, may be behind main or ahead of it."""
    from gitmesh.cli.clone import seen_from
    from gitmesh.deploy.agenda import Looking, NotToBeSigned
    from gitmesh.repo.transport import RepoError
    from gitmesh.trust.refused import Refused

    if newer is None and head.trusted.root.roles.merges:
        return [_unsigned(files)]
    root = "" if newer is None else f"root {newer.version} is on main, and no deploy has published it"
    try:
        seen = seen_from(folder, None, credentials, int(time.time()), restored=False)
        with seen.in_turn():
            main = seen.look(readers=False)
        files = main.tree.files
        if newer is not None and newer.version > main.trusted.root.version:
            return [f"root {newer.version} is in this clone and not on main: git add -A, commit and push"]
        settled = main.trusted.root.roles.merges or main.commit == head.approval.source.commit
        agenda = None if settled else Looking(seen).look()
        waits = () if agenda is None else agenda.all
        if agenda is not None and not waits and isinstance(agenda.refused, NotToBeSigned):
            return [_unsigned(files), root, f"{agenda.refused.message}: {agenda.refused.command}"]
    except (Failure, NotToBeSigned, Refused, RepoError):
        waits = ()  # `gitmesh approve` says what is wrong
    said = [f"approval {each.approval.seq} waits for {each.wanting} more to sign it" for each in waits]
    return [_unsigned(files), f"{', '.join(said)}: gitmesh approve" if said else root]


def _not_put_out(opened: Opened, credentials: Path | None, revoked: Sequence[str], now: int) -> list[str]:
    """Where main takes back a root or a revoke, or leaves `revoked` nodes secrets that work. The clone can't
    tell: it may hold the very file that was not committed."""
    from gitmesh.cli.clone import seen_from
    from gitmesh.cli.received import received_by_node
    from gitmesh.core.refusal import Code
    from gitmesh.deploy.awaited import awaited_by
    from gitmesh.repo.transport import RepoError
    from gitmesh.trust.refused import Refused

    try:
        seen = seen_from(opened.folder, None, credentials, now, restored=False)
        with seen.in_turn():
            main = seen.look(readers=False)
            awaited = None if main.refused else awaited_by(main)
        for each in main.refused:
            if each.code is Code.ROOT_BAD:
                ways = [answer.text for answer in each.answers[:1]]
                return [f"main is not deployed, and nodes keep their root: {each.message}", *ways]
        if awaited is not None and awaited.refused:
            return [f"main is not deployed: {awaited.message}"]
        there = replace(
            opened, files=main.tree.files, mesh=main.mesh, refused=main.refused, record=main.record
        )
        return [
            f"main asks for no new values of what {name} received ({', '.join(kept)}): if somebody may have "
            f"that machine, commit every file that this writes: gitmesh node revoke {name}"
            for name, node in main.mesh.nodes.items()
            if name in revoked and node.state == "revoked" and (kept := received_by_node(there, name).made)
        ]
    except (Failure, Refused, RepoError, OSError):
        return []  # the nodes' reports are shown all the same, also in a clone that can't be written


def _rotations(fetched: Fetched, head: Head, nodes: Sequence[NodeStatus], now: int) -> tuple[Running, ...]:
    """The rotations that run, as the vault's indexes have them."""
    from gitmesh.cli.arrived import index_of
    from gitmesh.report.rotating import running
    from gitmesh.trust.refused import Refused

    indexes, roles = {}, {}
    for node in nodes:
        of, sealed = fetched.slice(node.node, head), fetched.mail.get(f"sealed/{node.node}", {})
        if of is None:
            continue
        roles[node.node] = {secret: each.role for secret, each in of.secrets.items()}
        try:
            index = index_of(of, head, sealed)
        except Refused:
            continue  # said under its node
        if index is not None:
            indexes[node.node] = index.secrets
    record = fetched.record(head)
    return tuple(
        replace(each, leaves=record.of(of).leaving.get(name, ""))
        for each in running(indexes, roles, nodes, now)
        for of, _, name in [each.secret.partition(".")]
    )


def _expiries(head: Head, newest: Root) -> Iterator[Expiry]:
    """What people have to renew, with main's `newest` root, and what the controller should have renewed."""
    from gitmesh.deploy.run import merge_approves
    from gitmesh.report.expiry import Expiry, shorter

    life = newest.expires - newest.issued
    yield Expiry(f"root {newest.version}", newest.expires, "gitmesh trust renew --key FILE", shorter(life))
    approval, deploy = head.approval, head.deploy
    if not any(merge_approves(newest, each) for each in newest.roles.deployer.keys):
        name, renew = f"approval {approval.seq}", "gitmesh approve --renew --key FILE"
        yield Expiry(name, approval.expires, renew, shorter(approval.expires - approval.issued))
    # It is renewed daily: by half its time the controller has not come for days.
    life = deploy.expires - deploy.issued
    stages = (life // 2, life // 7)
    yield Expiry(f"deploy {deploy.seq}", deploy.expires, "gitmesh deploy", stages, renewed=deploy.issued)


def _fetch(origin: str, mailbox: str, branch: str, access: Access) -> Fetched:
    """Everything that status reads. Raises RepoError, and Failure before the first deploy."""
    from gitmesh.repo.objects import read_files
    from gitmesh.repo.transport import fetch, init_bare, without_credentials

    with tempfile.TemporaryDirectory(prefix="gitmesh-status-") as folder:
        cache = Path(folder) / "git"
        init_bare(cache)
        ref = f"refs/heads/{branch}"
        tip = fetch(cache, origin, [ref], access=access, newest=True).get(ref)
        if tip is None:
            shown = without_credentials(origin)
            raise Failure(f"{shown} has no branch `{branch}`: nothing was deployed yet", "gitmesh deploy")
        kinds = [f"refs/gitmesh/{kind}/*" for kind in ("report", "sealed", "answers")]
        refs = fetch(cache, mailbox, kinds, access=access)
        mail = {name.removeprefix("refs/gitmesh/"): _read(cache, commit) for name, commit in refs.items()}
        return Fetched(read_files(cache, tip), mail)


def _read(cache: Path, commit: str) -> Files:
    """The files of one node's ref; none where it is not what a node of gitmesh writes."""
    from gitmesh.repo.objects import Malformed, read_files

    try:
        return read_files(cache, commit)
    except Malformed:
        return {}


def _node(name: str, known: Node | None, fetched: Fetched, head: Head, now: int) -> NodeStatus:
    from gitmesh.report.status import UNKNOWN, NodeStatus
    from gitmesh.trust.documents import State
    from gitmesh.trust.refused import Refused
    from gitmesh.trust.verify import verify_report

    slice_ = fetched.slice(name, head)
    if slice_ is None:
        enrolled = known is not None and known.keys is not None
        return NodeStatus(name, note="not deployed yet" if enrolled else "has not enrolled")
    waits, wrong, assignments = _expected(name, slice_, fetched, head)
    if slice_.state is State.REVOKED:
        return _revoked(name, assignments, known is not None and known.enrol is not None)
    unknown = NodeStatus(name, assignments=dict.fromkeys(assignments, UNKNOWN), why=waits, notes=wrong)
    blob = fetched.mail.get(f"report/{name}", {}).get("report.json")
    if not blob:
        note = "has not reported yet"
        if known is not None and known.was is not None:
            note += f" under this name, which its machine has to be told: sudo gitmesh enrol {name} --renamed"
        return replace(unknown, note=note)
    try:
        report, _ = verify_report(blob, slice_, head.trusted.root.mesh)
    except Refused as refused:
        return replace(unknown, note=f"its report does not count: {refused.message}")
    return _reported(report, slice_, head, unknown, fetched.record(head), now)


def _revoked(name: str, assignments: Sequence[str], replaced: bool) -> NodeStatus:
    """A node whose word counts no more, whatever it reported last. `replaced`: another machine may enrol."""
    from gitmesh.report.status import FAILED, REVOKED, NodeStatus

    def way(id_: str) -> str:
        if replaced:
            return f"runs nowhere until another machine has enrolled as {name}"
        return f"runs nowhere: gitmesh move {id_} NODE, or gitmesh node replace {name}"

    states = dict.fromkeys(assignments, FAILED)
    return NodeStatus(name, note=REVOKED, assignments=states, why={id_: [way(id_)] for id_ in assignments})


def _expected(
    name: str, slice_: Slice, fetched: Fetched, head: Head
) -> tuple[dict[str, list[str]], tuple[str, ...], list[str]]:
    """What a node that runs its declaration still waits for, what was sent that does not count, and its
    assignments."""
    from gitmesh.cli.arrived import still_waiting
    from gitmesh.report.reported import said_wait
    from gitmesh.trust import canonical
    from gitmesh.trust.declared import read_declaration
    from gitmesh.trust.refused import Refused

    blob = fetched.branch.get(f"nodes/{name}/declaration.json", b"")
    try:
        if canonical.digest(blob) != slice_.declaration_sha256:
            return {}, ("its declaration on the deploy branch is not the approved one",), []
        declaration = read_declaration(blob)
    except Refused as refused:
        return {}, (refused.message,), []
    sealed = fetched.mail.get(f"sealed/{name}", {})
    waits, wrong = still_waiting(declaration, slice_, head, sealed, fetched.answers(name))
    why: dict[str, list[str]] = {}
    for wait in waits:
        text = said_wait(wait.assignment, wait.on, wait.requirement)
        why.setdefault(wait.assignment, []).append(f"would wait {text}")
    return why, wrong, sorted(declaration.assignments)


def _reported(
    report: Report, slice_: Slice, head: Head, unknown: NodeStatus, record: Record, now: int
) -> NodeStatus:
    from gitmesh.report.reported import read_report
    from gitmesh.report.status import NodeStatus, by_assignment

    found = read_report(report, slice_, unknown.assignments, record, now)
    told, notes = by_assignment([*found.remarks, *unknown.notes], found.states)
    return NodeStatus(
        report.node,
        report.deploy_seq,
        age=max(0, now - report.issued),
        alarm=_alarm(report, head),
        paused=found.paused,
        assignments=found.states,
        why=found.why,
        remarks=told,
        notes=notes,
    )


def _alarm(report: Report, head: Head) -> str:
    """What a node saw that this clone was not shown (S10), or what it was shown and refused."""
    from gitmesh.trust.refused import RESTORED, Why

    seen, shown = report.deploy_seq, head.deploy.seq
    if seen == shown and report.deploy_sha256 != head.deploy_sha256:
        return f"it took another deploy {seen} than the one shown here: somebody shows two worlds"
    if seen > shown:
        return f"it took deploy {seen}, and origin shows only {shown}: see {RESTORED}"
    if not report.stale:
        return ""
    page = f": {RESTORED}" if f"({Why.ROLLBACK})" in report.stale else ""
    return f"it keeps running deploy {seen} and takes nothing new: {report.stale}{page}"
