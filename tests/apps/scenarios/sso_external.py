"""The external provider is Debian's LemonLDAP::NG, with its demonstration users.

Each password equals the user's name. dwho is in the group timelords, and rtyler is not.
"""

import json
import shlex
from pathlib import Path

from tests.apps.site import ADDRESS, DOMAIN, NODE, Site
from tests.real import require

ISSUER, UNIT = f"https://external.{DOMAIN}", "external-provider"
_VALUES = {
    "issuer": ISSUER,
    "discovery-url": f"{ISSUER}/.well-known/openid-configuration",
    "authorization-url": f"{ISSUER}/oauth2/authorize",
    "token-url": f"{ISSUER}/oauth2/token",
    "userinfo-url": f"{ISSUER}/oauth2/userinfo",
    "jwks-url": f"{ISSUER}/oauth2/jwks",
    "client-id": "mesh",
}
ARGUMENTS = tuple(f"--set={key}={value}" for key, value in _VALUES.items())

_SECRET = "0123456789abcdef" * 8  # longer than bcrypt allows, like the secrets of some providers
MINIFLUX_CLIENT, MINIFLUX_SECRET = "news", "fedcba9876543210"
_CALLBACKS = {
    "gitea": "/user/oauth2/sso/callback",
    "board": "/.gitmesh/sign-in/callback",
}
_CONFIG = Path("/var/lib/lemonldap-ng/conf/lmConf-1.json")
_PORTAL = "Lemonldap::NG::Portal::Main"


def prepare(site: Site) -> None:
    """Start the provider on the machine, as a site of the operator's own in Caddy."""
    require(_CONFIG.exists(), "LemonLDAP::NG is not installed")
    client = {
        "ClientID": "mesh",
        "ClientSecret": _SECRET,
        "IDTokenSignAlg": "RS256",
        "BypassConsent": 1,
        "RedirectUris": " ".join(f"https://{name}.{DOMAIN}{path}" for name, path in _CALLBACKS.items()),
    }
    own_client = client | {
        "ClientID": MINIFLUX_CLIENT,
        "ClientSecret": MINIFLUX_SECRET,
        "RedirectUris": f"https://miniflux.{DOMAIN}/oauth2/oidc/callback",
    }
    options = {
        each["ClientID"]: {f"oidcRPMetaDataOptions{key}": each[key] for key in each}
        for each in (client, own_client)
    }
    claims = {"email": "mail", "preferred_username": "uid", "groups": "groups;string;always"}
    config = json.loads(_CONFIG.read_text()) | {
        "portal": f"{ISSUER}/",
        "domain": f"external.{DOMAIN}",
        "https": 1,
        "issuerDBOpenIDConnectActivation": 1,
        "oidcServiceMetaDataIssuer": ISSUER,
        "oidcServicePrivateKeySig": site.sh("openssl genrsa -traditional | tee ~/external.key"),
        "oidcServicePublicKeySig": site.sh("openssl pkey -in ~/external.key -pubout"),
        "oidcRPMetaDataOptions": options,
        "oidcRPMetaDataExportedVars": dict.fromkeys(options, claims),
    }
    site.sh(f"""
        printf %s {shlex.quote(json.dumps(config))} > {_CONFIG}
        rm -rf /var/lib/lemonldap-ng/cache/*
        systemd-run --collect --unit {UNIT} plackup --port 5001 -M{_PORTAL} -e '{_PORTAL}->run({{}})'
        printf %s {_SECRET} | gitmesh hand --new sso-external@{NODE}.client-secret --stdin
    """)
    caddy = site.home / "hellas/modules/caddy/module.yaml"
    own_site = f"{ISSUER} {{\n          reverse_proxy {ADDRESS}:5001\n        }}\n        "
    caddy.write_text(caddy.read_text().replace(own_site, "").replace(":2020 {", own_site + ":2020 {"))
    site.sh(f"gitmesh set caddy connects+=node:{NODE}:5001")
    site.deploy("Publish the external provider")
