"""Give an enrolled node the controller's git access, which it needs before it can deploy its new role."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from gitmesh.app.edits.save_edits import Changes, edit_errors
from gitmesh.app.nodes.install import parse_facts
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.remotes import KeyRole
from gitmesh.host.node.enrolment import ssh_config_text
from gitmesh.host.node.home import ETC
from gitmesh.host.node.installation import GIT_KEYS, SSH_FILES
from gitmesh.repo.yaml.edit import put

_CONFIG = f"/{SSH_FILES[KeyRole.CONTROLLER]}"
_PROBE_REF = "refs/gitmesh/probe"
_PROBE_BRANCH = """\
next=$(git -c user.name=gitmesh -c user.email= commit-tree -m Probe -p {tip} {tip}'^{{tree}}')
reply=$(git push --atomic origin "$next":{ref} HEAD:{probe} HEAD:{probe}/clash 2>&1) || true
case $reply in *'[remote rejected]'*declined*)
  echo "$reply"; echo "allow this node's controller key to push to" {ref}; exit 1
esac"""
"""Hosts apply branch rules first. Then the two clashing refs fail the whole push, so nothing changes."""


def generate_forge_keys(checkout: Checkout, node: str, route: Route | str) -> Changes:
    """Generate the controller's missing deploy keys on the node. Return its file with their public halves."""
    roles = (KeyRole.CONTROLLER, KeyRole.CONTROLLER_MAILBOX)
    config = shlex.quote(ssh_config_text(Path("/"), KeyRole.CONTROLLER))
    lines = [f"install -d -m 700 /{ETC}/controller", f"test -s {_CONFIG} || printf %s {config} > {_CONFIG}"]
    for role in roles:
        key = f"/{GIT_KEYS[role]}"
        lines.append(f"test -s {key} || yes | ssh-keygen -q -t ed25519 -N '' -C gitmesh -f {key} >&2")
        lines.append(f'public=$(ssh-keygen -y -f {key}); echo "{role} $public"')
    found = parse_facts(ShellStep(route, "\n".join(lines)).run())

    path, enrolled = f"nodes/{node}.yaml", checkout.mesh.nodes[node].keys
    keys = dict(enrolled.forge or {}) if enrolled else {}
    keys |= {role.value: " ".join(found[role][0].split()[:2]) for role in roles}
    with edit_errors(path):
        return {path: put(checkout.files[path], ["keys", "forge"], keys)}


def rehearsal_step(
    route: Route, origins: Sequence[str], mailbox: str | None, branch: str | None
) -> ShellStep:
    """Return the step that does a deploy's work without publishing it.

    One of `origins` must be reachable. `branch` is the deploy branch, unless that origin lacks it yet.
    """
    mailbox_key = f"/{GIT_KEYS[KeyRole.CONTROLLER_MAILBOX]}"
    lines = [
        'cd "$(mktemp -d)"; trap \'rm -rf "$PWD"\' EXIT',
        f"test ! -e {_CONFIG} || export GIT_SSH_COMMAND='ssh -F {_CONFIG}'",
        " || ".join(f"git clone -q -b main -- {shlex.quote(url)} ." for url in origins),
        "gitmesh check",
        f"git push -qf origin HEAD:{_PROBE_REF}",
        f"git push -q origin :{_PROBE_REF} || true",
    ]
    if branch:
        tip, ref = shlex.quote(f"origin/{branch}"), shlex.quote(f"refs/heads/{branch}")
        lines.append(_PROBE_BRANCH.format(tip=tip, ref=ref, probe=_PROBE_REF))
    if mailbox:
        lines.append(f"test ! -e {mailbox_key} || export GIT_SSH_COMMAND='ssh -F {_CONFIG} -i {mailbox_key}'")
        lines.append(f"git ls-remote -- {shlex.quote(mailbox)} HEAD")
    return ShellStep(
        route, "\n".join(lines), purpose="Test that the new controller can fetch, check and push."
    )
