"""Caddy issues certificates from its own authority, because the machine reaches no public one."""

from tests.apps.site import DOMAIN, Site

ARGUMENTS = ("--hold", "mesh-edge", "--set", f"acme=hostmaster@{DOMAIN}")


def prepare(site: Site) -> None:
    file = site.home / "modules/caddy/module.yaml"
    file.write_text(file.read_text().replace("admin unix/", "local_certs\n          admin unix/"))
