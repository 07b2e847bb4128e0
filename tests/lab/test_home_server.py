"""Run the quick start on a server that the certificate authority cannot connect to.

The laptop also runs pebble and the DNS provider. The tests share state and run in order.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
from collections.abc import Iterator

import pytest

from tests.apps.wait import wait_until
from tests.lab.dns_provider import API_SERVER, TOKEN, ZONE_SERVER, credentials, lego_image
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.quick_start import ACME, LAPTOP, SERVER, SITE, boot_machines, run_on_laptop
from tests.lab.registry import push_image
from tests.real import PROJECT

pytestmark = [pytest.mark.soak, pytest.mark.real]
START = f"gitmesh start example.org root@{WORLD}.7 --dns-provider httpreq --dns-credentials dns.env"
START += " --no-alerts --yes"
LEGO = f"lego@{SERVER}"
_MODULE = PROJECT / "catalogue/modules/lego"

# The public zone resolves every name to the authority's own loopback, where ports 80 and 443 are closed.
_PUBLIC_DNS = f"""\
set -e
cd ~
systemd-run {shlex.join(ZONE_SERVER)} -defaultIPv4=127.0.0.1
systemd-run {shlex.join(API_SERVER)} /root/token
systemctl stop pebble
systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 -E PEBBLE_AUTHZREUSE=0 \\
    pebble -config /root/pebble.json -dnsserver 127.0.0.1:8053
curl -sS --retry 30 --retry-all-errors --cacert pebble.crt -o authority.crt https://{ACME}:15000/roots/0
mount --bind lego {_MODULE}
"""


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with boot_machines(tmp_path_factory.mktemp("lab") / "machines") as made:
        home = made[LAPTOP].home
        image = lego_image((home / "pebble.crt").read_text())
        reference = push_image(made.network.enclosure, made.folder, "goacme/lego:v5", image)
        module = shutil.copytree(_MODULE, home / "lego") / "module.yaml"
        module.write_text(re.sub(r"docker\.io/\S+", reference, module.read_text()))
        (home / "token").write_text(TOKEN)
        made[LAPTOP].shell(_PUBLIC_DNS)
        yield made


def in_clone(booted: Lab, line: str, check: bool = True) -> str:
    return run_on_laptop(booted, f"cd example && {line}", check=check).said


def write_credentials(booted: Lab, token: str) -> None:
    """Write the operator's file, with a setting that makes every certificate due for renewal."""
    (booted[LAPTOP].home / "dns.env").write_text(f"{credentials(ACME, token)}\nLEGO_RENEW_DAYS=9999\n")


def trusted_serial(booted: Lab) -> str:
    """Request the site, and return its certificate's serial number."""
    chain = in_clone(booted, f"curl -fsS -o /dev/null -w '%{{certs}}' https://{SITE}")
    return re.findall(r"Serial Number:(.+)", chain)[0]


def run_due_renewal(booted: Lab) -> None:
    booted[SERVER].shell(
        "systemctl is-active example.lego.renew.job.timer && rm /var/lib/mesh/lego/data/last-attempt"
    )
    booted[SERVER].run("systemctl", "start", "example.lego.renew.job.service", check=False)


def problems(booted: Lab) -> set[tuple[str, str]]:
    """Pull, and return the subject and reason of each cause in the status."""
    booted[SERVER].run("systemctl", "start", "gitmesh.service", check=False, within=300)
    status = json.loads(in_clone(booted, "gitmesh status --format json 2> /dev/null", check=False))
    return {(each["subject"], each["reason"]) for each in status["causes"]}


def test_start_reports_a_mistyped_token(booted: Lab) -> None:
    write_credentials(booted, f"{TOKEN}x")
    done = run_on_laptop(booted, START, check=False)
    assert done.status == 1 and "presenting token" in done.said and TOKEN not in done.said, done.said
    assert "unknown token [HTTPREQ_PASSWORD]" in in_clone(booted, "gitmesh logs lego")


def test_corrected_start_and_add_lead_to_a_trusted_site(booted: Lab) -> None:
    write_credentials(booted, TOKEN)
    run_on_laptop(booted, START)
    in_clone(booted, "gitmesh add gitea --yes")
    assert trusted_serial(booted)
    assert not in_clone(booted, "git status --short")


def test_renewal_reaches_caddy_without_a_restart(booted: Lab) -> None:
    caddy = "podman inspect --format '{{.State.StartedAt}}' example.caddy.caddy"
    serial, started = trusted_serial(booted), booted[SERVER].shell(caddy)
    run_due_renewal(booted)
    wait_until(lambda: not problems(booted) and trusted_serial(booted) != serial)
    assert booted[SERVER].shell(caddy) == started


def test_failing_renewal_is_a_problem_until_the_token_is_replaced(booted: Lab) -> None:
    serial = trusted_serial(booted)
    (booted[LAPTOP].home / "token").write_text(f"{TOKEN}2")
    run_due_renewal(booted)
    wait_until(lambda: problems(booted) == {(LEGO, "job-failed")})
    booted[SERVER].reboot()
    wait_until(lambda: problems(booted) == {(LEGO, "job-failed")})
    assert run_on_laptop(booted, "cd example && gitmesh status", check=False).status == 1
    assert trusted_serial(booted) == serial

    write_credentials(booted, f"{TOKEN}2")
    in_clone(booted, f"gitmesh hand {LEGO}.credentials --file ~/dns.env && gitmesh add lego --yes")
    wait_until(lambda: not problems(booted) and trusted_serial(booted) != serial)


def test_token_is_not_in_logs_or_git(booted: Lab) -> None:
    on_server = booted[SERVER].shell("journalctl --all; podman inspect example.lego.lego")
    in_git = booted[SERVER].shell("cd /srv/git/example.git && runuser -u git -- git log --all --patch")
    for text in (on_server, in_git):
        assert "httpreq" in text and TOKEN not in text


def test_site_has_no_certificate_without_lego(booted: Lab) -> None:
    in_clone(booted, f"gitmesh remove lego@{SERVER} && git commit -qam 'Remove lego' && git push -q")
    wait_until(lambda: (f"caddy@{SERVER}", "awaits-certificate") in problems(booted))
