"""Run the README's quick start, from Debian without Python, git or podman to Gitea's sign-in.

The laptop is a simulated Mac, with a gitmesh wheel on the newest Python. The tests share state and run in
order.
"""

from __future__ import annotations

import re
import shlex
import sys
import time
from collections.abc import Iterator

import pytest

from gitmesh.app.nodes.install import VENV
from gitmesh.app.remote.ssh import PROGRAM
from gitmesh.host.pull.image_check import STATE_FILE
from tests.lab.debian import bare_debian
from tests.lab.lab import Lab
from tests.lab.mac_laptop import install_mac
from tests.lab.mesh import code_blocks
from tests.lab.network import WORLD
from tests.lab.quick_start import (
    ADD,
    LAPTOP,
    SECOND,
    SECOND_SITE,
    SERVER,
    SITE,
    START,
    boot_machines,
    password_in,
    recipe,
    run_on_laptop,
    sign_in,
)
from tests.real import PROJECT
from tests.recipe_runner import sections
from tests.wheel import installed_wheel

pytestmark = [pytest.mark.system, pytest.mark.real]

_TAR_BACKUP = f"""\
ssh root@{WORLD}.7 'cd / && exec 9< var/lib/gitmesh && flock 9 &&
  trap "podman unpause --all > /dev/null" EXIT && podman pause --all > /dev/null &&
  tar -cz --numeric-owner --sparse --xattrs \\
    etc/gitmesh etc/ssh/ssh_host_* srv/git var/lib/gitmesh var/lib/mesh' > ~/first.tar.gz
"""
"""The backup that the documentation of 0.2.0 recommends."""


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    folder = tmp_path_factory.mktemp("lab") / "machines"
    bare = {SERVER: bare_debian("bookworm"), SECOND: bare_debian("trixie")}
    with installed_wheel() as prefix, boot_machines(folder, systems=bare) as made:
        install_mac(made, prefix)
        yield made


@pytest.fixture(scope="module")
def quick_start(machines: Lab) -> tuple[str, str]:
    """Run `start` and `add`, and return their output and durations. A tier that runs alone needs them too."""
    began = time.monotonic()
    output = run_on_laptop(machines, f"{START} --isolation enforce --no-alerts --yes").said
    started = time.monotonic()
    output += run_on_laptop(machines, f"{ADD} --yes").said
    return output, f"start {started - began:.0f} s, add {time.monotonic() - started:.0f} s"


@pytest.fixture(scope="module")
def booted(machines: Lab, quick_start: tuple[str, str]) -> Lab:
    return machines


@pytest.mark.integration
def test_a_dry_run_leaves_the_machine_bare(machines: Lab) -> None:
    output = run_on_laptop(machines, f"{START} --dry-run").said
    assert "install --no-install-recommends" in output
    found = machines[SERVER].shell("for each in python3 git podman gitmesh; do command -v $each; done; true")
    assert not found


def reveal_password(booted: Lab, node: str) -> str:
    return run_on_laptop(booted, f"cd example && gitmesh reveal gitea@{node}.admin --now --stdout").said


@pytest.mark.integration
def test_start_and_add_lead_to_a_working_sign_in(
    booted: Lab, quick_start: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    output, took = quick_start
    with capsys.disabled():
        print(f"\nfrom a bare Debian: {took}", file=sys.stderr)  # xdist does not forward standard output
    sign_in(booted, SITE, password_in(output))
    assert not booted[SERVER].shell("find /etc /root /srv -name root.key -o -name recovery.age")
    prose = re.sub(r"(?m)^\S*[$#] .*", "", output)
    assert not re.findall(r"\b(?:seat|pin|record|mailbox|epoch|genesis)\b", prose)


def test_the_image_check_runs_in_its_own_unit(booted: Lab) -> None:
    """A due check replaces an invented finding, because the lab's images are current."""
    state = '{"due": 0, "findings": [{"module": "invented", "digest": "", "update": "2"}]}'
    booted[SERVER].shell(f"test -e /{STATE_FILE} && echo '{state}' > /{STATE_FILE} && gitmesh pull")
    booted[SERVER].shell(f"timeout 50 sh -c 'while grep -q invented /{STATE_FILE}; do sleep 1; done'")
    assert '"findings":[]' in booted[SERVER].shell(f"cat /{STATE_FILE}")


def test_laptop_inspects_and_restarts_a_service(booted: Lab) -> None:
    """Follows docs/how-to/troubleshooting.md, adapted to a single node."""
    (block,) = sections("how-to/troubleshooting.md")["View logs and inspect a service"]
    logs, *others = re.sub("athens|sparta", SERVER, block).splitlines()

    def at_a_terminal(line: str) -> str:
        return run_on_laptop(
            booted, f"cd example && script -qec {shlex.quote(line)} /dev/null", check=False
        ).said

    assert "Starting new Web server" in at_a_terminal(f"timeout --foreground 10 {logs}")
    shown, restarted, password, lost = map(at_a_terminal, others)
    assert "GITEA__database__HOST" in shown and f"restarted gitea@{SERVER}:" in restarted
    assert reveal_password(booted, SERVER) in password and "/var/lib/mesh/gitea/data" in lost


def test_node_in_another_network_uses_the_database(booted: Lab) -> None:
    join, add = code_blocks((PROJECT / "docs/tutorial/second-node.md").read_text())[0].splitlines()
    assert recipe("Add an application") == f"{add}\n"
    run_on_laptop(
        booted, f"cd example && echo y | script --quiet --return --command {shlex.quote(join)} /dev/null"
    )
    sign_in(booted, SECOND_SITE, password_in(run_on_laptop(booted, f"cd example && {add} --yes").said))
    assert booted[SECOND].shell("ls /etc/containers/systemd")
    (published,) = booted[SERVER].shell("podman port example.postgres.postgres").splitlines()
    address, _, port = published.split()[-1].partition(":")
    knock = "timeout 5 bash -c 'exec 3<> /dev/tcp/{}/" + port + "' 2> /dev/null && echo open"
    assert address == "10.213.0.1" and booted[SECOND].shell(knock.format(address))
    for name in (LAPTOP, SECOND):
        assert not booted[name].shell(knock.format(booted.addresses[SERVER]), check=False)


@pytest.mark.soak
def test_second_node_is_replaced(booted: Lab) -> None:
    """Only packages and data directories remain, as after restoring a backup."""
    password = reveal_password(booted, SECOND)
    booted[SECOND].shell("gitmesh leave --yes && rm -rf /etc/gitmesh")
    run_on_laptop(booted, f"set -e; cd example\n{recipe('Replace a node')}")
    run_on_laptop(booted, f"cd example && gitmesh add gitea --node {SECOND}")
    sign_in(booted, SECOND_SITE, password)


def unattended_recipe(title: str) -> str:
    """Return a script that runs the recipe in the mesh repository without prompts."""
    return f"set -e; cd example\n{recipe(title).replace(START, f'{START} --no-alerts --yes')}"


@pytest.mark.soak
def test_upgrade_reinstalls_gitmesh_and_commits_no_user_edits(booted: Lab) -> None:
    """The first node has a different build. The second lost its packages, as after a Python upgrade."""
    hook = "/srv/git/example.git/hooks/post-receive"
    build = f"$(dirname $(readlink {PROGRAM}))/.."
    source = f"{build}/lib/*/site-packages/gitmesh/fsops.py"
    booted[SERVER].shell(f"echo '# of old' | tee -a {hook} {source} > {build}/installed.sha256")
    booted[SECOND].shell(f"rm -r {build}/lib")
    output = run_on_laptop(
        booted, f"echo mine >> example/README.md; {unattended_recipe('Upgrade manually')}"
    ).said
    assert "each push to main is deployed" in output and "gitmesh add gitea" not in output
    assert not booted[SERVER].shell(f"grep -l '# of old' {hook} {source}", check=False)
    booted[SECOND].shell("gitmesh --version")
    assert run_on_laptop(booted, "git -C example status --short").said == " M README.md\n"
    assert "pip install" not in run_on_laptop(booted, f"{START} --dry-run").said


@pytest.mark.soak
def test_undo_keeps_data_that_start_reuses(booted: Lab) -> None:
    password = reveal_password(booted, SERVER)
    run_on_laptop(booted, f"{START} --undo --yes")
    assert not booted[SERVER].shell(
        "podman ps --quiet; command -v gitmesh; ls /etc/systemd/system | grep 'mesh.*[re]$'; true"
    )
    refused = run_on_laptop(booted, f"{START} --folder new --yes", check=False).said
    assert "mv /etc/gitmesh " in refused and "mv /var/lib/mesh " in refused
    run_on_laptop(booted, f"{START} --no-alerts --yes && cd example && gitmesh add gitea --node {SERVER}")
    sign_in(booted, SITE, password)
    assert "was seen before" not in run_on_laptop(booted, "cd example && gitmesh status").said


def pull_until_healthy(booted: Lab) -> None:
    for _ in range(20):
        time.sleep(4)  # stay within systemd's start rate limit
        for name in (SERVER, SECOND):
            booted[name].shell("systemctl start gitmesh.service", check=False)
        if "all services are healthy" in (
            output := run_on_laptop(booted, "cd example && gitmesh status", check=False).said
        ):
            return
    pytest.fail(output)


@pytest.mark.soak
def test_first_node_is_restored_from_an_outdated_backup(booted: Lab) -> None:
    """Only packages and images remain on the machine."""
    passwords = {SITE: reveal_password(booted, SERVER), SECOND_SITE: reveal_password(booted, SECOND)}
    run_on_laptop(booted, _TAR_BACKUP)
    rotate = f"gitmesh rotate gitea@{SECOND}.internal && git add rotations.d && git commit -m later"
    run_on_laptop(booted, f"cd example && {rotate} && git push")
    pull_until_healthy(booted)
    booted[SERVER].shell(
        f"gitmesh leave --yes && userdel --force git; rm -rf /etc/gitmesh /srv/git /var/lib/mesh {VENV} "
        "/usr/local/bin/gitmesh /etc/ssh/ssh_config.d/gitmesh.conf /etc/ssh/ssh_host_* && ssh-keygen -A"
    )
    booted[SERVER].reboot()
    run_on_laptop(booted, unattended_recipe("Restore a tar archive of the first node"))
    pull_until_healthy(booted)
    assert booted[SERVER].shell("runuser -u git -- git -C ~git/example.git log -1 --format=%s") == "later\n"
    for site, password in passwords.items():
        sign_in(booted, site, password)
    assert not booted[SERVER].shell("find /etc /root /run /srv -name '*recovery.age'")
