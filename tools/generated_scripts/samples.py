"""What ShellCheck needs to know about gitmesh's source. Paths are relative to `gitmesh/`.

If `./dev lint` cannot render a script, add the missing sample here. If it checks a template or a
fragment alone, add the call that completes it to `GENERATORS`.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from types import SimpleNamespace

from msgspec import Struct

from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.assets import asset
from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import DUAL_STACK, ContainerSpec, Declaration, PublishSpec
from gitmesh.core.model.mesh import SourceDatabase
from gitmesh.core.model.record import EMPTY
from gitmesh.core.resolve.resolver import resolve
from gitmesh.host.node.enrolment import START_PULL
from gitmesh.host.pull.poll_script import QuickPolls, WatchedRefs
from gitmesh.host.runtimes.podman_secrets import PodmanSecret
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load


class Runner(Struct, frozen=True):
    """The position and name of the parameter that a function passes to a shell."""

    position: int
    parameter: str = "script"
    shell: str = "sh"
    errexit: bool = True


RUNNERS = {
    "ShellStep": Runner(1),
    "Survey.of": Runner(1, "extra_script"),
    "run_script": Runner(0, "script", "bash"),
    "optional_shell_command": Runner(0, errexit=False),
}

GENERATORS = {
    "app/remote/shell_steps.py": ("'set -e; ' + ShellStep(first.folder, '')._prelude()",),
    "app/remote/waker.py": ("START_DEPLOY", "START_REPORTING_PULL", "f'true & {_FOLLOW_SWITCHES}'"),
    "core/data/copy_commands.py": (
        "_in_container(server, _PROGRAMS['postgres'].outside, **words)",
        "_in_container(server, _PROGRAMS['postgres'].stamp, **words)",
        "_in_container(server, _PROGRAMS['mariadb'].dump, **words)",
        "_in_container(server, _PROGRAMS['mariadb'].outside, **words)",
        "_in_container(server, _PROGRAMS['mariadb'].stamp, **words)",
        "_stop(source, ['forge-server-1'])",
    ),
    "host/node/firewall.py": (
        "_insert_command(_DNS_RULES, is_saved=True)",
        "_nft_allow_dns(('inet', 'filter', 'input'))",
    ),
    "host/pull/poll_script.py": (
        "poll_script(Path('/'), [PollStep(5), PollStep(10), PollStep(20, True)], watched)",
    ),
    "host/runtimes/dual_stack.py": ("f'cat <<END\\n{GUARD_CHAINS}END'",),
    "host/runtimes/guard/script.py": ("guard_script(declaration)",),
    "host/runtimes/operator_exec.py": (
        """f'{_READ_LOGIN}; {CLIENTS["mariadb"]} "$@"'""",
        """f'{_READ_LOGIN}; {CLIENTS["redis"]} "$@"'""",
    ),
    "host/runtimes/traffic_switch.py": ("script_text(podman, network, 'web', spec)",),
    "repo/git/run.py": ("_credential_helper_arguments('git credential fill')[1].partition('!')[2] + ' get'",),
}
"""Expressions that complete a module's templates and fragments. They may use the samples."""

NOT_SHELL = {
    "app/adopt/matching.py": ("the input is not valid JSON",),
    "app/checks/trust_roots.py": ("a trust change cannot be reverted",),
    "core/adopt/environment.py": (" | sed ",),  # suffixes of a command that is checked
    "core/contract/hashes.py": ("$6$",),
    "core/contract/values.py": ("to set the contents of a file",),
    "core/data/command_guard.py": ("(?P<file>",),
    "deploy/irreversible.py": ("restore the file: ",),
    "repo/git/run.py": ("credential.helper=",),
}
"""Text that identifies the messages, patterns and settings that only look like scripts."""

ACCEPTED = {
    "sh -c 'PATH=$PATH:": "SC2016",  # the shell that sudo starts expands its own PATH
    # The text is meant for another shell, or for sed.
    "runuser -u git -- sh -": "SC2016",
    "credential.helper": "SC2016",
    'exec 3<> "$0"': "SC2016",
    "$SSH_ORIGINAL_COMMAND": "SC2016",
    " gitmesh-start$/d": "SC2016",
    "!seen[$0]++": "SC2016",
    # Another part of the workflow sets the variable.
    "$venv/controller.git": "SC2154",
    "$ISSUES": "SC2153",
    # Lists of packages, IDs and interfaces, whose items have no special characters.
    "dpkg-query -Wf": "SC1091,SC2010,SC2015,SC2086",
    "receive-pack' /proc/": "SC2013,SC2086",
    "docker inspect $(docker ps -q)": "SC2046",
    "kill -s $signal $left": "SC2086",
    "*/accept_ra": "SC2013,SC2035",
    # A firewall rule is meant to split into arguments.
    "tables -I $rule": "SC2086",
    # Only the presence of a file matters.
    "ls /var/lib/mesh |": "SC2012",
    "vx lost+found": "SC2010",
    # Numbers.
    ".until-$(date +%s)": "SC2046",
    "chown -R $(id -u)": "SC2046",
    # Interface names and addresses. Changing a unit or a switch would restart or disturb its service.
    "addr_assign_type": "SC2046,SC2086",
    # The glob names files, not a pattern.
    "grep -qFf - /etc/ssh/*.pub": "SC2062",
    # The parent, /run, exists.
    "mkdir -p -m 755 /run/": "SC2174",
    # Every supported `sh` has these options.
    "ulimit -c 0 && ulimit -f": "SC3045",
}
"""The findings that are not faults, by text that identifies their scripts."""

_FIRST = FirstMachine(
    domain="example.org",
    name="hellas",
    node="delphi",
    host="root@203.0.113.7",
    public="delphi.example.org",
    port="22",
    address=None,
    email="ops@example.org",
    folder=Path("/home/ada/my meshes/hellas"),
    keys=Path("/home/ada/.gitmesh/hellas"),
    behind_proxy=("127.0.0.1",),
)
_SERVER = DatabaseServer("mariadb", "sparta", "hellas.mariadb.mariadb", "root", "$(cat /run/secrets/root)")
_PORT = PublishSpec(DUAL_STACK, 31000, 8000, "tcp", "public")
_DATA = "/var/lib/mesh/shop/user files"

_VALUES: dict[str, object] = {
    "first": _FIRST,
    "repo": _FIRST.repo,
    "origin": _FIRST.origin,
    "checkout.mesh.origin": _FIRST.origin,
    "checkout.mesh.name": _FIRST.name,
    "name": _FIRST.name,
    "node": "athens",
    "podman": "/usr/bin/podman",
    "network": "hellas.shop",
    "container": "hellas.shop.web",
    "location": _DATA,
    "path": _DATA,
}
"""Values by the source text that they replace. None may stand for a part of a script that gitmesh writes."""


@cache
def _values_by_module() -> dict[str, dict[str, object]]:
    return {
        "host/runtimes/job_units.py": {"container_name": "hellas.shop.migrate.release-job"},
        "app/add/alerts.py": {"unit": "hellas.alerts.watch.job.service", "waited": 30},
        "app/add/image_settings.py": {"script": "true", "text": "true"},  # the image's and the operator's
        "app/nodes/dns_challenge.py": {"account.provider": "hetzner"},
        "app/nodes/install.py": {"missing": ["podman", "nftables"]},
        "app/nodes/ufw.py": {"wireguard_port": 51820},
        "app/remote/shell_steps.py": {
            "self._prelude()": ShellStep(_FIRST.host, "")._prelude(),
            "self.script": "gitmesh deploy",
        },
        "app/remote/ssh.py": {"sudo": "sudo -n"},
        "app/remote/waker.py": {"script": START_PULL},
        "app/remove_node/old_machine.py": {
            "self._key_removals": ["rm -rf /etc/gitmesh/vault"],
            "self.needs_tunnel": True,
        },
        "app/remove_node/plan.py": {
            "commands": {"shop.data": "du -s /srv"},
            "key": "shop.data",
            "command": "du -s /srv",
            "part.source.location": _DATA,
            "port": 443,
            "count": 10,
        },
        "app/remove_node/vault_backups.py": {
            "words": ["postgres@sparta", "--last-log", "postgres_sparta", "1"]
        },
        "app/roles/controller_access.py": {
            "origins": [f"ssh://git@127.0.0.1:22{_FIRST.repo}", _FIRST.origin],
            "branch": "deploy",
            "mailbox": "git@github.com:ops/hellas-mailbox.git",
        },
        "app/roles/new_address.py": {
            "mesh": SimpleNamespace(origin=_FIRST.origin, mailbox=_FIRST.origin),
            "git_host": _FIRST,
        },
        "app/roles/old_nodes.py": {"first_root_digest(checkout.folder)": "7f" * 32},
        "app/roles/start_steps.py": {
            "key_backup": Path("/media/usb stick"),
            "ssh_folder": "/srv/git/.ssh",
            "edge": "assignments/delphi/caddy.yaml",
        },
        "composefile/emit/variables.py": {
            "names": ["DB_PASSWORD"],
            "each": "DB_PASSWORD",
            "name": "RESOLVER",
            "{**image_variables(analysis, service), **container.get('env', {})}.items()": [("RESOLVER", "")],
            "format_text(join_literals(line))": 'exec app "--password=${DB_PASSWORD}"',
        },
        "core/adopt/environment.py": {
            "running.engine": "docker",
            "running.name": "forge-server-1",
            "path": "/run/secrets/key",
            "match": (None, "base64:", "="),
        },
        "core/data/command_guard.py": {"awaited": "/run/gitmesh/awaited", "command": "mv -T /srv/a /srv/b"},
        "core/data/copy_commands.py": {
            "server": _SERVER,
            "new": _SERVER,
            "words": {"name": "shop", "stamp": "7f0c2b9e", "locking": "--lock-tables", "quoting": ""},
            "source": SourceDatabase("athens", "docker", "forge-db-1", "gitea", "gitea"),
            "file": "/run/secrets/root",
            "dump": 'ssh root@athens "podman exec hellas.postgres.postgres pg_dump shop"',
            "load": "gitmesh restore shop@athens.database -",
            "then": "",
        },
        "app/upgrade/nodes.py": {"script": "true"},  # the requests for front pages are a Python program
        "host/adapters/git.py": {"account.vault": True},
        "host/apply/carried_volumes.py": {
            "source": _DATA,
            "target": _DATA,
            "copying": f"{_DATA}/copying",
            "copied": f"{_DATA}/copied",
            "errors": f"{_DATA}/errors",
        },
        "host/backup/wal/replay.py": {"text": "true"},  # each constant is checked on its own
        "host/data/drivers/mariadb.py": {"blocks": 2**20, "server": _SERVER},
        "host/pull/poll_script.py": {
            "watched": [
                WatchedRefs(_FIRST.origin, ("ssh",), None, ("refs/heads/main",), is_awaited=True),
                WatchedRefs(
                    _FIRST.origin, ("ssh",), None, ("refs/heads/main",), quick_polls=QuickPolls(9, 1)
                ),
                WatchedRefs(
                    _FIRST.origin, ("ssh",), None, ("refs/heads/*",), {"refs/heads/deploy": "7f" * 20}
                ),
            ]
        },
        "host/runtimes/podman/foreign_containers.py": {
            "writer.unit": "hellas.postgres.postgres.service",
            "writer.container": SimpleNamespace(name="forge-db-1", engine="docker"),
        },
        "host/runtimes/guard/script.py": {"declaration": _template_declaration()},
        "host/runtimes/operator_exec.py": {"login.adapter": "postgres"},
        "host/runtimes/podman_secrets.py": {"each": PodmanSecret("KEY", "/run/gitmesh/secrets/shop/KEY")},
        "host/runtimes/postgres_upgrade.py": {"self.wait_for_port()": 5432},
        "host/runtimes/traffic_switch.py": {"port": _PORT, "spec": ContainerSpec("shop", publish=(_PORT,))},
        "host/runtimes/units.py": {"kind": "network", "labels": "--label=a=b", "unit.name": "hellas.shop"},
        "repo/git/error_messages.py": {"folder": _DATA},
        "repo/git/run.py": {"memory": 2**20, "file": 2**20},
        "repo/git/shared_login.py": {"ssh": "/usr/local/bin/git-login -4"},
        "report/status/ssh_commands.py": {"source": _DATA},
    }


def _template_declaration() -> Declaration:
    """Return the declaration of the template's application node, with isolation enforced."""
    files = dict(open_tree(asset("mesh-repo-template")).files)
    mesh, _ = load(files | {"mesh.yaml": files["mesh.yaml"] + b"isolation: enforce\n"})
    return build_declarations(resolve(mesh, EMPTY))["athens"]


def sample_values(origin: str) -> dict[str, object]:
    return _VALUES | _values_by_module().get(origin, {})
