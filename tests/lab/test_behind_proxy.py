"""Run the quick start on a server with ufw, whose nginx already owns ports 80, 443 and 8080.

The laptop and all containers trust the authority that signs nginx's certificate. The tests share state and
run in order.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator

import pytest

from tests.apps.bundled import module_folder, select_images
from tests.lab.debian import install_packages
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.quick_start import (
    LAPTOP,
    SERVER,
    SITE,
    START,
    boot_machines,
    in_clone,
    password_in,
    reboot,
    run_on_laptop,
)
from tests.lab.registry import push_image
from tests.nginx import server_block
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real]
PUBLIC, PORT, ALLOWED = f"{WORLD}.7", 8081, "192.0.2.99"
FORGED = f"-H Host:{SITE} -H X-Forwarded-For:{ALLOWED}"
CURL = "curl -s -m 30 -o /dev/null -w '%{http_code}%{redirect_url}'"
AWAIT_SITE = f"curl -fsS --retry 30 --retry-delay 5 --retry-all-errors https://{SITE}/api/healthz"
NO_CONNECTION = "000"

_LIVE = "/etc/letsencrypt/live/example.org"
_CERTIFICATE = f"""\
set -e
cd ~ && echo {PUBLIC} sso.example.org >> /etc/hosts
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$new -subj /CN=authority -addext keyUsage=keyCertSign -keyout ca.key -out ca.pem
$new -subj /CN=nginx -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \\
    -addext 'subjectAltName=DNS:*.example.org' -keyout privkey.pem -out fullchain.pem
cat ca.pem >> authority.crt
certutil -d sql:.pki/nssdb -A -t C,, -n nginx -i ca.pem
cat pebble.crt >> ca.pem
tar -c ca.pem privkey.pem fullchain.pem | ssh root@{PUBLIC} 'mkdir -p {_LIVE} && tar -xC {_LIVE}'
"""
_SERVER = f"""\
set -e
echo {PUBLIC} sso.example.org >> /etc/hosts
# Containers use only DNS, where systemd-resolved serves /etc/hosts.
systemctl start dbus systemd-resolved
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
mkdir -p /etc/containers/containers.conf.d
cat > /etc/containers/containers.conf.d/authority.conf <<END
[containers]
volumes = ["{_LIVE}/ca.pem:/etc/ssl/certs/ca-certificates.crt:ro"]
END
cat > /etc/nginx/conf.d/blog.conf <<END
server {{
    listen 443 ssl;
    listen 8080;
    ssl_certificate {_LIVE}/fullchain.pem;
    ssl_certificate_key {_LIVE}/privkey.pem;
    return 200 blog;
}}
END
systemctl restart nginx
sed -i s/IPV6=yes/IPV6=no/ /etc/default/ufw
ufw logging off
for port in 22 80 443 8080; do ufw allow $port/tcp; done
ufw --force enable
"""


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with boot_machines(tmp_path_factory.mktemp("lab") / "machines") as made:
        install_packages(made[SERVER], "nginx", "ufw", "systemd-resolved")
        made[LAPTOP].shell(_CERTIFICATE)
        made[SERVER].shell(_SERVER)
        yield made


def deploy(booted: Lab, edit: str) -> int:
    """Push the result of the command `edit`, and return the exit status of `sync`."""
    in_clone(booted, f"{edit} && git commit -qam Change && git push -q")
    done = run_on_laptop(booted, "cd example && gitmesh sync", check=False)
    print(done.said)
    return done.status


def set_proxy(ranges: str) -> str:
    return f"sed -i 's,^behind-proxy:.*,behind-proxy: [{ranges}],' mesh.yaml"


def visit(booted: Lab, arguments: str = f"https://{SITE}") -> str:
    """Return the HTTP status that the laptop gets, followed by the target of a redirect."""
    return run_on_laptop(booted, f"{CURL} {arguments}", check=False).said


def visit_in_container(booted: Lab, arguments: str) -> str:
    return booted[SERVER].shell(f"podman exec example.gitea.gitea {CURL} {arguments}", check=False)


def laptop_address(booted: Lab) -> str:
    return in_clone(booted, f"ssh root@{PUBLIC} printenv SSH_CLIENT").split()[0]


def test_start_and_add_work_before_nginx_is_configured(booted: Lab) -> None:
    block = server_block(
        run_on_laptop(booted, f"{START} --isolation enforce --behind-proxy 127.0.0.1 --no-alerts --yes").said
    )
    added = in_clone(booted, "gitmesh add gitea --yes")
    assert SITE in server_block(added)
    configure = "cat > /etc/nginx/conf.d/gitmesh.conf && systemctl restart nginx"
    booted[SERVER].run("sh", "-c", configure, given=block)
    user = in_clone(booted, f"curl -fsS -u 'admin:{password_in(added)}' https://{SITE}/api/v1/user")
    assert json.loads(user)["is_admin"]
    assert "proxy_pass" not in in_clone(booted, "gitmesh add gitea --yes")
    in_clone(booted, "gitmesh sync && gitmesh status")
    booted[SERVER].shell("gitmesh doctor")


def test_redirects_and_allow_lists_see_the_client(booted: Lab) -> None:
    allow = f"gitmesh set gitea web.allow {laptop_address(booted)},{ALLOWED}"
    assert deploy(booted, f"{allow} && gitmesh set gitea web.redirects any-name.example.org") == 0
    assert visit(booted) == "200"
    for url in (f"http://{SITE}/a?b", "https://any-name.example.org/a?b"):
        assert visit(booted, url) == f"308https://{SITE}/a?b"
    assert visit_in_container(booted, f"{FORGED} -k https://{PUBLIC}") == "403"


def check_only_the_proxy_reaches_caddy(booted: Lab) -> None:
    template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    caddy = booted[SERVER].shell(f"podman inspect -f '{template}' example.caddy.caddy").strip()
    booted[SERVER].shell(f"bash -c ': < /dev/tcp/{caddy}/2080'")
    assert visit_in_container(booted, f"{FORGED} http://{caddy}:2080") == NO_CONNECTION
    assert visit(booted, f"{FORGED} http://{PUBLIC}:{PORT}") == NO_CONNECTION


def test_only_the_proxy_reaches_caddy(booted: Lab) -> None:
    check_only_the_proxy_reaches_caddy(booted)


@pytest.mark.soak
def test_forward_authentication_and_oidc(booted: Lab) -> None:
    module = (
        shutil.copytree(module_folder("sso"), booted[LAPTOP].home / "example/modules/sso") / "module.yaml"
    )
    for reference, image in select_images("sso").items():
        name = reference.partition("@")[0].partition("/")[2]
        pushed = push_image(booted.network.enclosure, booted.folder, name, image)
        module.write_text(module.read_text().replace(reference, pushed))
    password = password_in(in_clone(booted, "gitmesh add sso --yes"))
    assert (
        deploy(booted, "gitmesh set gitea web.sign-in true && gitmesh set gitea web.public-paths /api") == 0
    )
    assert visit(booted).startswith("302https://sso.example.org/")
    browser = ("/usr/bin/python3", str(PROJECT / "tests/lab/programs/single_sign_on.py"), "admin")
    urls = (f"https://{SITE}/explore/repos", f"https://{SITE}/user/oauth2/sso")
    pages = json.loads(booted[LAPTOP].run(*browser, *urls, given=password).said)
    # Gitea has its own `admin`, and offers to link it once the issuer has confirmed the user's name.
    expected = [(200, urls[0]), (200, f"https://{SITE}/user/link_account")]
    assert [(each["status"], each["url"]) for each in pages] == expected


@pytest.mark.soak
def test_proxy_on_another_machine(booted: Lab) -> None:
    request = f"{FORGED} http://{PUBLIC}:{PORT}/api/healthz"
    assert deploy(booted, set_proxy(laptop_address(booted))) == 0
    assert visit(booted, request) == "200"
    assert visit_in_container(booted, request) == NO_CONNECTION
    assert booted.outside("sh", "-c", f"{CURL} --noproxy '*' {request}", check=False).said == NO_CONNECTION


@pytest.mark.soak
def test_removing_the_setting_too_early_is_rolled_back(booted: Lab) -> None:
    assert deploy(booted, f"{set_proxy('')} && sed -i '/http: {PORT}/d' assignments/{SERVER}/caddy.yaml") != 0
    in_clone(booted, AWAIT_SITE)
    run_on_laptop(booted, "cd example && gitmesh sync", check=False)
    status = json.loads(in_clone(booted, "gitmesh status --format json 2> /dev/null || true"))
    assert "rolled-back" in [each["reason"] for each in status["causes"]]
    assert visit(booted, f"https://{SITE}/api/healthz") == "200"
    assert visit_in_container(booted, f"{FORGED} http://{PUBLIC}:{PORT}") == NO_CONNECTION


@pytest.mark.soak
def test_caddy_takes_over_from_nginx_and_back(booted: Lab) -> None:
    booted[SERVER].shell("systemctl stop nginx")
    booted[SERVER].run("gitmesh", "pull", "--retry", check=False, within=600)
    in_clone(booted, AWAIT_SITE)
    assert (
        deploy(booted, f"{set_proxy('127.0.0.1')} && gitmesh assign caddy {SERVER} --place http={PORT}") == 0
    )
    booted[SERVER].shell("systemctl start nginx")
    in_clone(booted, AWAIT_SITE)


@pytest.mark.soak
def test_reboot_restores_the_site_and_the_guard(booted: Lab) -> None:
    reboot(booted, booted[SERVER])
    in_clone(booted, AWAIT_SITE)
    check_only_the_proxy_reaches_caddy(booted)
