"""Add a service: assign its module, commit, push, and wait until it responds."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Protocol

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.add.alerts import AlertPrompter, AlertSetup, await_test_message, is_bundled_alerts
from gitmesh.app.add.draft import Addition, DraftListener, changed_paths
from gitmesh.app.add.hosted_server import hosted_server_notes
from gitmesh.app.add.image import ImageAddition, with_digest, with_image
from gitmesh.app.add.image_request import ImagePrompter, ImageRequest
from gitmesh.app.add.instance import source_module
from gitmesh.app.add.unfinished import added_node, adds_only
from gitmesh.app.add.variables import check_draft, prepare_with_variables, rehearse
from gitmesh.app.add.wiring import Connection, connections
from gitmesh.app.checks.literal_references import literal_reference_warnings
from gitmesh.app.edits.assign import AssignOptions, AssignPrompter, replica_warning_notes
from gitmesh.app.edits.save_edits import Changes, changes_between, is_dry_run, stop_if_dry_run
from gitmesh.app.errors import CommandError, DeclinedError, UsageError
from gitmesh.app.images.bundled import (
    PinnedFiles,
    bundled_consumers,
    superseded_image_notes,
    untested_notes,
    update_notes,
)
from gitmesh.app.log import if_interrupted, warn
from gitmesh.app.nodes.proxy_setup import proxy_instructions
from gitmesh.app.nodes.site import Site, first_login, read_secret
from gitmesh.app.publish.base import Base, prepare_clone
from gitmesh.app.publish.publisher import MeshChange, commit_without_push, publish, review_change
from gitmesh.app.publish.pull_requests import PushedBranch, ensure_pull_request, proposed_changes
from gitmesh.app.remote.access import Route, require_real_mesh, route_to
from gitmesh.app.waiting.after_push import preparing_git_host
from gitmesh.app.waiting.await_service import await_service
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.git_advice import require_current_history, switch_to_main_command
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import SiteAnswer, SiteProbe
from gitmesh.core.model.ids import assignment_path, node_of
from gitmesh.core.model.mesh import PRODUCTION, Node
from gitmesh.core.plan.mesh_plan import MeshPlan, plan_mesh
from gitmesh.text.safe import safe
from gitmesh.trust.secret import Secret

_ModuleChanges = Callable[[Checkout], Changes]
"""A function that returns what a request's image and its options would change in an existing module."""

_CONTINUES = "the change is pushed and the deployment continues; to resume waiting"


class AddRequest(Struct, frozen=True, kw_only=True):
    """The service `name` to add to the clone at `folder`. `vault_host` overrides the vault's SSH route."""

    folder: Path
    name: str
    node: str | None
    wishes: AssignOptions
    wait_minutes: int
    vault_host: str | None
    read_password: bool
    pull_request: bool = False
    instance_of: str | None = None
    """The module to run, if `name` is a named instance."""
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    """The values of supplied secrets, by requirement or by a key such as `env.NAME`."""
    variable_files: tuple[Path, ...] = ()
    """A `.env` file with variables for the service."""
    image: ImageRequest | None = None
    """The image from which to write the module `instance_of` or `name`, unless the mesh has that module."""
    subject: str = ""
    """What a question calls the service, if another command adds it on the way."""


class AddResult(Struct, frozen=True, kw_only=True):
    """The result of adding a service (schemas/added.json). `next` lists commands for the operator."""

    v: int = 1
    result: str
    assignment: str | None = None
    address: str | None = None
    unverified_sites: Mapping[str, str] = {}
    user: str | None = None
    secret: str | None = None
    password: str | None = None
    pull_request: PushedBranch | None = None
    connections: Sequence[Connection] = ()
    notes: Sequence[str] = ()
    next: Sequence[str] = ()


class AddListener(DraftListener, Protocol):
    """The events and questions of `add_service`."""

    def fast_forwarded(self) -> None:
        """Report that the clone was updated to origin's main."""

    def confirm_commit(
        self, plan: MeshPlan | None, paths: set[str], excluded: set[str], subject: str = ""
    ) -> bool:
        """Return whether to commit `paths`, without the `excluded` changes. A refused HEAD has no plan."""

    def pushed(self, title: str) -> None:
        """Report that the commit is on origin's main."""

    def waiting(self, reason: str) -> None:
        """Report a new reason why the service is not ready."""


def add_service(
    request: AddRequest,
    listener: AddListener,
    prompter: AssignPrompter | None,
    alert_prompter: AlertPrompter | None = None,
    *,
    image_prompter: ImagePrompter | None = None,
) -> AddResult:
    """Add the service, or resume adding it, until it runs or needs a merge or an approval."""
    name = request.name
    if not request.pull_request:
        require_real_mesh(request.folder, "add")
    base = _update_clone(request, listener)
    head, tree = open_mesh(request.folder, base.commit), base.open_working_tree()
    require_upgraded(head)
    if proposed := find_proposed(request, base, head, listener, partial(_image_changes, request, listener)):
        return proposed
    source = source_module(tree, name, request.instance_of)
    alerts = None
    if is_bundled_alerts(tree, source) and not request.image:
        alerts = AlertSetup(name, request.wishes, request.secrets).complete(tree, alert_prompter)
        preferred = alerts.select_node(tree, request.node)
        alerts = alerts.with_watcher(tree, preferred)
        request = replace(request, node=preferred, wishes=alerts.wishes, secrets=alerts.secrets)
    addition, image = addition_of(request, head, tree, listener, prompter), None
    if request.image:
        from_image = _image_addition(request.image, addition, request.node)
        image = from_image.draft(image_prompter)
        addition = replace(with_module_files(addition, image.files), command=from_image.command)
    # Reported first, because an outdated module may be the reason why an option is rejected.
    listener.show_notes(list(update_notes(tree, [source])))
    node, after = prepare_with_variables(addition, request.node)
    if image and not head.assignments_of(name):
        after = with_image(after, f"{name}@{node}", image.image)
    resolution = after.resolve()[0]
    wired = list(connections(resolution, f"{name}@{node}"))
    providers = (after.mesh.assignments[each.provider].source_module for each in wired if each.provider)
    related = (source, *providers, *bundled_consumers(after, name))
    notes = [
        *check_draft(addition, after),
        *literal_reference_warnings(head.mesh, after.mesh),
        *untested_notes(after, source),
        *superseded_image_notes(after, related),
        *update_notes(after, related),
        *hosted_server_notes(resolution, f"{name}@{node}"),
        *replica_warning_notes(after, f"{name}@{node}"),
        *(alerts.risk_notes(after, f"{name}@{node}") if alerts else ()),
    ]
    listener.show_notes(notes)
    change = _confirm_change(request, base, addition, after, node, listener=listener)
    request = replace(request, pull_request=change.pull_request)
    if image and request.image and request.image.push:
        change = replace(change, files=with_digest(change.files, image.image, request.image.push()))
        after = after.with_files(change.files)
    added = _publish(request, base, change, node, listener)
    if added is None and alerts:
        added = _test_alerts(request, after, node, listener)
    added = added or _wait_until_running(request, after, node, listener)
    added = replace(added, connections=wired, notes=[*notes, *added.notes])
    if added.secret is None:
        return added
    unshown = _unshown_password_marker(request, node) if request.read_password else None
    return _with_password(added, after, unshown, request.vault_host)


def select_image_node(request: AddRequest, listener: AddListener, prompter: AssignPrompter | None) -> Node:
    """Check the request before its image is built, and return the node. Pass that on as `request.node`."""
    assert request.image is not None
    base = _update_clone(request, listener)
    head, tree = open_mesh(request.folder, base.commit), base.open_working_tree()
    addition = addition_of(request, head, tree, listener, prompter)
    from_image = _image_addition(request.image, addition, request.node)
    addition = replace(addition, generated=from_image.provisional_files(), command=from_image.command)
    node = require_node(head.mesh, addition.select_node(request.node))
    wishes = replace(request.wishes, places=())  # the image's volumes are not known yet
    stop_before_build(head, rehearse(replace(addition, wishes=wishes), node.name))
    return node


def stop_before_build(head: Checkout, draft: Checkout | None) -> None:
    """End the dry run of a release with its `draft`."""
    note = "nothing was built, so the image is a placeholder, and its own port, user and volumes are unknown"
    stop_if_dry_run(head, changes_between(head, draft or head), [note])


def addition_of(
    request: AddRequest,
    head: Checkout,
    tree: Checkout,
    listener: AddListener,
    prompter: AssignPrompter | None,
) -> Addition:
    return Addition(
        name=request.name,
        source=source_module(tree, request.name, request.instance_of),
        head=head,
        tree=tree,
        wishes=request.wishes,
        prompter=prompter,
        listener=listener,
        secrets=request.secrets,
        variable_files=request.variable_files,
    )


def with_module_files(addition: Addition, files: PinnedFiles) -> Addition:
    """Return the addition with a new or changed module, whose requirements it connects."""
    wishes, running = addition.wishes, addition.head.assignments_of(addition.name)
    if files.changes and running and wishes == AssignOptions():
        wishes = AssignOptions(environment=running[0].environment)  # only a wish drafts a service again
    return replace(addition, generated=files, wishes=wishes)


def _image_addition(image: ImageRequest, addition: Addition, node: str | None) -> ImageAddition:
    return ImageAddition(
        request=image,
        name=addition.name,
        source=addition.source,
        node=node,
        environment=addition.wishes.environment or PRODUCTION,
        head=addition.head,
        tree=addition.tree,
        listener=addition.listener,
        adds_replicas=bool(addition.wishes.added_replicas),
    )


def mark_password_shown(request: AddRequest, added: AddResult) -> None:
    """Record that the operator has seen the result's password, if any, so that it is shown only once."""
    if added.password is not None and added.assignment is not None:
        fsops.remove(_unshown_password_marker(request, node_of(added.assignment)))


def _unshown_password_marker(request: AddRequest, node: str) -> Path:
    """Return the path of a marker that exists from the confirmation until the first password is shown."""
    common = OperatorClone(request.folder).git_path("--git-common-dir")
    return common / f"gitmesh-unshown-{request.name}@{node}"


def _update_clone(request: AddRequest, listener: AddListener) -> Base:
    clone = OperatorClone(request.folder)
    if clone.branch() != "main" and not request.pull_request:
        with suppress(CommandError):  # a commit on a branch needs no network
            clone.fetch()
        clone.require_supported_layout()
        require_current_history(clone.folder)  # the result suggests pushing this branch
        return Base.at_head(clone)
    previous = clone.head()
    base = prepare_clone(
        clone, lambda change: adds_only(change, request.name), pull_request=request.pull_request
    )
    if clone.head() != previous:
        listener.fast_forwarded()
    return base


def find_proposed(
    request: AddRequest, base: Base, head: Checkout, listener: AddListener, module_changes: _ModuleChanges
) -> AddResult | None:
    """Return the result of an earlier run whose pull request is not merged yet.

    Raises CommandError if the options would change that pull request.
    """
    if base.branch != "main" or is_dry_run():  # resuming a proposal may open its pull request
        return None
    name = request.name
    for branch, change in proposed_changes(base.clone).items():
        node = added_node(change, name)
        is_requested = node == request.node or not (request.node or head.assignments_of(name))
        is_missing = f"{name}@{node}" not in head.mesh.assignments
        if not (node and is_requested and is_missing and adds_only(change, name)):
            continue
        proposed = head.with_files({path: change.after.files.get(path) for path in change.paths})
        resolution, refused = proposed.resolve()
        if refused and request.wishes != AssignOptions():  # the options may be its correction
            warn(safe(f"warning: the branch {branch} also adds {name}@{node}, but is refused; delete it"))
            continue
        switch = shlex.join(("git", "-C", str(request.folder), "switch", branch))
        if not refused and _has_other_options(request, proposed, node, listener, module_changes):
            raise CommandError(
                f"a pull request already proposes {name}@{node} with other options; nothing was changed\n"
                "to correct it, switch to its branch, and repeat this command there with --pr:",
                switch,
            )
        if refused or request.secrets or request.variable_files:
            kept = "options" if refused else "secrets"
            warning = f"warning: the pull request keeps the {kept} that it was opened with"
            warn(safe(f"{warning}; to replace them, run `{switch}`, and repeat this command with --pr"))
        proposal = ensure_pull_request(request.folder, branch, f"Add {name}@{node}")
        wired = [] if refused else list(connections(resolution, f"{name}@{node}"))
        return replace(_pull_request_result(base, name, node, proposal), connections=wired)
    return None


def _has_other_options(
    request: AddRequest, proposed: Checkout, node: str, listener: AddListener, module_changes: _ModuleChanges
) -> bool:
    """Return whether the options change the proposed service. Encrypted values cannot be compared."""
    try:
        if module_changes(proposed):
            return True
    except UsageError:  # the module has another tag, or was edited
        return True
    drafted = rehearse(addition_of(request, proposed, proposed, listener, None), node) or proposed
    return assignment_path(f"{request.name}@{node}") in changed_paths(proposed, drafted)


def _image_changes(request: AddRequest, listener: AddListener, proposed: Checkout) -> Changes:
    if request.image is None:
        return {}
    addition = addition_of(request, proposed, proposed, listener, None)
    return _image_addition(request.image, addition, request.node).draft(None).files.changes


def _confirm_change(
    request: AddRequest, base: Base, addition: Addition, after: Checkout, node: str, *, listener: AddListener
) -> MeshChange:
    """Return the change to publish once the listener confirms it. It is empty if the service is committed."""
    head, tree, id_ = addition.head, addition.tree, f"{request.name}@{node}"
    paths = changed_paths(head, after)
    if paths or base.unfinished.paths:
        old, refused = (base.unfinished.before if base.unfinished.paths else head).resolve()
        plan = None if refused else plan_mesh(old, replace(after, record=old.record).resolve()[0])
        if not listener.confirm_commit(
            plan, paths | base.unfinished.paths, changed_paths(head, tree) - paths, request.subject
        ):
            raise DeclinedError("nothing was written")
    is_new = id_ not in head.mesh.assignments or bool(base.unfinished.paths)
    change = MeshChange(
        f"Add {id_}" if is_new else f"Configure {id_}",
        files={path: after.files.get(path) for path in paths},
        drafts={path: tree.files.get(path) for path in paths},
        pull_request=request.pull_request,
        subject=request.subject,
    )
    change = review_change(base, change)
    if id_ not in head.mesh.assignments:
        fsops.write(_unshown_password_marker(request, node), b"", 0o644)
    return change


def _publish(
    request: AddRequest, base: Base, change: MeshChange, node: str, listener: AddListener
) -> AddResult | None:
    """Publish the change. Return None once origin's main has it, else an awaits-merge result."""
    id_, is_new = f"{request.name}@{node}", bool(change.files or base.clone.unpushed())
    if base.branch != "main" and not (request.pull_request and is_new):
        if change.files:
            commit_without_push(base, change)
        switch = switch_to_main_command(request.folder)
        return AddResult(
            result="awaits-merge",
            assignment=id_,
            notes=[f"{id_} is committed on the branch {base.branch}, and only main is deployed"],
            next=[
                f"git push -u origin {shlex.quote(base.branch)}",
                f"{switch} && gitmesh add {request.name} --node {node}  # once merged",
            ],
        )
    with nullcontext() if request.pull_request else preparing_git_host(request.folder):
        proposal = publish(base, change)
    if proposal:
        return _pull_request_result(base, request.name, node, proposal)
    if is_new:
        listener.pushed(change.title)
    return None


def _pull_request_result(base: Base, name: str, node: str, proposal: PushedBranch) -> AddResult:
    switch = "" if base.branch == "main" else f"{switch_to_main_command(base.clone.folder)} && "
    return AddResult(
        result="awaits-merge",
        assignment=f"{name}@{node}",
        pull_request=proposal,
        notes=[proposal.describe()],
        next=[
            f"{switch}gitmesh add {name} --node {node}  # once merged",
            f"git push origin --delete {shlex.quote(proposal.branch)}  # to drop it",
        ],
    )


def _wait_until_running(request: AddRequest, after: Checkout, node: str, listener: AddListener) -> AddResult:
    """Wait for the pushed service and return its address and login, or that it awaits approval."""
    minutes = request.wait_minutes
    id_, resolution = f"{request.name}@{node}", after.resolve()[0]
    site, again = Site.of(resolution, id_), f"gitmesh add {request.name} --node {node}"
    if_interrupted(f"{_CONTINUES}: {again}")
    visit = await_service(after, id_, site, minutes, listener.waiting)
    if visit is None:
        return _approval_result(id_, again)
    if site is None:
        return AddResult(result="running", assignment=id_)
    user, secret = first_login(resolution, id_)
    notes = list(_local_name_notes(site, visit))
    if visit.detail:
        notes.append(f"warning: the site is unverified: {visit.detail}")
    if site.edge_url and visit.answer is SiteAnswer.UNFORWARDED:
        notes.append(proxy_instructions(site.name, site.edge_url))
    added = AddResult(
        result="running", assignment=id_, address=site.url, user=user, secret=secret, notes=notes
    )
    return replace(added, unverified_sites={id_: visit.detail} if visit.detail else {})


def _test_alerts(request: AddRequest, after: Checkout, node: str, listener: AddListener) -> AddResult:
    """Wait for the pushed alerts service, and return the result of its test message."""
    id_, again = f"{request.name}@{node}", f"gitmesh add {request.name} --node {node}"
    if_interrupted(f"{_CONTINUES}: {again}")
    notes = await_test_message(after, id_, request.wait_minutes, listener.waiting)
    if notes is None:
        return _approval_result(id_, again)
    return AddResult(result="running", assignment=id_, notes=notes)


def _approval_result(id_: str, again: str) -> AddResult:
    notes = [f"{id_} is on main and is waiting for operator approval"]
    return AddResult(result="awaits-approval", assignment=id_, notes=notes, next=["gitmesh approve", again])


def _local_name_notes(site: Site, visit: SiteProbe) -> Iterator[str]:
    """Yield advice for a local site that is missing from DNS or has an untrusted certificate."""
    if visit.unresolved:
        target = site.dns_targets if site.replicas else site.address
        yield (
            f"this machine cannot resolve {site.name}\npoint the name to {target} in your DNS or /etc/hosts"
        )
    if visit.untrusted and not site.edge_url:
        yield (
            "The certificate was issued by Caddy's own authority, so browsers will warn that the "
            "connection is not private.\n"
            "Continue under Advanced, or make the browser trust caddy/pki/authorities/local/root.crt from "
            f"the `data` directory of {site.edge}{' and of each replica' * bool(site.replicas)}."
        )


def _with_password(added: AddResult, after: Checkout, unshown: Path | None, on: str | None) -> AddResult:
    """Add the initial password if the marker file `unshown` exists, or else the command that reveals it."""
    assert added.secret is not None
    reveal = f"gitmesh reveal {added.secret} --now"
    if unshown is None or not unshown.exists():
        return replace(added, next=[f"{reveal}  # shows the initial password"])
    route = Route(on) if on else route_to(node_of(after.resolve()[0].holders["mesh-vault"]), after.folder)
    if (value := read_secret(route, added.secret)) is not None:
        return replace(added, password=value.reveal().decode(errors="replace"))
    return replace(
        added,
        notes=[*added.notes, f"the initial password could not be read as root on {route.host}"],
        next=[f"{reveal} --on root@ADDRESS", f"gitmesh reveal {added.secret} --to KEY  # without ssh"],
    )
