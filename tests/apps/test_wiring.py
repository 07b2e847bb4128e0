"""Gitea uses mail, a bucket and metrics from another node, without any manual wiring.

The tests share state and run in order. GITMESH_APPS_SITE can name the folder of a running `wired_site`.
"""

from __future__ import annotations

import json
import os
import secrets
import shlex
import time
from collections.abc import Iterator
from configparser import ConfigParser
from contextlib import nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from gitmesh.host.data.drivers.bucket import MASTER_SCRIPT
from tests.apps.app import App
from tests.apps.browser import checked
from tests.apps.mailpit import PASSWORD, USER
from tests.apps.scenarios.postfix import mail_account, supply_secret
from tests.apps.scenarios.prometheus import query
from tests.apps.site import NODE, Site
from tests.apps.wait import wait_until
from tests.apps.wired_site import SECOND, add_services, boot_two_nodes

pytestmark = [pytest.mark.soak, pytest.mark.real]
KEPT_SITE = os.environ.get("GITMESH_APPS_SITE")


class Gitea:
    """The administrator's view of Gitea, with an issue for attachments."""

    def __init__(self, site: Site) -> None:
        self.site, self.browser = site, App(site, "gitea").browser()
        self.browser.auth = ("admin", site.sh(f"gitmesh reveal gitea@{SECOND}.admin --now --stdout"))
        name = secrets.token_hex(4)
        self.post("user/repos", json={"name": name})
        self.post(f"repos/admin/{name}/issues", json={"title": "Attachments"})
        self.assets = f"repos/admin/{name}/issues/1/assets"

    def post(self, path: str, **options: Any) -> Any:
        return checked(self.browser.post(f"/api/v1/{path}", **options)).json()

    def settings(self) -> ConfigParser:
        ini = ConfigParser(interpolation=None)
        ini.read_string("[DEFAULT]\n" + self.site.sh("gitmesh exec gitea -- cat /etc/gitea/app.ini"))
        return ini

    def send_mail(self) -> str:
        """Create a user, whom Gitea notifies, and return the address."""
        name = f"user{secrets.token_hex(4)}"
        user = {"username": name, "email": f"{name}@example.com", "password": secrets.token_hex()}
        self.post("admin/users", json=user | {"send_notify": True})
        return user["email"]

    def attach(self) -> Any:
        """Upload a file that contains its own name."""
        name = f"{secrets.token_hex(8)}.txt"
        return self.post(self.assets, files={"attachment": (name, name)})

    def download(self, attachment: Any) -> str:
        return self.browser.get(attachment["browser_download_url"]).text


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with (
        TemporaryDirectory(prefix="gitmesh-apps-", dir="/var/tmp") as folder,
        nullcontext(Site(Path(KEPT_SITE))) if KEPT_SITE else boot_two_nodes(Path(folder, "site")) as booted,
    ):
        add_services(booted)
        yield booted


@pytest.fixture(scope="module")
def gitea(site: Site) -> Gitea:
    return Gitea(site)


def synced_status(site: Site) -> Any:
    return json.loads(site.sh("gitmesh sync &> /dev/null || :; gitmesh status --format json", check=False))


def has_arrived(site: Site, recipient: str) -> bool:
    return any(recipient in each["To"] and USER in each["From"] for each in mail_account(site).messages())


def read_from_bucket(site: Site, settings: ConfigParser, attachment: Any) -> str:
    """Return the S3 server's response to a request with Gitea's key."""
    storage, uuid = settings["storage"], attachment["uuid"]
    key = f"{storage['minio_access_key_id']}:{storage['minio_secret_access_key']}"
    url = f"{storage['minio_endpoint']}/{storage['minio_bucket']}/attachments/{uuid[0]}/{uuid[1]}/{uuid}"
    return site.sh(f"gitmesh exec gitea -- curl -sS --aws-sigv4 aws:amz:us-east-1:s3 -u {key} {url}")


def check_providers(site: Site, gitea: Gitea) -> None:
    began, recipient, attachment = time.time(), gitea.send_mail(), gitea.attach()
    assert read_from_bucket(site, gitea.settings(), attachment) == attachment["name"]
    wait_until(lambda: has_arrived(site, recipient))
    wait_until(lambda: query(site, f'timestamp(gitea_attachments{{job="gitea_{SECOND}"}}) > {began}'))
    assert App(site, "gitea").browser().get("/metrics").status_code == 401


def test_gitea_uses_all_three_providers(site: Site, gitea: Gitea) -> None:
    check_providers(site, gitea)
    wait_until(lambda: {each["metric"]["node"] for each in query(site, "gitmesh_info")} == {NODE, SECOND})


def test_rotation_replaces_all_three_secrets(site: Site, gitea: Gitea) -> None:
    old, attachment = gitea.settings(), gitea.attach()
    site.sh("gitmesh rotate gitea.smtp gitea.objects gitea.scraped --yes")
    site.deploy("Rotate Gitea's secrets")
    wait_until(lambda: not synced_status(site)["rotations"], within=900)
    check_providers(site, gitea)
    assert gitea.download(attachment) == attachment["name"]

    assert "InvalidAccessKeyId" in read_from_bucket(site, old, attachment)
    token = {"Authorization": f"Bearer {old['metrics']['token']}"}
    assert App(site, "gitea").browser().get("/metrics", headers=token).status_code == 401
    login = "curl -s -X NOOP -u {user}:{passwd} smtps://{smtp_addr} --cacert /etc/ssl/certs/2162829d.0"
    for settings, status in ((gitea.settings(), "0"), (old, "67")):  # curl's code for a denied login
        command = shlex.quote(f"{login.format_map(settings['mailer'])} > /dev/null; echo $?")
        assert site.sh(f"gitmesh exec gitea -- sh -c {command}").strip() == status


def test_restore_brings_back_an_attachment(site: Site, gitea: Gitea) -> None:
    attachment = gitea.attach()
    site.sh("gitmesh backup run gitea")
    checked(gitea.browser.delete(f"/api/v1/{gitea.assets}/{attachment['id']}"))
    assert "NoSuchKey" in read_from_bucket(site, gitea.settings(), attachment)
    site.sh("gitmesh restore gitea --at latest --yes --wait 15")
    assert gitea.download(attachment) == attachment["name"]
    check_providers(site, gitea)
    wait_until(lambda: query(site, f'gitmesh_backup_last_timestamp_seconds{{name="gitea@{SECOND}"}} > 0'))


def test_node_can_command_the_bucket_master(site: Site, gitea: Gitea) -> None:
    volumes = App(site, "seaweedfs").exec("seaweedfs", "sh", "-c", MASTER_SCRIPT, "sh", "volume.list")
    assert f"gitea-{SECOND}" in volumes


def test_wrong_account_password_appears_in_status_and_alerts(site: Site, gitea: Gitea) -> None:
    def use_password(password: str) -> dict[str, str]:
        supply_secret(site, "password", password)
        site.sh("git commit -qam 'Change the mail password' && git push -q")
        synced = site.sh("gitmesh sync --format json 2>/dev/null", check=False)  # without its progress
        assert password != PASSWORD or "check-settings" not in synced
        site.sh("systemctl start hellas.postfix.check-account.job.service", check=False)
        status = synced_status(site)
        print(site.sh("gitmesh status", check=False))
        assert "GMCANARY" not in str(status)
        return {each["subject"]: each["reason"] for each in status["causes"]}

    assert use_password("GMCANARY-wrong")[f"postfix@{NODE}"] == "job-failed"
    recipient = gitea.send_mail()
    wait_until(lambda: query(site, f'ALERTS{{alertname="GitmeshFailed",subject="postfix@{NODE}"}}'))
    assert not has_arrived(site, recipient)
    assert f"postfix@{NODE}" not in use_password(PASSWORD)
    wait_until(lambda: has_arrived(site, recipient))


def test_miniflux_metrics_reach_only_prometheus(site: Site) -> None:
    site.add("miniflux", "--node", NODE)
    wait_until(lambda: query(site, f'go_info{{job="miniflux_{NODE}"}}'))
    assert App(site, "miniflux").browser().get("/metrics").status_code == 404


def test_opting_out_removes_settings_login_and_target(site: Site, gitea: Gitea) -> None:
    def has_login() -> bool:
        site.sh("gitmesh sync")
        return "gitea" in App(site, "postfix").exec("postfix", "sasldblistusers2", "-f/data/logins/sasldb")

    assert has_login()
    site.sh(f"gitmesh assign gitea {SECOND} --without smtp --without scraped")
    site.deploy("Disconnect Gitea")
    settings = gitea.settings()
    assert not settings.has_option("mailer", "enabled") and not settings.has_option("metrics", "token")
    wait_until(lambda: not has_login())
    wait_until(lambda: not query(site, f'up{{job="gitea_{SECOND}"}}'), within=420)
