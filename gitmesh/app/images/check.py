"""Run the weekly image check on the vault's node, outside its pull (`host.pull.image_check`)."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.images.updates import running_images
from gitmesh.app.remote.access import node_errors
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.origin import scratch_repo
from gitmesh.core.model.declaration import MESH_MODULE
from gitmesh.core.model.image_check import ImageFinding
from gitmesh.core.model.mesh import Registry
from gitmesh.core.model.record import EMPTY
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Filler, UnfilledHoleError, reveal_text
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.installation import Installation, read_installation
from gitmesh.host.pull.image_check import INTERVAL_SECONDS, RETRY_SECONDS, ImageCheckState
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.images.check import find_newer_images
from gitmesh.images.registry import RegistryWithLogin, why_unavailable
from gitmesh.repo.git.transport import RepoError, fetch
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.trust.secret import Secret


def check_images(root: Path, now: int) -> None:
    """Query the registries, and store the result for the node's next report. Raises `CommandError`."""
    with node_errors("pull"), RootDir(root) as files:
        installed = read_installation(root)
        node = LocalNode.read(installed, files, now)
        bundle = reopen(node, last_accepted(node).accepted, Notes())
        if bundle is None or not bundle.declaration.check_images:
            return
        state = ImageCheckState.load(files) or ImageCheckState(now)
        try:
            findings = _query(installed, bundle, state.findings)
            delay = RETRY_SECONDS if any(each.problem for each in findings) else INTERVAL_SECONDS
            state = ImageCheckState(now + delay, findings)
        except (CommandError, RepoError) as error:
            state = replace(state, problem=error.message)
        state.save(files)


def _query(
    installed: Installation, bundle: OpenedBundle, earlier: tuple[ImageFinding, ...]
) -> tuple[ImageFinding, ...]:
    if why := why_unavailable({}):
        raise CommandError(why)
    checkout = _fetch_commit(installed, bundle.verified.approval.source.commit)
    registries = {host: Registry(each.mirror) for host, each in checkout.mesh.registries.items()}
    for host, spec in bundle.declaration.registries.items():
        name = checkout.mesh.registries.get(host, Registry()).credential
        login = partial(_own_login, bundle, host)
        registries[host] = RegistryWithLogin(
            spec.mirror, name, spec.assignment, login=login, addresses=spec.addresses
        )
    return tuple(dict.fromkeys(find_newer_images(running_images(checkout), registries, earlier)))


def _fetch_commit(installed: Installation, commit: str) -> Checkout:
    """Return the mesh at an approved commit. The tip of main could name any host as a registry."""
    with scratch_repo() as repo:
        fetch(repo, installed.origin, ["refs/heads/main"], access=installed.access())
        tree = open_tree(repo, commit)
    mesh, refused = load(tree.files)
    return Checkout(repo, tree.files, commit, mesh, tuple(refused), record=EMPTY, where="")


def _own_login(bundle: OpenedBundle, host: str) -> Secret | None:
    """Return the credential with which this node pulls from the registry, if it has one."""
    declaration = bundle.declaration
    credential = declaration.registries[host].credential
    if credential is None:
        return None
    try:
        filled = Filler(declaration, bundle.values).fill_text(f"{MESH_MODULE}@{declaration.node}", credential)
    except UnfilledHoleError:
        return None
    return Secret(reveal_text(filled))
