"""What `gitmesh add alerts` does besides adding a service: choose its settings and node, and test it."""

from __future__ import annotations

import re
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol
from urllib.parse import urlsplit

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.hand import refuse_marked_line
from gitmesh.app.nodes.site import Site
from gitmesh.app.remote.access import route_to
from gitmesh.app.remote.ssh import NO_PROMPTS, SshError, run_as_root
from gitmesh.app.status.alert_files import FOLDER, HISTORY, LAST_RUN, SPARE_FOLDER, TESTED, RunOutcome
from gitmesh.app.status.webhook import is_web_url
from gitmesh.app.waiting.await_deployment import await_deployment, describe_wait
from gitmesh.app.waiting.await_service import not_ready_error
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.status import ALERTS
from gitmesh.assess.verdict import Outcome
from gitmesh.catalogue.bundled import module_path, origin_of
from gitmesh.core.model.alerts import choose_watcher
from gitmesh.core.model.behind_proxy import EDGE_SEAT
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.list_keys import REPLICAS
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.replicas import replica_ids
from gitmesh.host.runtimes.base import job_unit_name
from gitmesh.host.runtimes.units import MeshOwner
from gitmesh.text.wording import join_with_and
from gitmesh.trust.secret import Secret

_URL_SECRETS = ("webhook", "heartbeat")
_TEST_SECONDS = 400
"""Two runs of the job, each within its own limit."""


class AlertChoices(Struct, frozen=True):
    """Settings for the alerts service: values, secrets by requirement, and requirements to disable."""

    values: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    without: tuple[str, ...] = ()


class AlertPrompter(Protocol):
    def ask_alerts(self, *, is_set_up: bool, has_failed: bool, has_relay: bool) -> AlertChoices:
        """Ask where alerts go. The result is empty if the operator keeps the current settings."""


def is_bundled_alerts(checkout: Checkout, source: str) -> bool:
    """Return whether `source` is gitmesh's module, as opposed to a mesh's own module of that name."""
    is_copied = source not in checkout.mesh.modules or origin_of(checkout.files, module_path(ALERTS))
    return source == ALERTS and bool(is_copied)


class AlertSetup(Struct, frozen=True):
    """The options and supplied secrets of the alerts service `name`. Its methods raise `CommandError`."""

    name: str
    wishes: AssignOptions
    secrets: Mapping[str, Secret]

    def complete(self, tree: Checkout, prompter: AlertPrompter | None) -> AlertSetup:
        """Return the setup with the operator's answers, and with the requirements that its values imply."""
        current = next(iter(tree.assignments_of(self.name)), None)
        setup = self
        if prompter and self.wishes == AssignOptions() and not self.secrets:
            has_failed, has_relay = _failed_test_marker(tree, self.name).exists(), _has_relay(tree.mesh)
            choices = prompter.ask_alerts(is_set_up=bool(current), has_failed=has_failed, has_relay=has_relay)
            setup = self._with(choices)
        for name, value in setup.secrets.items():
            refuse_marked_line(name, value)
        for name in _URL_SECRETS:
            if name in setup.secrets and not is_web_url(
                setup.secrets[name].reveal().decode(errors="replace")
            ):
                raise UsageError(f"the {name} must be one URL that starts with https:// or http://")
        if current and setup.wishes == AssignOptions() and not setup.secrets:
            return setup
        values = _mail_values(setup.wishes.values)
        setup = replace(setup, wishes=replace(setup.wishes, values=values))
        return setup._with_implied_uses(tree.mesh, current)

    def _with(self, choices: AlertChoices) -> AlertSetup:
        values = tuple(f"{key}={value}" for key, value in choices.values.items())
        return AlertSetup(self.name, AssignOptions(values=values, without=choices.without), choices.secrets)

    def _with_implied_uses(self, mesh: Mesh, current: Assignment | None) -> AlertSetup:
        wishes = self.wishes
        values = dict(current.values if current else {}) | dict(
            each.partition("=")[::2] for each in wishes.values
        )
        used = {*(current.uses if current else ()), *wishes.uses, *self.secrets} - {*wishes.without}
        email, server = values.get("email"), values.get("server")
        if not email and "webhook" not in used:
            raise UsageError(
                "alerts need a webhook or an email address; nothing was written\n"
                "for email, pass --set email=ADDRESS; for a webhook, put its URL in a file and run:",
                "gitmesh add alerts --secret webhook=FILE",
            )
        if email and not server and not _has_relay(mesh):
            raise UsageError(
                "the mesh has no mail relay; nothing was written\n"
                "run `gitmesh add postfix`, or name your account:",
                f"gitmesh add alerts --set email={shlex.quote(str(email))} --set server=HOST "
                "--set user=LOGIN --secret password=FILE",
            )
        implied = {"smtp": email and not server, "password": email and server and values.get("user")}
        uses = [name for name, is_needed in implied.items() if is_needed and name not in wishes.without]
        unused = [
            name for name, is_needed in implied.items() if not is_needed and name in used - {*wishes.uses}
        ]
        if "password" in unused and "password" in self.secrets:
            raise UsageError("a password needs the values `email`, `server` and `user`; pass them with --set")
        # Automatic wiring would give a relay login to a service that sends no mail.
        auto_use = wishes.auto_use if current else bool(wishes.auto_use)
        wishes = replace(
            wishes, uses=(*wishes.uses, *uses), without=(*wishes.without, *unused), auto_use=auto_use
        )
        return replace(self, wishes=wishes)

    def select_node(self, tree: Checkout, requested: str | None) -> str | None:
        """Return a node, preferably without git and the edge, or None to let `add` decide."""
        mesh = tree.mesh
        others = [each for each in tree.services_running(ALERTS) if each.module != self.name]
        taken = {each.node: each.id for each in others}
        watchers = {node: each.id for each in others for node in each.replicas}
        if requested in taken:
            raise RefusedError(
                f"{taken[requested]} already sends alerts from that node; select another with --node"
            )
        if requested or tree.assignments_of(self.name):
            return requested
        free = [name for name, node in mesh.nodes.items() if node.is_member and node.state == "active"]
        free = [name for name in free if name not in taken and not mesh.nodes[name].successor]
        if taken and not free:
            raise RefusedError("every active node already sends alerts", "gitmesh add alerts")
        if free and watchers.keys() >= {*free}:
            raise RefusedError(
                "every active node already sends alerts or watches the alerting node\n"
                "two alerts services watch each other, so first remove a watcher:",
                f"gitmesh set {watchers[free[0]]} replicas-={free[0]} --sync",
            )
        free = [name for name in free if name not in watchers]
        edges = {each.node for each in mesh.assignments.values() if EDGE_SEAT in each.holds}
        return min(free, key=lambda name: (name == _git_node(mesh), name in edges, name), default=None)

    def with_watcher(self, tree: Checkout, node: str | None) -> AlertSetup:
        """Return the setup in which another node watches `node`, unless the mesh already has alerts."""
        is_set = any(each.partition("=")[0].rstrip("+-") == REPLICAS.name for each in self.wishes.values)
        if node is None or is_set or self.wishes.replicas is not None or tree.services_running(ALERTS):
            return self
        return replace(self, wishes=replace(self.wishes, replicas=choose_watcher(tree.mesh, [node])))

    def risk_notes(self, after: Checkout, id_: str) -> Iterator[str]:
        """Yield a note for each node whose loss no alert can report."""
        resolution, node = after.resolve()[0], node_of(id_)
        sender = resolution.mesh.assignments[id_]
        path = set() if sender.replicas else {node}
        if relay := resolution.bindings.get((id_, "smtp")):
            path.add(node_of(relay.by))
            yield f"mail goes through {relay.by}, so none arrives while that service or its node is down"
        host = (
            urlsplit(self.secrets["webhook"].reveal().decode()).hostname
            if "webhook" in self.secrets
            else None
        )
        for service in resolution.mesh.assignments if host else ():
            if (site := Site.of(resolution, service)) and site.name == host:
                parts = [resolution.mesh.assignments[each] for each in (service, site.edge)]
                path |= {each.node for each in parts if not each.replicas}
                down = (f"every copy of {each.module}" if each.replicas else each.id for each in parts)
                yield f"{service} serves the webhook, so no alert arrives while {' or '.join(down)} is down"
        if path and "heartbeat" not in sender.uses:
            yield (
                f"nothing reports the loss of {join_with_and(sorted(path))} until you add the heartbeat "
                f"URL of an outside monitor: gitmesh add {self.name} --secret heartbeat=FILE"
            )


def _mail_values(given: Sequence[str]) -> tuple[str, ...]:
    """Return the KEY=VALUE words with the port of `server=HOST:PORT` as its own. Raises UsageError."""
    words: list[str] = []
    for word in given:
        if word.startswith("email=") and word.count("@") > 1:
            raise UsageError(
                "`email` takes one address\nto reach several people, use a mailing list or an alias"
            )
        if server := re.fullmatch(r"(server=[^:]+):([0-9]+)", word):
            port = f"port={server[2]}"
            if any(each.startswith("port=") and each != port for each in given):
                raise UsageError("`server` and `port` name different ports\nremove one of them")
            words += [server[1]] if port in given else [server[1], port]
        else:
            words.append(word)
    return tuple(words)


def _failed_test_marker(checkout: Checkout, name: str) -> Path:
    """Return a file that exists if this clone's last test failed. The node reports that a minute later."""
    return OperatorClone(checkout.folder).git_path("--git-common-dir") / f"gitmesh-failed-test-{name}"


def _has_relay(mesh: Mesh) -> bool:
    modules = (mesh.modules.get(each.module) for each in mesh.assignments.values() if not each.stopped)
    return any(each and "smtp" in each.provides for each in modules)


def _git_node(mesh: Mesh) -> str | None:
    holders = (each.node for each in mesh.assignments.values() if "mesh-git" in each.holds)
    return None if mesh.forge else next(holders, None)


def await_test_message(
    after: Checkout, id_: str, minutes: int, on_waiting: Callable[[str], None]
) -> list[str] | None:
    """Wait for the service, run its job, and return notes on the test, or None if it awaits approval.

    Raises `CommandError`.
    """
    began = time.monotonic()
    node, again = node_of(id_), f"gitmesh add {module_of(id_)}"
    # The node needs the job and its secrets, even if earlier ones made the job fail.
    expected = Expectation(
        services=[id_],
        healthy=True,
        names=[id_],
        concerning=[id_],
        ignored=[Reason.JOB_FAILED],
        replicas=replica_ids(after.mesh.assignments[id_]),
    )
    verdict = await_deployment(after, expected, minutes, on_waiting)
    if verdict.outcome is Outcome.AWAITS_APPROVAL:
        return None
    if not verdict.is_done:
        raise not_ready_error(id_, f"{id_} is not ready\n\n{describe_wait(verdict, after.folder)}")
    after.fetched()  # later edits are checked against the record in the clone
    # Without a pull on the vault's node, the job could still test the previous secret.
    unreachable = [
        each for each in (node, node_of(verdict.status.vault)) if each in verdict.evidence.unreachable
    ]
    outcome = None if unreachable else _run_job(after, id_, int(time.monotonic() - began))
    marker = _failed_test_marker(after, module_of(id_))
    fsops.remove(marker)
    if outcome is None:
        return [
            f"warning: the test message is unconfirmed, which needs root's SSH login on "
            f"{join_with_and(unreachable or [node])}\n"
            f"{node} sends one to each new destination within minutes; if none arrives, run: gitmesh status"
        ]
    if outcome.errors:
        fsops.write(marker, b"", 0o644)
        problems = "\n".join(outcome.errors)
        raise CommandError(
            f"{id_} is deployed, but its test failed:\n{problems}\nto correct it or retry:", again
        )
    return [
        f"{node} has sent a test message; check that it arrived",
        *(f"warning: {e}" for e in outcome.unwatched),
    ]


def _run_job(after: Checkout, id_: str, waited: int) -> RunOutcome | None:
    """Run the job through systemd, as its timer does, and return its outcome, or None without SSH.

    The job tests each destination that its history lacks. The history is deleted unless the timer has already
    sent the test, in the `waited` seconds since the push.
    """
    unit = MeshOwner(after.mesh.id, after.mesh.name).service(id_, job_unit_name("watch"))
    start = shlex.join(["systemctl", "start", unit])
    history, last_run = (f"{FOLDER}/{name} {SPARE_FOLDER}/{name}" for name in (HISTORY, LAST_RUN))
    is_tested = f"find {FOLDER}/{TESTED} -newermt '{waited} seconds ago' | grep -q ."
    # The first start may only join a run that began with the previous settings.
    script = f"{is_tested} || rm -f {history}; {start}; rm -f {last_run}; {start}; cat {last_run}"
    try:
        route = route_to(node_of(id_), after.folder)
        done = run_as_root(route, ["sh", "-c", script], options=NO_PROMPTS, timeout=_TEST_SECONDS)
        return msgspec.json.decode(done.stdout, type=RunOutcome)
    except (SshError, subprocess.TimeoutExpired):
        return None
    except msgspec.DecodeError:
        raise CommandError(f"{id_} is deployed, but its job did not finish", f"gitmesh logs {id_}") from None
