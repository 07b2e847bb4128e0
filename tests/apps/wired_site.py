"""Two booted machines: the providers of mail, buckets and metrics on one, and Gitea on the other.

`python -m tests.apps.wired_site FOLDER` keeps the machines running, like `tests.apps.site`. With `--empty`,
it adds neither Gitea nor the providers. Mailpit's API is on port 8025 of the registry's address.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.apps.site import Site, boot_site
from tests.lab.network import MESH

SECOND = "athens"


@contextmanager
def boot_two_nodes(folder: Path) -> Iterator[Site]:
    with boot_site(folder, **{SECOND: 11}) as site:
        site.sh(
            f"gitmesh node add {SECOND} --address {MESH}.11 --public {SECOND}.example.org --on root@{MESH}.11"
        )
        site.deploy("Add a second node")
        yield site


def add_services(site: Site) -> None:
    """Add what is missing. Mail and metrics come last, so they must connect to a running Gitea."""
    site.add("seaweedfs", wait=False)
    site.add("gitea", "--node", SECOND)
    site.add("postfix", wait=False)
    site.add("prometheus")
    site.sh("gitmesh sync")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--empty"]) or Path(sys.argv[1]).exists():
        sys.exit("pass a folder that does not exist yet; it is deleted on exit")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), boot_two_nodes(Path(sys.argv[1]).absolute()) as booted:
        if "--empty" not in sys.argv:
            add_services(booted)
        print("ready", flush=True)
        signal.pause()
