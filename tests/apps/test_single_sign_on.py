"""Single sign-on on two booted machines. The tests share one mesh and run in order.

The previous release sets up the mesh. It is upgraded, and its modules are updated, before the first test.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from cryptography.hazmat.primitives.twofactor.totp import TOTP

from tests.apps.app import App
from tests.apps.browser import Browser, checked
from tests.apps.bundled import UPSTREAM, read_module, split_reference
from tests.apps.released_site import upgrade_site
from tests.apps.scenarios import sso_external
from tests.apps.sign_on import authenticate, create_user, enrol_second_factor, open_session, post, read_claims
from tests.apps.sign_on_site import (
    BOARD,
    BOARD_TEXT,
    MEMBER,
    OIDC_STARTS,
    OUTSIDER,
    SECOND_NODE,
    boot_sign_on_site,
    browse,
)
from tests.apps.site import ADDRESS, DOMAIN, NODE, Site

pytestmark = [pytest.mark.soak, pytest.mark.real]
KEPT_SITE = os.environ.get("GITMESH_APPS_SITE")
GITEA_CALLBACK = f"{OIDC_STARTS[1]}/callback"
GITEA_CLIENT = f"gitmesh-app-gitea_{NODE}"
ACCOUNTS = """
    SELECT id, name, email, is_admin FROM user ORDER BY id;
    SELECT lower_name, uid FROM team JOIN team_user ON team_id = team.id ORDER BY 1, 2;
    SELECT id, client_id, redirect_uris FROM oauth2_application ORDER BY id;
    SELECT id, user_id, application_id FROM oauth2_grant ORDER BY id
"""


@dataclass
class BeforeUpdate:
    """What the provider stored, and what its users and clients held, before the upgrade."""

    site: Site
    accounts: list[str]
    client_secret: str
    tokens: dict[str, str]
    visitor: Browser
    authenticator: TOTP


@pytest.fixture(scope="module")
def before() -> Iterator[BeforeUpdate | None]:
    """Boot the mesh, use it, and update it. A kept mesh has no earlier state."""
    if KEPT_SITE:
        yield None
        return
    with (
        TemporaryDirectory(prefix="gitmesh-sso-", dir="/var/tmp") as folder,
        boot_sign_on_site(Path(folder, "site"), previous_release=True) as site,
    ):
        provider, secret = App(site, "sso"), App(site, "gitea").secret("sso")
        create_user(provider, "frank", team="family")
        authenticator = enrol_second_factor(open_session(provider, "frank"))
        tokens, visitor = request_token(provider, MEMBER, secret), open_board(provider, MEMBER)
        used = BeforeUpdate(site, query(provider, ACCOUNTS), secret, tokens, visitor, authenticator)
        upgrade_site(site, SECOND_NODE)
        yield used


@pytest.fixture(scope="module")
def site(before: BeforeUpdate | None) -> Site:
    return before.site if before else Site(Path(KEPT_SITE))


@pytest.fixture(scope="module")
def provider(site: Site) -> App:
    return App(site, "sso")


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 400
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(5)


def read_causes(site: Site) -> dict[str, str]:
    status = json.loads(site.sh("gitmesh status --format json 2> /dev/null", check=False))
    return {each["subject"]: each["reason"] for each in status["causes"]}


def start_pull(site: Site) -> None:
    site.sh("systemctl start gitmesh.service", check=False)


def query(provider: App, sql: str) -> list[str]:
    return provider.exec("provider", "sqlite3", "-cmd", ".timeout 10000", "/data/sso.db", sql).split()


def edit_user(provider: App, name: str, **fields: str) -> None:
    (number,) = query(provider, f"SELECT id FROM user WHERE name = '{name}'")
    account = {"login_type": "0-0", "user_name": name, "email": f"{name}@example.org", "active": "on"}
    checked(post(open_session(provider), f"/-/admin/users/{number}/edit", **account | fields))


def open_board(provider: App, user: str) -> Browser:
    browser = provider.browser()
    assert authenticate(browser, browser.get(BOARD), user).text == BOARD_TEXT
    return browser


def is_admitted(browser: Browser) -> bool:
    return BOARD_TEXT in browser.get(BOARD, allow_redirects=False).text


def request_token(provider: App, user: str, secret: str) -> dict[str, str]:
    """Run the code flow as the mesh's Gitea would, and return the token response."""
    client = {"client_id": GITEA_CLIENT, "redirect_uri": GITEA_CALLBACK}
    request = client | {"response_type": "code", "scope": "openid"}
    granted = open_session(provider, user).get(
        "/login/oauth/authorize", params=request, allow_redirects=False
    )
    code = granted.headers["Location"].partition("code=")[2]
    request = client | {"grant_type": "authorization_code", "code": code, "client_secret": secret}
    return provider.browser().post("/login/oauth/access_token", data=request).json()


def call_as(provider: App, user: str, path: str):
    token = request_token(provider, user, App(provider.site, "gitea").secret("sso"))["access_token"]
    return provider.browser().get(path, headers={"Authorization": f"Bearer {token}"})


def restrict_gitea(site: Site, group: str) -> None:
    claim = ("--required-claim-name=groups", f"--required-claim-value={group}")
    App(site, "gitea").exec("gitea", "gitea", "admin", "auth", "update-oauth", "--id=1", *claim)


def check_one_sign_in(site: Site) -> None:
    board, miniflux, gitea = browse(site, MEMBER, f"{BOARD}?day=1&week=2", *OIDC_STARTS)
    assert (board["url"], board["text"]) == (f"{BOARD}?day=1&week=2", BOARD_TEXT)
    assert (miniflux["url"], miniflux["status"]) == (f"https://miniflux.{DOMAIN}/unread", 200)
    assert gitea["url"] == f"https://gitea.{DOMAIN}/" and MEMBER in gitea["text"]


@pytest.mark.skipif(bool(KEPT_SITE), reason="a kept mesh was not set up by the previous release")
def test_update_keeps_users_groups_and_clients(before: BeforeUpdate, provider: App) -> None:
    module = read_module("sso")
    _, tag = split_reference(module["containers"]["provider"]["image"])
    assert f"/gitea/gitea:{tag}@" in before.site.sh("git show origin/main:modules/sso/module.yaml")
    scopes = query(provider, "SELECT DISTINCT scope FROM oauth2_grant")
    assert scopes == module["provides"]["oidc"]["serves"]["scopes"].split()
    assert query(provider, ACCOUNTS) == before.accounts

    client = {"client_id": GITEA_CLIENT, "client_secret": before.client_secret}
    request = client | {"grant_type": "refresh_token", "refresh_token": before.tokens["refresh_token"]}
    renewed = checked(provider.browser().post("/login/oauth/access_token", data=request)).json()
    for tokens in (renewed, request_token(provider, MEMBER, before.client_secret)):
        claims = read_claims(tokens)
        assert claims["sub"] == read_claims(before.tokens)["sub"]
        assert claims["groups"] == ["group", "group:family"]
    assert is_admitted(before.visitor)

    browser = provider.browser()
    page = authenticate(browser, browser.get(BOARD), "frank")
    passcode = before.authenticator.generate(time.time() + 30).decode()  # never the code of the enrolment
    assert browser.submit(page, passcode=passcode).text == BOARD_TEXT


def test_one_sign_in_reaches_three_applications(site: Site) -> None:
    """The second node has no DNS server, so Miniflux depends on the mesh to find the issuer."""
    check_one_sign_in(site)
    assert f"{ADDRESS} sso.{DOMAIN}" in App(site, "gitea").exec("gitea", "cat", "/etc/hosts")


def test_user_outside_the_group_is_denied(site: Site) -> None:
    (page,) = browse(site, OUTSIDER, BOARD)
    assert page["status"] == 403 and BOARD_TEXT not in page["text"]


def test_user_cannot_choose_groups_name_or_address(provider: App) -> None:
    browser = open_session(provider, OUTSIDER)
    post(browser, "/org/create", org_name="family", visibility="0")
    post(browser, "/org/group/teams/family/action/join")
    post(browser, "/org/group/teams/guests/edit", team_name="staff", permission="read", unit_1="1")
    post(browser, "/user/settings", name="root")
    post(browser, "/user/settings/account/email", email="root@example.org")
    (address,) = query(provider, "SELECT id FROM email_address WHERE email = 'root@example.org'")
    post(browser, "/user/settings/account/email", _method="PRIMARY", id=address)
    post(browser, "/user/activate", change_email="admin@example.org")
    claims = call_as(provider, OUTSIDER, "/login/oauth/userinfo").json()
    assert (claims["preferred_username"], claims["email"]) == (OUTSIDER, f"{OUTSIDER}@example.org")
    assert claims["groups"] == ["group", "group:guests"]


def test_equal_name_and_address_do_not_open_a_local_account(provider: App) -> None:
    browser = open_session(provider)
    assert browser.get(OIDC_STARTS[1]).url.endswith("/user/link_account")
    # Miniflux names its users after their address or their name, depending on its version.
    browser.get(OIDC_STARTS[0])
    assert browser.get(f"https://miniflux.{DOMAIN}/users", allow_redirects=False).status_code in (302, 403)


def test_application_cannot_use_an_administrators_token(provider: App) -> None:
    assert call_as(provider, "admin", "/api/v1/admin/users").status_code == 403
    assert call_as(provider, "admin", "/api/v1/user").status_code == 403  # the token's scope allows this


def test_private_port_serves_only_the_allow_list(site: Site) -> None:
    address = site.sh("podman port hellas.sso.gateway 3000/tcp").split()[0]
    curl = f"curl -s -o /dev/null -w '%{{http_code}}' http://{address}"
    assert [site.sh(curl + path) for path in ("/user/login", "/api/swagger")] == ["200", "403"]


def test_administrator_recovers_with_the_documented_command(provider: App) -> None:
    password = provider.enter("gitmesh exec sso --container provider -- recover-admin < /dev/null").split()[
        -1
    ]
    browser = provider.browser()
    page = authenticate(browser, browser.get("/user/login"), "admin", password)
    checked(browser.submit(page, password=provider.password, retype=provider.password))
    open_session(provider)


def test_second_factor_is_needed_until_an_administrator_resets_it(provider: App) -> None:
    create_user(provider, "carol", team="family")
    enrol_second_factor(open_session(provider, "carol"))
    browser = provider.browser()
    assert authenticate(browser, browser.get(BOARD), "carol").url == f"{provider.url}/user/two_factor"
    assert BOARD_TEXT not in browser.get(BOARD).text
    edit_user(provider, "carol", reset_2fa="on")
    open_board(provider, "carol")


@pytest.mark.skipif(not UPSTREAM, reason="the Gitea from conda-forge predates this limit")
def test_five_wrong_codes_lock_the_second_factor(provider: App) -> None:
    create_user(provider, "grace", team="family")
    authenticator = enrol_second_factor(open_session(provider, "grace"))
    wrong, right = (authenticator.generate(time.time() + each).decode() for each in (-3600, 30))
    for passcode in (*[wrong] * 5, right):
        browser = provider.browser()
        page = authenticate(browser, browser.get(BOARD), "grace")
        assert BOARD_TEXT not in browser.submit(page, passcode=passcode).text


def test_sessions_of_disabled_users_and_former_members_end(provider: App) -> None:
    for name in ("dave", "erin"):
        create_user(provider, name, team="family")
    member, disabled, removed = (open_board(provider, name) for name in (MEMBER, "dave", "erin"))
    edit_user(provider, "dave", prohibit_login="on")
    (number,) = query(provider, "SELECT id FROM user WHERE name = 'erin'")
    checked(post(open_session(provider), "/org/group/teams/family/action/remove", uid=number))
    wait_until(lambda: not is_admitted(disabled) and not is_admitted(removed))
    assert is_admitted(member)


def test_new_user_does_not_inherit_the_ids_of_a_user_lost_in_a_restore(site: Site, provider: App) -> None:
    def create_and_read_ids(name: str) -> set[str]:
        create_user(provider, name)
        (user,) = query(provider, f"SELECT id FROM user WHERE name = '{name}'")
        return {user, *query(provider, f"SELECT 'grant' || id FROM oauth2_grant WHERE user_id = {user}")}

    site.sh("gitmesh backup run sso")
    lost = create_and_read_ids("lost")
    site.sh("gitmesh restore sso --at latest --yes")
    assert lost.isdisjoint(create_and_read_ids("newcomer"))


def test_sign_in_works_after_client_secrets_rotate(site: Site, provider: App) -> None:
    gitea = App(site, "gitea")
    restrict_gitea(site, "group:family")
    old = gitea.secret("sso")
    site.sh(f"gitmesh rotate gitea@{NODE}.sso && gitmesh rotate miniflux@{SECOND_NODE}.sso")
    site.deploy("Rotate the client secrets")
    assert request_token(provider, MEMBER, old)["error"] == "unauthorized_client"
    check_one_sign_in(site)
    assert 'value="group:family"' in open_session(gitea).get("/-/admin/auths/1").text


@pytest.mark.parametrize("container", ["forward-auth", "provider"])
def test_outage_denies_access_and_status_names_it(site: Site, provider: App, container: str) -> None:
    browser = open_board(provider, MEMBER)
    site.sh(f"systemctl stop hellas.sso.{container}")
    try:
        assert not is_admitted(provider.browser())
        wait_until(lambda: not is_admitted(browser))
        start_pull(site)
        wait_until(lambda: list(read_causes(site)) == [f"sso@{NODE}"])
        print(site.sh("gitmesh status", check=False))
    finally:
        site.sh(f"systemctl start hellas.sso.{container}")
    start_pull(site)
    wait_until(lambda: not read_causes(site))
    assert browser.get(BOARD).text == BOARD_TEXT


def test_client_is_removed_with_its_requirement(site: Site, provider: App) -> None:
    site.sh(f"gitmesh assign gitea {NODE} --without sso")
    site.deploy("Disconnect Gitea")
    clients = query(provider, "SELECT client_id FROM oauth2_application ORDER BY client_id")
    assert clients == [f"gitmesh-app-miniflux_{SECOND_NODE}", "gitmesh-routes"]
    browser = App(site, "gitea").browser()
    for source in ("sso", "sso-disconnected"):
        assert not browser.get(f"/user/oauth2/{source}", allow_redirects=False).ok
    _, login = browse(site, MEMBER, BOARD, f"https://gitea.{DOMAIN}/user/login")
    assert "Password" in login["visible"] and "sso" not in login["visible"]


def test_external_provider_serves_applications_and_routes(site: Site) -> None:
    """Miniflux has its own client, and Gitea shares the client of the routes."""
    site.add("sso-external")
    site.sh(f"""
        ssh {SECOND_NODE} 'cat > /etc/resolv.conf' < /etc/resolv.conf
        gitmesh pin board@{NODE} web-sign-in sso-external@{NODE}
        gitmesh pin miniflux@{SECOND_NODE} sso sso-external@{NODE}
        rm -rf rotations.d  # a shared client has no secrets of its own to rotate
        gitmesh remove sso@{NODE} --yes
        gitmesh assign gitea {NODE} --use sso
        gitmesh set board@{NODE} web.groups '[timelords]'
        gitmesh set miniflux sso.client-id={sso_external.MINIFLUX_CLIENT}
        printf %s {sso_external.MINIFLUX_SECRET} | gitmesh set miniflux sso.client-secret --secret
    """)
    site.deploy("Switch to the external provider")
    assert 'value="group:family"' in open_session(App(site, "gitea")).get("/-/admin/auths/1").text
    restrict_gitea(site, "timelords")
    member, outsider = Browser(site, BOARD), Browser(site, BOARD)
    assert outsider.submit(outsider.get("/"), user="rtyler", password="rtyler").status_code == 403
    assert member.submit(member.get("/"), user="dwho", password="dwho").text == BOARD_TEXT
    miniflux, gitea = (checked(member.get(each)) for each in OIDC_STARTS)
    assert miniflux.url == f"https://miniflux.{DOMAIN}/unread"
    assert gitea.url == f"https://gitea.{DOMAIN}/" and "dwho" in gitea.text


def test_status_names_an_external_outage(site: Site) -> None:
    site.sh(f"systemctl stop {sso_external.UNIT}")
    assert Browser(site, BOARD).get("/").status_code == 502
    wait_until(lambda: read_causes(site) == {f"sso-external@{NODE}": "job-failed"})
