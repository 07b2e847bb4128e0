#!/app/bin/python
"""Add a Radicale user or change a password. The image has no htpasswd program."""

import os
import re
import sys
from getpass import getpass
from pathlib import Path

import bcrypt

USERS = Path("/var/lib/radicale/users")

if len(sys.argv) != 2 or not re.fullmatch(r"\w[\w.@-]*", sys.argv[1]):
    sys.exit("Usage: set-password NAME\nNAME may contain letters, digits and the characters _ . @ -")
name = sys.argv[1]
password = (getpass() if sys.stdin.isatty() else sys.stdin.readline().rstrip("\r\n")).encode()
if not 0 < len(password) <= 72:
    sys.exit("The password must be 1 to 72 bytes long.")

entry = f"{name}:{bcrypt.hashpw(password, bcrypt.gensalt()).decode()}"
USERS.touch()
others = [line for line in USERS.read_text().splitlines() if not line.startswith(f"{name}:")]
with USERS.with_suffix(".new").open("w") as draft:
    print(*others, entry, sep="\n", file=draft, flush=True)
    os.fsync(draft)
Path(draft.name).replace(USERS)
