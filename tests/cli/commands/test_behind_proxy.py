"""`start` and `add` for a mesh behind a proxy. tests/lab/test_behind_proxy.py uses a real machine."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.preflight import survey_first_node
from gitmesh.app.nodes.site import Site
from gitmesh.app.recover.plan import _check_ports
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expectation import SiteAnswer
from tests.cli.commands import test_add, test_start
from tests.cli.commands.test_start import HOST, Laptop
from tests.cli.mesh_setup import gitmesh

pytestmark = pytest.mark.integration
laptop, certificate = test_start.laptop, test_add.certificate
FLAGS = ("--dry-run", "--behind-proxy", "127.0.0.1")
TAKEN = "\nlistens ".join(f"{port:04X}" for port in (80, 443, 8080))


def create_mesh(laptop: Laptop) -> None:
    """Run the steps of `start` that store the proxy's settings."""
    laptop.names = {"198.51.100.1"}  # a tunnel's address
    done = laptop.start(*FLAGS, listens=TAKEN)
    assert done.exit_code == 0, done.output
    laptop.names = set()
    laptop.init()
    for line in done.output.splitlines():
        if "$ echo 'behind-proxy" in line:
            with Path("example/mesh.yaml").open("a") as file:
                print(shlex.split(line)[2], file=file)
        elif "$ gitmesh assign caddy" in line:
            assigned = gitmesh(*shlex.split(line)[2:], "--repo", "example")
            assert assigned.exit_code == 0, assigned.output


def test_taken_ports_suggest_the_option(laptop: Laptop) -> None:
    done = laptop.start("--yes", listens=TAKEN)
    assert done.exit_code == 1 and "--behind-proxy 127.0.0.1" in done.output


@pytest.mark.parametrize("ranges", ["", "nginx", "127.0.0.1,0.0.0.0/0"])
def test_invalid_ranges_are_a_usage_error(laptop: Laptop, ranges: str) -> None:
    assert laptop.start("--dry-run", "--behind-proxy", ranges).exit_code == 2


def test_repeated_start_keeps_the_proxy_and_its_port(laptop: Laptop) -> None:
    create_mesh(laptop)
    for flags in (FLAGS, ("--dry-run",)):
        done = laptop.start(*flags, listens="0050")
        assert done.exit_code == 0 and "8081" in done.output
    changed = laptop.start("--dry-run", "--behind-proxy", "192.0.2.7")
    assert changed.exit_code == 1 and 'behind-proxy: ["192.0.2.7/32"]' in changed.output


def test_recovery_needs_only_the_port_for_the_proxy(laptop: Laptop) -> None:
    create_mesh(laptop)
    checkout = open_mesh(Path("example"))
    laptop.start(*FLAGS, listens=TAKEN)
    _check_ports(survey_first_node(HOST, ""), checkout)
    laptop.start(*FLAGS, listens=f"{8081:04X}")
    with pytest.raises(CommandError, match="8081"):
        _check_ports(survey_first_node(HOST, ""), checkout)


def test_default_site_of_the_proxy_is_not_the_service(
    certificate: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    monkeypatch.setattr("tests.cli.commands.test_add.PageHandler.mark", "")
    probe = Site("notes.example.org", "caddy@delphi", "10.7.0.13", edge_url="http://127.0.0.1:8080").visit()
    assert probe.answer is SiteAnswer.UNFORWARDED and "200" in probe.detail
