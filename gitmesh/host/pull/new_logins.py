"""Set new consumers' first logins before the rest of a pull, if the vault runs on their provider's node.

A consumer can use its login only after the provider has set it (D2), which otherwise takes a second
pull. Step 6 tests these logins again, and handles everything that fails or is skipped here.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.declaration import ConsumerSpec, Declaration
from gitmesh.core.model.rotation import Phase
from gitmesh.host.data.journal import load_journals
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.consumers import declared_keys
from gitmesh.host.node.outbox import last_confirms, load_outbox, mailbox_ref
from gitmesh.host.node.state import APPLIED
from gitmesh.host.providers import provision
from gitmesh.host.providers.observation import MANY_CONSUMERS
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult
from gitmesh.host.providers.served_consumers import with_new_consumers
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.reporting.node_documents import confirms_content
from gitmesh.host.pull.reporting.send import Sender
from gitmesh.host.pull.steps.admit import AdmitResult, admit
from gitmesh.host.pull.steps.fill import fill
from gitmesh.host.pull.steps.hold import hold
from gitmesh.host.pull.steps.provide import describe_new_confirms, seal_to_vault, stopped_providers
from gitmesh.host.pull.steps.verify import VerifyResult
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.root import is_vault

_EXCLUDED_ADAPTERS = ("exec", "edge")
"""A module's own program may take minutes, and the edge deletes the routes that it is not given."""


def confirm_new_logins(node: LocalNode, verified: VerifyResult) -> list[str]:
    """Set the logins and push their confirmations. Return the changes, or nothing if there are none."""
    bundle = verified.current
    # Only a pull with news tries, so that a hanging server does not delay every pull twice.
    if bundle is None or bundle is not verified.newest or not verified.notes.new:
        return []
    root = bundle.verified.trusted.root
    if not is_vault(root, node.name) or bundle.held:
        return []
    if bundle.declaration.transfers or load_journals(node.root):  # `hold` would advance them twice
        return []
    confirmed = last_confirms(load_outbox(node.root), node.name, root.roles.vault.seal)
    first = {id_ for id_, each in bundle.applying.items() if each.phase is Phase.ENSURE and not each.beside}
    awaited = first - confirmed.keys()
    if not 0 < len(awaited) <= MANY_CONSUMERS:  # more would delay other changes, and use up the pull's time
        return []

    admitted = hold(node, admit(node, fill(node, bundle)))
    result = _provision(node, admitted.bundle, _with_consumers_of(node, admitted, awaited))
    added = {id_: each for id_, each in result.confirms.items() if id_ in awaited and each.applied}
    if added:
        content = confirms_content(bundle.verified, confirmed | added)
        with suppress(RepoError):  # the report pushes again
            Sender(node, bundle).push({mailbox_ref("confirms", node.name): content})
    return [*result.changes, *describe_new_confirms(bundle.declaration, added, confirmed)]


def _with_consumers_of(node: LocalNode, admitted: AdmitResult, secrets: Collection[str]) -> Declaration:
    """Return the declaration with only the consumers of `secrets`, at providers that will not change."""

    def is_simple(consumer: ConsumerSpec) -> bool:
        return consumer.secret in secrets and not (consumer.answers or consumer.moved or consumer.awaits)

    declaration, applied = admitted.bundle.declaration, node.state.applied().assignments
    specs = {}
    for id_, filled in admitted.declaration.assignments.items():
        was, spec = applied.get(id_), declaration.assignments[id_]
        if was is None or was.result != APPLIED or was.digest != filled.digest or was.stopped or spec.stopped:
            continue
        provides = {}
        for contract, each in spec.provides.items():
            consumers = tuple(filter(is_simple, each.consumers))
            if consumers and each.adapter not in _EXCLUDED_ADAPTERS:
                provides[contract] = replace(each, consumers=consumers)
        if provides:
            specs[id_] = replace(spec, provides=provides)
    return replace(declaration, assignments=specs)


def _provision(node: LocalNode, bundle: OpenedBundle, declaration: Declaration) -> ProvisionResult:
    """Provision the consumers in `declaration`, and record them before and afterwards, as step 6 does."""
    runtime = create_runtime(node.root, bundle.declaration, bundle.values, node.installed.runtime)
    running = declaration.assignments.keys() - set(stopped_providers(declaration, runtime))
    known = node.state.served()
    consumers = with_new_consumers(declaration, running, known.consumers)
    node.state.save_served(replace(known, consumers=consumers))
    own = {key: consumers[key] for key in consumers.keys() & declared_keys(declaration)}
    result = provision.provide(
        declaration,
        running,
        bundle.applying,
        before=PreviousProvision(served=own),
        to_vault=partial(seal_to_vault, bundle.verified),
        enter=runtime.enter,
        now=node.now,
        root=node.root.path,
        deploy=bundle.verified.deploy,
    )
    node.state.save_served(replace(known, consumers=consumers | result.served))
    return result
