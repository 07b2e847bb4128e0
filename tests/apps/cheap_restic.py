"""A wrapper for a machine's restic that creates repositories with cheap keys on the site's REST server."""

from __future__ import annotations

import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit
from urllib.request import urlopen

from tests.host.backup.cheap_keys import _create_repository
from tests.real import PROJECT

WRAPPER = f"""\
#!/bin/sh
for last; do :; done
test "$last" = init || exec /usr/bin/restic "$@"
PYTHONPATH={PROJECT} exec {sys.executable} -m tests.apps.cheap_restic "$@"
"""


def main(*arguments: str) -> None:
    """Create the repository that `restic init` would create with these arguments."""
    options = dict(each.partition("=")[::2] for each in arguments)
    password = Path(options["--password-file"]).read_bytes().strip()
    url = urlsplit(Path(options["--repository-file"]).read_text().strip().removeprefix("rest:"))
    address = f"http://{url.hostname}:{url.port}{url.path}"
    with TemporaryDirectory(dir="/dev/shm") as temporary:
        folder = Path(temporary)
        _create_repository(folder, password)
        urlopen(f"{address}?create=true", b"").close()
        for file in (*folder.glob("keys/*"), folder / "config"):
            urlopen(f"{address}{file.relative_to(folder)}", file.read_bytes()).close()


if __name__ == "__main__":
    main(*sys.argv[1:])
