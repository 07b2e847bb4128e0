"""A Gitea client. Each attachment is a database row and a file, whose content is the attachment's name.

`write SITE` uploads numbered attachments forever, and prints each acknowledged number. `read SITE` checks
every listed attachment's file and prints its number. The password of `admin` is in ~/password.
"""

import base64
import itertools
import json
import sys
import time
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen

API = f"https://{sys.argv[2]}/api/v1"
ISSUES = f"{API}/repos/admin/notes/issues"
TOKEN = Path.home() / "token"


def call(url: str, body: str | None = None, kind: str = "application/json") -> bytes:
    secret = TOKEN if TOKEN.exists() else Path.home() / "password"
    login = base64.b64encode(b"admin:" + secret.read_bytes().strip()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": kind}
    with urlopen(Request(url, body.encode() if body else None, headers), timeout=60) as response:
        return bytes(response.read())


def write() -> None:
    TOKEN.write_text(
        json.loads(call(f"{API}/users/admin/tokens", '{"name": "lab", "scopes": ["all"]}'))["sha1"]
    )
    call(f"{API}/user/repos", '{"name": "notes"}')
    call(ISSUES, '{"title": "Attachments"}')
    for number in itertools.count():
        part = f'Content-Disposition: form-data; name="attachment"; filename="{number}.txt"'
        with suppress(OSError, HTTPException):
            call(
                f"{ISSUES}/1/assets",
                f"--b\r\n{part}\r\n\r\n{number}.txt\r\n--b--\r\n",
                "multipart/form-data; boundary=b",
            )
            print(number, flush=True)
        time.sleep(1)


def read() -> None:
    for each in json.loads(call(f"{ISSUES}/1/assets")):
        assert call(each["browser_download_url"]).decode() == each["name"]
        print(each["name"].removesuffix(".txt"))


{"write": write, "read": read}[sys.argv[1]]()
