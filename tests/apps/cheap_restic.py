"""A wrapper for a machine's restic that gives each new repository on a REST server a cheap key."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

from tests.host.backup.cheap_keys import _replace_key
from tests.real import PROJECT

WRAPPER = f"""\
#!/bin/sh
for last; do :; done
test "$last" = init || exec /usr/bin/restic "$@"
/usr/bin/restic "$@" && PYTHONPATH={PROJECT} exec {sys.executable} -m tests.apps.cheap_restic "$@"
"""


def main(*arguments: str) -> None:
    """Replace the key of the repository that restic has just created with these arguments."""
    options = dict(each.partition("=")[::2] for each in arguments)
    password = Path(options["--password-file"]).read_bytes().strip()
    url = urlsplit(Path(options["--repository-file"]).read_text().strip().removeprefix("rest:"))

    def call(method: str, name: str = "", data: bytes | None = None) -> bytes:
        address = f"http://{url.hostname}:{url.port}{url.path}keys/{name}"
        headers = {"Accept": "application/vnd.x.restic.rest.v2"}
        with urlopen(Request(address, data, headers, method=method)) as response:
            return response.read()

    (name,) = (each["name"] for each in json.loads(call("GET")))
    with TemporaryDirectory(dir="/dev/shm") as folder:
        Path(folder, name).write_bytes(call("GET", name))
        _replace_key(Path(folder, name), password)
        (cheap,) = Path(folder).iterdir()
        call("POST", cheap.name, cheap.read_bytes())
    call("DELETE", name)


if __name__ == "__main__":
    main(*sys.argv[1:])
