"""Other containers cannot reach Caddy's admin API after upgrading the 0.1.0 module."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.manual_mesh import NO_AUTHORITY, deployed_lab
from tests.lab.mesh import FIRST_NODE
from tests.world import with_api_at_a_port

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("G12")]
MODULE = "modules/caddy/module.yaml"
INNER = "podman inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' hellas.caddy.caddy"
SITE = "curl -sk -m 5 -o /dev/null -w '%{http_code}' --resolve git.example.org:443:127.0.0.1"
CERTIFICATE = "cat /var/lib/mesh/caddy/data/caddy/certificates/local/git.example.org/*.crt"


def test_admin_api_switches_to_a_private_socket_and_back(tmp_path: Path) -> None:
    with deployed_lab(tmp_path / "machines") as house:
        delphi, image = house.lab[FIRST_NODE], house.file("../busybox").read_text()

        def neighbour_gets(port: int, path: str) -> bool:
            url = f"http://$({INNER}):{port}{path}"
            asked = f"podman run --rm --timeout=20 {image} busybox wget -qO /dev/null {url} && echo got it"
            return "got it" in delphi.shell(asked, check=False)

        def serves(api_is_open: bool) -> str:
            """Wait for the site, check access to the admin API, and return the site's certificate."""
            house.until("it is deployed", house.is_settled, within=200)
            site = f"{SITE} https://git.example.org/api/healthz"
            house.until("the site answers", lambda: delphi.shell(site, check=False) == "200", within=90)
            assert neighbour_gets(2020, "/metrics") and neighbour_gets(2019, "/config/") == api_is_open
            return delphi.shell(CERTIFICATE)

        house.edit(MODULE, NO_AUTHORITY, "local_certs")
        shipped = house.file(MODULE).read_text()
        house.file(MODULE).write_text(with_api_at_a_port(shipped))
        assert "admin unix//config/admin.sock" in house.sh("gitmesh check 2>&1")
        house.deploy("as it was")
        certificate = serves(api_is_open=True)
        house.file(MODULE).write_text(shipped)
        house.deploy("a socket")
        assert serves(api_is_open=False) == certificate
        house.sh("systemctl stop hellas.caddy.caddy && gitmesh node resume caddy@delphi")
        assert serves(api_is_open=False) == certificate
        assert "container caddy" not in house.sh("gitmesh status"), "what is resumed has not drifted"
        house.sh("git revert --no-commit HEAD")
        house.deploy("back")
        assert serves(api_is_open=True) == certificate
