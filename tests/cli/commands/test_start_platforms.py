"""The machines that `gitmesh start` accepts, and its offer to configure ufw."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.app.nodes import install
from gitmesh.app.nodes.install import PACKAGES, Survey
from gitmesh.app.nodes.preflight import PLATFORMS_DOC
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.cli.output.node_setup import offer_ufw_rules
from gitmesh.repo.load.commit import load
from tests.cli.commands.test_start import Laptop, laptop, running_node_facts
from tests.real import require
from tests.template import template

__all__ = ["laptop"]
pytestmark = pytest.mark.integration

UNUSABLE = {
    "32-bit": {"bits": "32"},
    "IPv4": {"default-route": "ipv6"},
    "SELinux": {"selinux": "1"},
    "podman 3.4": {"version-podman": "100:3.4.2-5"},
    "python3-venv 3.9": {"version-python3-venv": "3.9.2-3"},
}
UNINSTALLABLE = {
    "netavark": {"unavailable": "netavark"},
    "alpine 3": {"system": "alpine 3", "package-manager": "other"},
}


@pytest.mark.parametrize(
    ("system", "arch", "podman", "is_tested"),
    [
        ("debian 12", "x86_64", "4.3.1+ds1-8", True),
        ("debian 13", "aarch64", "5.4.2+ds1-2", True),
        ("debian 12", "aarch64", "4.3.1+ds1-8", False),
        ("ubuntu 24.04", "x86_64", "4.9.3+ds1-1ubuntu0.2", False),
        ("ubuntu 26.04", "x86_64", "5.7.0", False),
    ],
)
def test_capable_machine_is_accepted(
    laptop: Laptop, system: str, arch: str, podman: str, is_tested: bool
) -> None:
    facts = {"version-podman": podman, "selinux": "0", "default-route": "ipv4\ndefault-route ipv6"}
    done = laptop.start("--dry-run", system=system, arch=arch, bits="64", **facts)
    assert done.exit_code == 0, done.output
    assert (PLATFORMS_DOC not in done.output) == is_tested


@pytest.mark.parametrize(("cause", "facts"), (UNUSABLE | UNINSTALLABLE).items())
def test_unusable_machine_is_refused(laptop: Laptop, cause: str, facts: dict[str, str]) -> None:
    done = laptop.start("--yes", **facts)
    assert done.exit_code == 1 and cause in done.output
    assert laptop.changed_nothing()


def test_existing_node_is_upgraded_as_it_is(laptop: Laptop) -> None:
    facts = running_node_facts(laptop) | {"wheel": "other", "ufw": "active"}
    for each in UNUSABLE.values():
        facts |= each
    done = laptop.start("--dry-run", **facts)
    assert done.exit_code == 0 and "pip install" in done.output and "ufw allow" not in done.output
    assert laptop.start("--dry-run", **facts, restored="files").exit_code == 1


@pytest.mark.parametrize("broken", [{"apt": "404 Not Found"}, {"unavailable": "skopeo"}])
@pytest.mark.system(except_for=["broken0"])
def test_broken_apt_blocks_a_node_only_for_a_required_package(laptop: Laptop, broken: dict[str, str]) -> None:
    facts = running_node_facts(laptop) | {"wheel": "other"} | broken
    assert laptop.start("--dry-run", **facts | {"lacks": "skopeo"}).exit_code == 0
    assert laptop.start("--dry-run", **facts | {"lacks": "skopeo\nlacks restic"}).exit_code == 1


@pytest.mark.parametrize(("package", "code"), [("skopeo", 0), ("restic", 1)])
def test_failed_installation_stops_only_for_a_required_package(
    tmp_path: Path, package: str, code: int
) -> None:
    for program in ("apt-get", "dpkg"):
        (tmp_path / program).symlink_to(shutil.which("false"))
    step = next(install.installation_steps(Survey(Route(HERE), {"root": ["digest"], "lacks": [package]})))
    assert subprocess.run(["sh", "-ec", f"PATH={tmp_path}:$PATH\n{step.script}"]).returncode == code


def test_ufw_rules_match_the_node(laptop: Laptop) -> None:
    assert "ufw allow" not in laptop.start("--dry-run").output
    assert "ufw allow 51830/udp" in laptop.start("--dry-run", ufw="active").output
    without_wireguard = laptop.start("--dry-run", "--address=10.7.0.1", ufw="active").output
    assert "ufw reload" in without_wireguard and "51830" not in without_wireguard


def test_rate_limit_is_reported_only_for_ssh(laptop: Laptop) -> None:
    output = laptop.start("--dry-run", **{"ufw-limits": "22/tcp\nufw-limits 25/tcp"}).output
    assert "ufw allow 22/tcp" in output and "25/tcp" not in output


@pytest.mark.real
def test_survey_finds_versions_before_the_first_apt_update(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require(shutil.which("apt-get"), "apt is not installed")
    package = "Package: {}\nVersion: {}\nArchitecture: all\n"
    (tmp_path / "status").write_text(package.format("git", "1:2.34") + "Status: install ok installed\n")
    (tmp_path / "Packages").write_text(package.format("podman", "3.4.4") + "Filename: podman.deb\n")
    (tmp_path / "sources.list").write_text(f"deb [trusted=yes] file:{tmp_path} ./\n")
    (tmp_path / "apt.conf").write_text(f'Dir::Etc "{tmp_path}"; Dir::State::status "{tmp_path}/status";')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    monkeypatch.setenv("DPKG_ADMINDIR", str(tmp_path))
    survey = Survey.of(HERE)
    assert (survey.one("version-git"), survey.one("version-podman")) == ("1:2.34", "3.4.4")
    assert set(PACKAGES) - set(survey.all("unavailable")) == {"git", "podman"}


@pytest.mark.parametrize(
    ("status", "yes", "is_changed"),
    [("active", True, True), ("active", False, False), ("inactive", True, False)],
)
def test_further_node_gets_ufw_rules_only_with_consent(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, status: str, yes: bool, is_changed: bool
) -> None:
    log = tmp_path / "log"
    programs = f'ufw() {{ echo "$*" >> {log}; echo "Status: {status}"; }}; sed() {{ :; }}\n'
    run = ShellStep.run
    monkeypatch.setattr(ShellStep, "run", lambda step: run(ShellStep(tmp_path, programs + step.script)))
    mesh, _ = load(template() | {"nodes/far.yaml": b"address: 10.213.0.2\nwireguard: {endpoint: 'far:4500'}"})
    offer_ufw_rules("root@far", mesh.nodes["far"], yes=yes)
    assert ("allow 4500/udp" in log.read_text()) == is_changed
