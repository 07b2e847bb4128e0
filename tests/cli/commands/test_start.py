"""`gitmesh start` up to its first change, and `genesis --on`, with a fake ssh.

tests/lab/test_quick_start.py uses a real machine.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from unittest.mock import Mock
from zipfile import ZipFile

import pytest
from click.testing import Result

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.nodes import preflight
from gitmesh.app.nodes.own_wheel import WHEEL, build_wheel
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.roles.domain_change import ChangeDomainStep
from gitmesh.app.start.existing_mesh import adopt_clone
from gitmesh.trust.root import open_root
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import confine_skopeo

pytestmark = pytest.mark.integration

HOST = "root@203.0.113.7"
BARE = {"user": "0", "system": "debian 13", "systemd": "runs", "free": "9000000", "hostname": "Delphi.lan"}
BARE |= {"lacks": "podman", "key": "plain"}
_SSH = """\
#!/bin/sh
cd "$(dirname "$0")"
[ "$1" != -G ] || exec printf 'hostname 203.0.113.7\\nport 22\\n'
echo asked >> log
[ ! -e fails ] || { cat fails >&2; exit 255; }
cat says
"""


@dataclass
class Laptop:
    """An operator's machine: `ssh` holds the fake ssh, and every host name resolves to `names`."""

    ssh: Path
    names: set[str]

    def start(self, *more: str, domain: str = "example.org", **facts: str) -> Result:
        said = {**BARE, "time": str(int(time.time())), **facts}
        (self.ssh / "says").write_text("".join(f"{name} {value}\n" for name, value in said.items() if value))
        return gitmesh("start", domain, HOST, *more)

    def changed_nothing(self) -> bool:
        return (self.ssh / "log").read_text() == "asked\n" and not list(Path().iterdir())

    def init(self) -> None:
        """Run only the `init` step, as an interrupted `start` would."""
        said = self.start("--dry-run").output
        line = next(each for each in said.splitlines() if "$ gitmesh init " in each)
        assert gitmesh("init", "example", *shlex.split(line)[4:]).exit_code == 0

    def genesis(self) -> Result:
        there = self.ssh / "machine"
        vault = gitmesh("vault", "keys", "--root", there, "--format", "json").output
        controller = gitmesh("trust", "key", there / "deploy.key", "--format", "json").output
        (self.ssh / "says").write_text(vault + controller)
        return gitmesh("genesis", "--repo", "example", "--on", HOST, "--keys", "keys")


@pytest.fixture
def laptop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Laptop:
    made = Laptop(tmp_path / "bin", {"203.0.113.7"})
    for each in (made.ssh, tmp_path / "work"):
        each.mkdir()
    (made.ssh / "ssh").write_text(_SSH)
    (made.ssh / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{made.ssh}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    confine_skopeo(tmp_path)
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setattr(preflight, "_resolve_host", lambda name: {name} if name[0].isdigit() else made.names)
    monkeypatch.setattr(preflight, "_is_port_reachable", lambda host, port: port == 80)
    return made


def test_a_dry_run_prints_the_commands_and_runs_none(laptop: Laptop) -> None:
    done = laptop.start("--dry-run")
    assert done.exit_code == 0, done.output
    assert "install --no-install-recommends podman\n" in done.output
    assert "database.\nexample$ gitmesh assign postgres delphi --hold mesh-store\n" in done.output
    assert "note: port 443 of 203.0.113.7 is unreachable" in done.output
    assert laptop.changed_nothing()


def test_all_preflight_problems_are_listed(laptop: Laptop) -> None:
    laptop.names = {"198.51.100.1"}
    wrong = {
        "bits": "32",
        "free": "2048",
        "listens": "0050",
        "time": "1",
        "apt": "no route",
        "key": "",
    }
    done = laptop.start("--yes", **wrong, data="postgres")
    assert done.exit_code == 1
    for each in (
        "32-bit",
        "2 MiB",
        "port 80",
        "behind",
        "no route",
        "ssh-copy-id",
        "198.51.100.1",
        "earlier",
    ):
        assert each in done.output
    assert laptop.changed_nothing()


def test_rejected_ssh_key_suggests_ssh_copy_id(laptop: Laptop) -> None:
    (laptop.ssh / "fails").write_text("Permission denied (publickey).\n")
    assert f"try: ssh-copy-id {HOST}" in laptop.start("--yes").output


def test_requires_confirmation(laptop: Laptop) -> None:
    done = laptop.start()
    assert done.exit_code == 2 and "--yes" in done.output
    assert laptop.changed_nothing()


@pytest.mark.parametrize(
    "words",
    [("example", HOST), ("a.org;id", HOST), ("a.org", "-oProxyCommand=id"), ("a.org", "root@a b")],
)
def test_invalid_names_never_reach_ssh(laptop: Laptop, words: tuple[str, str]) -> None:
    assert gitmesh("start", "--", *words).exit_code == 2
    assert not (laptop.ssh / "log").exists()


def test_folder_name_is_shell_quoted(laptop: Laptop) -> None:
    name = "-it's $(touch x) *"
    output = laptop.start("--dry-run", f"--folder={name}").output
    script = "\n".join(
        each.removeprefix("work$ ") for each in output.splitlines() if each.startswith("work$ ")
    )
    ShellStep(Path(), script).run()
    assert [each.name for each in Path().iterdir()] == [name]
    ShellStep(Path(name), "gitmesh check").run()


def test_remote_genesis_keeps_root_and_recovery_keys_local(laptop: Laptop) -> None:
    laptop.init()
    done = laptop.genesis()
    assert done.exit_code == 0, done.output
    modes = {each.name: each.stat().st_mode & 0o777 for each in Path("keys").iterdir()}
    assert modes == {"root.key": 0o600, "recovery.age": 0o600}
    roles = open_root(Path("example/trust/1.root.json").read_bytes()).root.roles
    assert all(each in (laptop.ssh / "says").read_text() for each in (roles.vault.sign, *roles.deployer.keys))
    assert "has already run" in laptop.genesis().output


def test_rerun_skips_completed_steps(laptop: Laptop) -> None:
    laptop.init()
    laptop.genesis()
    ours = {"root": first_root_digest(Path("example")), "listens": "0050", "lacks": ""}
    output = laptop.start("--dry-run", **ours).output
    assert "gitmesh node add" in output
    assert not any(each in output for each in ("gitmesh init", "gitmesh genesis", "apt-get"))
    output = laptop.start("--dry-run", **ours, main="abc").output
    assert "gitmesh deploy" in output and "git add" not in output


def test_existing_keys_are_reused_only_by_their_mesh(laptop: Laptop, tmp_path: Path) -> None:
    (tmp_path / ".gitmesh/example").mkdir(parents=True)
    (tmp_path / ".gitmesh/example/root.key").touch()
    output = laptop.start("--yes", keys="there").output
    assert "mv /etc/gitmesh " in output and f"mv {tmp_path}/.gitmesh/example " in output
    (tmp_path / ".gitmesh/example/root.key").unlink()
    laptop.init()
    assert laptop.start("--dry-run", keys="there").exit_code == 0
    assert "mv /etc/gitmesh " in laptop.start("--dry-run", undone="ab").output
    laptop.genesis()
    output = laptop.start(
        "--dry-run", undone=first_root_digest(Path("example")), main="abc", data="postgres"
    ).output
    assert "hooks/post-receive" in output and "gitmesh enrol --timer" in output and "git add" not in output


def running_node_facts(laptop: Laptop) -> dict[str, str]:
    """Set up a mesh and return the facts that its running first node would report."""
    laptop.init()
    laptop.genesis()
    this = {"gitmesh": f"gitmesh {__version__}", "wheel": sha256(build_wheel()).hexdigest()}
    return {"root": first_root_digest(Path("example")), "node": "delphi", "main": "abc", "lacks": "", **this}


def test_rerun_replaces_different_or_broken_installation(laptop: Laptop) -> None:
    ours = running_node_facts(laptop) | {"free": "2048", "hostname": "renamed"}

    def said(**facts: str) -> str:
        return laptop.start("--dry-run", **ours | facts).output

    assert "gitmesh deploy" in said() and "pip install" not in said()
    assert "pip install" in said(wheel="other")
    assert "pip install" in said(gitmesh="ModuleNotFoundError: No module named 'gitmesh'")
    assert "newer than the local" in said(gitmesh="gitmesh 99.0.0", wheel="other")
    assert "rm /usr/local/bin/gitmesh" in said(gitmesh="gitmesh 0.1.0", wheel=""), "its owner installed that"


def test_node_add_upgrades_only_matching_machine(laptop: Laptop) -> None:
    ours = running_node_facts(laptop)
    keys = gitmesh(
        "enrol",
        "delphi",
        "--root",
        "machine",
        "--origin",
        "file:///none",
        "--root-sha256",
        ours["root"],
        "--repo",
        "example",
    )
    assert keys.exit_code == 0, keys.output
    for facts, upgrades in (({}, True), ({"node": "athens"}, False), ({"root": "ab"}, False)):
        laptop.start("--dry-run", **ours | facts | {"wheel": "other"})
        done = gitmesh("node", "add", "delphi", "--on", HOST, "--repo", "example", "--verbose")
        assert (done.exit_code == 0) == ("pip install" in done.output) == upgrades, done.output


def test_restored_backup_is_resumed_without_commit(laptop: Laptop) -> None:
    unpacked = running_node_facts(laptop) | {"main": "", "gitmesh": "", "wheel": "", "restored": "files"}
    output = laptop.start("--dry-run", **unpacked).output
    assert "gitmesh deploy --restored" in output and "git add" not in output
    assert "recovery key is copied there temporarily" in output
    assert output.index("--unset gitmesh.key") < output.index("git push") < output.index("enrol --timer")


def test_rerun_corrects_domain(laptop: Laptop) -> None:
    laptop.init()
    laptop.genesis()
    ours = {"root": first_root_digest(Path("example")), "origin": "ssh://git@203.0.113.7/srv/git/example.git"}
    assert (
        "differs from origin's main"
        in laptop.start("--dry-run", domain="right.org", **ours, main="abc").output
    )
    output = laptop.start("--dry-run", domain="right.org", **ours).output
    assert "changes from example.org to right.org; its name stays `example`" in output
    assert "Change the domain." in output
    first = Mock(domain="right.org", outdated_email_file=lambda: "")
    ChangeDomainStep(place=Path("example"), first=first, is_pushed=False).run()
    assert "\ndomain: right.org\n" in Path("example/mesh.yaml").read_text()


def test_machine_of_other_mesh_is_not_changed(laptop: Laptop) -> None:
    other = {"root": "ab", "origin": "ssh://git@delphi/srv/git/hellas.git"}
    for more in ((), ("--undo",)):
        done = laptop.start("--yes", *more, **other)
        assert done.exit_code == 1 and "nothing was changed" in done.output and "hellas.git" in done.output


RUNNING = {"root": "ab", "origin": "ssh://git@127.0.0.1:22/srv/git/hellas.git", "main": "abc"}


@pytest.mark.parametrize(
    ("facts", "command"),
    [
        ({"hosts": "/srv/git/hellas.git"}, f"gitmesh start example.org {HOST} --name hellas "),
        ({"origin": "ssh://git@delphi/srv/git/hellas.git"}, "gitmesh start example.org root@delphi "),
        ({"origin": "git@git.example.org:ops/hellas.git"}, "git clone git@git.example.org:ops/hellas.git"),
    ],
)
def test_a_running_mesh_leads_to_its_clone(laptop: Laptop, facts: dict[str, str], command: str) -> None:
    laptop.names = {"198.51.100.99"}
    done = laptop.start("--yes", **RUNNING | facts)
    assert done.output.count("try: ") == 1 and "127.0.0.1" not in done.output
    assert done.exit_code == 1 and laptop.changed_nothing()
    assert done.output.split("try: ")[1].startswith(command) and "--undo" not in done.output


def test_a_new_laptop_is_offered_only_access_and_a_clone(laptop: Laptop) -> None:
    keys = Path.home() / ".gitmesh/hellas"
    keys.mkdir(parents=True)
    (keys / "root.key").touch()
    done = laptop.start("--dry-run", **RUNNING, hosts="/srv/git/hellas.git")
    assert done.exit_code == 0, done.output
    assert "ssh://git@203.0.113.7/srv/git/hellas.git" in done.output and "authorized_keys" in done.output
    assert "pip install" not in done.output and not list(Path().iterdir())


def test_a_clone_of_another_mesh_is_reported(laptop: Laptop) -> None:
    laptop.init()
    assert laptop.genesis().exit_code == 0
    with pytest.raises(CommandError):
        adopt_clone(Mock(folder=Path("example")), Mock(one=lambda _: "ab"))


def test_wheel_is_complete_and_can_rebuild_itself(tmp_path: Path) -> None:
    (tmp_path / WHEEL).write_bytes(build_wheel())
    with ZipFile(tmp_path / WHEEL) as wheel:
        names = wheel.namelist()
        assert {each.date_time[0] for each in wheel.infolist()} == {1980}, "its digest tells which it is"
        wheel.extractall(tmp_path)
    assert "gitmesh/_assets/hooks/pre-receive" in names and len(names) == len(set(names))
    again = (
        "from gitmesh.app.nodes import own_wheel as it; print(it.__file__, len(list(it._wheel_files())) + 1)"
    )
    output = subprocess.run(
        [sys.executable, "-c", again], cwd=tmp_path, capture_output=True, text=True
    ).stdout
    assert output == f"{tmp_path}/gitmesh/app/nodes/own_wheel.py {len(names)}\n"


def test_new_mesh_keeps_the_starter_applications(laptop: Laptop) -> None:
    commands = [line.partition("$ ")[2] for line in laptop.start("--dry-run").output.splitlines()]
    first = next(at for at, each in enumerate(commands) if each.startswith("gitmesh init "))
    last = next(at for at, each in enumerate(commands) if each.startswith("mv .example"))
    assert gitmesh(*shlex.split(commands[first])[1:]).exit_code == 0
    subprocess.run(["sh", "-ec", "\n".join(commands[first + 1 : last + 1])], check=True)
    modules = {each.name for each in Path("example/modules").iterdir()}
    assert {"gitea", "miniflux", "umami", "vaultwarden"} <= modules


@pytest.mark.parametrize(
    "options",
    [[], ["--alert-webhook=absent"], ["--alert-webhook={bad}"], ["--alert-webhook={good}", "--no-alerts"]],
)
def test_unattended_start_needs_an_alert_destination_or_a_refusal(laptop: Laptop, options: list[str]) -> None:
    files = {"good": laptop.ssh / "good", "bad": laptop.ssh / "bad"}
    files["good"].write_text("https://ntfy.example.org/topic\n")
    files["bad"].write_text("ntfy.example.org\n")
    refused = laptop.start("--yes", *(each.format(**files) for each in options))
    assert refused.exit_code == 2 and "--alert-webhook" in refused.stderr and not list(Path().iterdir())


@pytest.mark.parametrize(("is_refused", "code"), [(True, 0), (False, 1)])
def test_start_fails_if_the_requested_alerts_do(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch, is_refused: bool, code: int
) -> None:
    (file := laptop.ssh / "webhook").write_text("https://ntfy.example.org/topic\n")
    laptop.init()
    add_service = Mock(side_effect=CommandError("the test message was not delivered"))
    monkeypatch.setattr("gitmesh.cli.commands.start.run_steps", Mock())
    monkeypatch.setattr("gitmesh.cli.commands.add.add_service", add_service)
    done = laptop.start("--yes", "--no-alerts" if is_refused else f"--alert-webhook={file}")
    assert done.exit_code == code and add_service.called != is_refused, done.output
    if not is_refused:
        request = add_service.call_args.args[0]
        assert (request.name, request.secrets["webhook"].text()) == ("alerts", file.read_text().strip())
