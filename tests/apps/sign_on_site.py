"""A mesh with single sign-on, two OIDC applications and a page behind forward authentication.

`python -m tests.apps.sign_on_site FOLDER` keeps its two machines running, like `tests.apps.site`.
Both users have `sign_on.PASSWORD`.
"""

from __future__ import annotations

import json
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from tests.apps.app import App
from tests.apps.released_site import use_previous_release
from tests.apps.sign_on import PASSWORD, create_user
from tests.apps.site import DOMAIN, NODE, Site, boot_site
from tests.lab.image import Image
from tests.lab.network import MESH
from tests.lab.registry import push_image
from tests.real import PROJECT, require

SECOND_NODE, _HOST_NUMBER = "athens", 14
MEMBER, OUTSIDER = "alice", "bob"
BOARD, BOARD_TEXT = f"https://board.{DOMAIN}/", "Dinner is at seven."
OIDC_STARTS = (f"https://miniflux.{DOMAIN}/oauth2/oidc/redirect", f"https://gitea.{DOMAIN}/user/oauth2/sso")

_MODULES = ("caddy", "postgres", "gitea", "sso", "miniflux")
_BOARD_MODULE = """\
module: board
containers:
  board:
    image: {image}
    command: [busybox, httpd, -f, -p, '8080', -h, /srv]
    files: {{/srv/index.html: {text}}}
    http: 8080
"""


@contextmanager
def boot_sign_on_site(folder: Path, *, previous_release: bool = False) -> Iterator[Site]:
    """Boot the machines in `folder`, which is deleted on exit, and install everything.

    With `previous_release`, that gitmesh sets up the mesh, and runs it until `upgrade_site` is called.
    """
    require(shutil.which("chromedriver") and shutil.which("certutil"), "Chromium is not installed")
    prepare = partial(use_previous_release, _MODULES) if previous_release else None
    with boot_site(folder, prepare, **{SECOND_NODE: _HOST_NUMBER}) as site:
        _join_second_node(site)
        _install(site)
        yield site


def _join_second_node(site: Site) -> None:
    """Add a node that trusts the site's authority but has no DNS server."""
    site.sh(f"""
        tar -cC /etc containers/containers.conf.d ssl/certs/ca-certificates.crt |
            ssh {SECOND_NODE} 'tar -xC /etc && echo nameserver 127.0.0.1 > /etc/resolv.conf'
        gitmesh node add {SECOND_NODE} --address {MESH}.{_HOST_NUMBER} --on root@{SECOND_NODE}
    """)
    site.deploy(f"Add {SECOND_NODE}")


def _install(site: Site) -> None:
    """Add the services and users. Gitea precedes the provider, and runs on the edge's node."""
    site.add("gitea")
    site.add("sso")
    site.add("miniflux", f"--node={SECOND_NODE}")
    image = push_image(site.enclosure, site.folder, "example/board:1", Image(changes=("ENV PATH=/usr/bin",)))
    module = _BOARD_MODULE.format(image=image, text=BOARD_TEXT)
    site.sh(f"""
        mkdir -p modules/board ~/.pki/nssdb
        printf %s {shlex.quote(module)} > modules/board/module.yaml
        gitmesh add board --yes --node {NODE} --set web.sign-in=true --set web.groups=family
        gitmesh sync
        certutil -d sql:$HOME/.pki/nssdb -A -t C,, -n caddy -i ~/authority.crt
    """)
    provider = App(site, "sso")
    create_user(provider, MEMBER, team="family")
    create_user(provider, OUTSIDER, team="guests")


def browse(site: Site, user: str, *urls: str) -> list[dict[str, Any]]:
    """Visit the URLs in a new Chromium that signs in once. Return each page's `url`, `status` and `text`."""
    command = ["/usr/bin/python3", str(PROJECT / "tests/lab/programs/single_sign_on.py"), user, *urls]
    return json.loads(site.sh(f"printf %s {PASSWORD} | {shlex.join(command)}"))


if __name__ == "__main__":
    if len(sys.argv) != 2 or Path(sys.argv[1]).exists():
        sys.exit("pass a folder that does not exist yet; it is deleted on exit")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), boot_sign_on_site(Path(sys.argv[1]).absolute()):
        print("ready", flush=True)
        signal.pause()
