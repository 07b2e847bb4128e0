"""Postfix signs in to a Mailpit that runs beside the registry."""

from tests.apps.app import App
from tests.apps.mailpit import PASSWORD, USER, Mailpit
from tests.apps.site import DOMAIN, NODE, Site
from tests.lab.network import MESH

SERVER, ADDRESS = "smtp.example.net", f"{MESH}.1"
_VALUES = (f"server={SERVER}", f"user={USER}", "sender=mesh", f"domain={DOMAIN}")
ARGUMENTS = ("--use=authority", *(f"--set={each}" for each in _VALUES))


def mail_account(site: Site) -> Mailpit:
    return Mailpit(site.enclosure, site.folder / "mail", ADDRESS)


def supply_secret(site: Site, name: str, value: str) -> None:
    site.sh(f"gitmesh hand postfix@{NODE}.{name} --new --stdin", given=value)


def prepare(site: Site) -> None:
    account = mail_account(site)
    if not account.certificate.exists():
        account.start(SERVER, 587)
    supply_secret(site, "password", PASSWORD)
    supply_secret(site, "authority", account.certificate.read_text())


def check_first_visit(app: App) -> None:
    app.exec("postfix", "/opt/mesh/check-account")
