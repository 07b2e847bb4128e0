"""A sample provisioner for the exec adapter: `provisioner.py STATE VERB FOLDER`.

The directory STATE acts as the server, with one file per row and per password digest. The program reports
"not ready" while STATE/down exists and hangs while STATE/slow exists.
"""

import hashlib
import secrets
import shutil
import sys
import time
from pathlib import Path


def digest(value: str) -> str:
    return hashlib.sha256(value.encode()).hexdigest()


def main() -> None:
    state, verb, folder = Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])
    if (state / "down").exists():
        sys.exit(75)
    if (state / "slow").exists():
        time.sleep(60)
    given = {str(file.relative_to(folder)): file.read_text() for file in folder.rglob("*") if file.is_file()}
    admin, owner = state / "admin", given.get("as", "")
    logins, rows = state / "logins" / owner, state / "rows" / owner
    wanted, previous = digest(given["admin/value"]), digest(given["admin/previous"])
    if admin.read_text() != wanted and not (verb == "apply" and admin.read_text() == previous):
        sys.exit(f"{given['admin/login']} can't sign in")
    match verb:
        case "apply":
            admin.write_text(wanted)
        case "ensure":
            if given["begins"] == "no" and not rows.exists():
                sys.stderr.write(f"the rows of {owner}\n")
                sys.exit(66)
            rows.mkdir(parents=True, exist_ok=True)
            logins.mkdir(parents=True, exist_ok=True)
            secret = given["secret"]
            if given["login"] and not secret:  # the server issues the secret
                secret = "GM" + "CANARY" + secrets.token_hex(16)
                (folder / "answer" / "token").write_text(secret)
            (logins / given["login"]).write_text(digest(secret))
            (folder / "answer" / "page").write_text(f"/{owner}\n")
            (folder / "answer" / "rows.json").write_text(str(len(list(rows.iterdir()))))
        case "confirm":
            login = logins / given["login"]
            if not login.exists() or login.read_text() != digest(given["secret"]):
                sys.exit(f"{given['login']} can't sign in")
        case "retire":
            (logins / given["login"]).unlink(missing_ok=True)
        case "remove":
            shutil.rmtree(logins, ignore_errors=True)
        case "purge":
            shutil.rmtree(rows, ignore_errors=True)
        case _:
            sys.exit(f"no verb {verb}")


main()
