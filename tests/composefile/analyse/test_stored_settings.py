"""Logins, host names and certificates that are stored outside the Compose file."""

from __future__ import annotations

import subprocess

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import (
    AnyImageRegistry,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
)

SHOP = """
services:
  db:
    image: mariadb:11.4
    container_name: shop-sql
    environment: {MYSQL_DATABASE: shop, MYSQL_USER: clerk, MYSQL_PASSWORD: tulip}
  app:
    image: IMAGE
    ports: ['8080:80']
    environment: {DB_HOST: shop-sql, DB_PORT: 3306, DB_NAME: shop, DB_USER: clerk, DB_PASSWORD: tulip}
    volumes: ['files:TARGET']
volumes: {files: {}}
"""


def shop(image="a/shop:1", target="/var/www/html"):
    return SHOP.replace("IMAGE", image).replace("TARGET", target)


@pytest.mark.parametrize(
    ("image", "target", "stays"),
    [
        ("a/shop:1", "/var/www/html", True),
        ("a/shop:1", "/var/www/html/app/config/", True),
        ("bitnami/shop:1", "/bitnami/shop", True),
        ("joomla:5", "/other", True),
        ("a/shop:1", "/var/www/html/storage", False),
        ("a/shop:1", "/var/www/html:ro", False),
        ("wordpress:6", "/var/www/html", False),
    ],
)
def test_an_installation_in_a_volume_keeps_its_database(tmp_path, image, target, stays):
    done = draft_compose(tmp_path, shop(image, target))
    assert ("db" in done.module["containers"], "database" in done.module["requires"]) == (stays, not stays)


@pytest.mark.parametrize(
    "text",
    [
        shop(),
        shop().replace("DB_HOST: shop-sql, ", ""),
        shop().replace("container_name: shop-sql", "networks: {default: {aliases: [sql, shop-sql]}}"),
    ],
    ids=["named", "only stored", "alias"],
)
def test_container_keeps_its_old_host_name(tmp_path, text):
    done = draft_compose(tmp_path, text)
    assert done.module["containers"]["db"]["hostname"] == "shop-sql"
    assert not refusals_for(done, values={"web.name": "a.example.org"})
    assert "shop-sql" not in ledger_messages(done, Disposition.ASKS).get("db", "").partition("still use")[2]


def test_reimport_adds_no_host_name(tmp_path):
    before = draft_compose(tmp_path, shop()).module
    del before["containers"]["db"]["hostname"]
    done = draft_module(
        load([tmp_path / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        before=before,
    )
    assert "hostname" not in done.module["containers"]["db"]
    assert "`shop-sql`" in ledger_messages(done, Disposition.ASKS)["db"]


@pytest.mark.parametrize(
    ("now", "hostname"),
    [
        (shop().replace("shop-sql", "store-sql"), "shop-sql"),
        (shop().replace("container_name: shop-sql", "").replace("shop-sql", "db"), "shop-sql"),
        (shop().replace("container_name: shop-sql", "").replace("  app:", "  shop-sql:"), None),
    ],
    ids=["another", "none", "given to another service"],
)
def test_a_later_import_keeps_the_host_name_whatever_the_container_is_called(tmp_path, now, hostname):
    before = draft_compose(tmp_path, shop()).module
    (tmp_path / "compose.yaml").write_text(now)
    done = draft_module(
        load([tmp_path / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        before=before,
    )
    assert done.module["containers"]["db"].get("hostname") == hostname


def test_a_name_with_an_underscore_is_kept(tmp_path):
    done = draft_compose(tmp_path, shop().replace("shop-sql", "shop_sql"))
    assert done.module["containers"]["db"]["hostname"] == "shop_sql"


def test_lost_host_name_is_reported_with_its_replacement(tmp_path):
    done = draft_compose(tmp_path, shop().replace("shop-sql", "ShopSql"))
    assert "`ShopSql`; change such references to `db`" in ledger_messages(done, Disposition.ASKS)["db"]


@pytest.mark.parametrize("authority", [False, True])
@pytest.mark.parametrize("mount", ["volumes: ['./a.pem:/a.pem:ro']", "secrets: [a]", "configs: [a]"])
def test_copied_certificate_needs_review(tmp_path, mount, authority):
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -keyout a.key -out a.pem -addext"
    usage = f"basicConstraints=CA:{str(authority).upper()}"
    subprocess.run([*make.split(), usage, "-config", "/dev/null"], cwd=tmp_path, check=True)
    sections = "secrets: {a: {file: a.pem}}\nconfigs: {a: {file: a.pem}}"
    done = draft_compose(
        tmp_path, f"services: {{app: {{image: a/b:1, restart: always, {mount}}}}}\n{sections}"
    )
    assert (
        any("never renewed" in each.message for each in done.ledger.with_outcome(Disposition.ASKS))
        != authority
    )
