"""Rebuild the applied assignments between pulls, for boot, restart and `gitmesh show`."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.host.data.journal import load_journals
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.accepted_answers import hold_changed_answers
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.pull.first_logins import with_tested_logins
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.admit import earlier_bundles, fill_allowed
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen


def last_applied(node: LocalNode, secrets_of: str = "", version_of: str = "") -> dict[str, FilledAssignment]:
    """Return each assignment as it was last applied, by id, without contacting a remote.

    Secrets are the newest, or those of the bundle `secrets_of` if it still verifies. With `version_of`, the
    versions come from that bundle instead.
    """
    found = _fill_applied(
        node, node.state.accepted_name(), last_accepted(node).accepted, secrets_of, version_of
    )
    held = {id_ for each in load_journals(node.root).values() if not each.is_finished for id_ in each.held}
    for id_, each in node.state.applied().assignments.items():
        name = node_of(id_)
        if name != node.name or id_ in held:
            # After a node rename or during a transfer, later bundles lack the assignment's secrets.
            previous = replace(node, installed=replace(node.installed, node=name))
            with suppress(DamagedStateError, KeyError):
                found[id_] = _fill_applied(
                    previous, each.bundle, node.state.accepted(each.bundle or None) or {}
                )[id_]
    return found


def _fill_applied(
    node: LocalNode, name: str, accepted: Mapping[str, bytes], secrets_of: str = "", version_of: str = ""
) -> dict[str, FilledAssignment]:
    """Fill the applied assignments with values from `accepted`, the documents of the bundle `name`."""
    # A node accepts a new trust root immediately, even if it cannot accept the matching deploy.
    opened = partial(reopen, node, notes=Notes(), older_root=True)
    bundle = opened(accepted)
    if bundle is None:
        return {}
    bundle = with_tested_logins(node, bundle)
    values = bundle.values
    with suppress(DamagedStateError):
        if secrets_of and (previous := opened(node.state.accepted(secrets_of) or {})):
            values = replace(values, secrets=with_tested_logins(node, previous).values.secrets)
    answers, _ = hold_changed_answers(bundle.declaration.answers, values.answers, node.state.answers())
    bundle = replace(bundle, values=replace(values, answers=answers.answers(values.answers)))
    newest, earlier = fill_allowed(node, bundle), earlier_bundles(node, bundle)
    sources = {id_: version_of or each.bundle for id_, each in node.state.applied().assignments.items()}
    found = [
        newest.assignments.get(id_) if source in ("", name) else earlier.assignment(source, id_)
        for id_, source in sources.items()
    ]
    return {each.id: each for each in found if each is not None}
