"""Text that is part of a stored or signed format, and its parsers. Pure.

Reports encode some facts as phrases, which `assess.reported_facts` turns into `ConditionFacts`. Changing a
string in either module is a format change. The words around an interpolated constant may change freely.
Give new facts a code or a field instead of adding a phrase here.
"""

from __future__ import annotations

import re

# --- signed declarations and confirms ------------------------------------------------------------------

NOT_DONE = "not done: the node does not wait for this now"
"""Printed by an expired guarded command. `audit` rebuilds the declarations that contain it byte for byte."""
VALUE_HELD = "it keeps the value that it has"
"""The `wrong` field of a confirm that tells a restored vault which value a node still uses."""

# --- conditions and failures in reports ----------------------------------------------------------------

RECOVER_VAULT = "gitmesh vault recover"
ADMIN_PASSWORD_REJECTED = "shows has to be its password"  # noqa: S105 - a phrase, not a password
RSYNC = "rsync -aHAX --numeric-ids"
"""Starts a command that copies a directory from another node. Source and target are its last arguments."""
CONFIRM_DATA_PATTERN = r"gitmesh assign \S+ \S+ --(?:moved|fresh) [\w-]+"
VAULT_ERROR_PREFIX = "has trouble with vault: "
PAUSE_PREFIX = "is "
NODE_LEFT = "gitmesh was uninstalled from the node"
"""The `stale` field of a node's final report."""


def needs_vault_recovery(message: str) -> bool:
    """Return whether recovering the vault's store fixes the reported problem."""
    return RECOVER_VAULT in message


def has_command_for_node(message: str, node: str) -> bool:
    """Return whether a message contains a gitmesh command with `node` in its arguments."""
    return re.search(rf"\bgitmesh (?!help )[a-z][^;:,`]*\b{re.escape(node)}\b", message) is not None


def has_verification_code(message: str, *codes: str) -> bool:
    """Return whether a report's `stale` field contains one of these `VerificationReason` codes."""
    return any(f"({code})" in message for code in codes)


def format_unreachable(target: str, detail: str) -> str:
    """Return the message of a `node-unreachable` or `port-unreachable` condition."""
    return f"can't reach {target}: {detail}"


def parse_pause(message: str) -> str:
    """Return the description of the pause in an `assignment-paused` condition."""
    return message.removeprefix(PAUSE_PREFIX)


def format_failed_job(job: str, detail: str) -> str:
    """Return the message of a `job-failed` condition, except for that of a release job."""
    return f"has a problem with job {job}: {detail}"


def parse_failed_job(message: str) -> str | None:
    """Return the `job` that was passed to `format_failed_job`, or None for any other message."""
    found = re.match(r"has a problem with job (\w[\w-]*): ", message)
    return found[1] if found else None


def format_provider_failure(provider: str, detail: str) -> str:
    """Return the message of a failure that a provider reports for one of its consumers."""
    return f"{provider} {detail}"


# --- remarks in reports --------------------------------------------------------------------------------

PURGED_IS_BACK = "was purged and is there again"
NOBODYS_LOGIN = "may sign in there, and no assignment has it"


def split_remark(remark: str) -> tuple[str, str]:
    """Split `TOPIC: TEXT`. The topic is an assignment or a category; the text is empty without a colon."""
    topic, _, text = remark.partition(": ")
    return topic, text


def purged_message(orphan: str) -> str:
    """Return the remark that makes the controller drop a purged orphan from the record."""
    return f"{orphan} is purged: take it out of purges.yaml"


def parse_purged(remark: str) -> str | None:
    """Return the orphan of a `purged_message`, or None for any other remark."""
    orphan = remark.partition(" ")[0]
    return orphan if remark == purged_message(orphan) else None


def is_unrecorded_resource(remark: str) -> bool:
    """Return whether a remark reports a database or login that exists on a server but not in the record."""
    return PURGED_IS_BACK in remark or NOBODYS_LOGIN in remark


# --- node state ----------------------------------------------------------------------------------------

SECRET_PART, LOGIN_PART, ANSWER_PART = "secret ", "login ", "answer "
FILE_PART, CONTENT_PART = "file ", "content "
"""Key prefixes in a stored container fingerprint. A different key recreates the container."""
EXPECT_AWAITED, EXPECT_MOUNTED = "awaited ", "mounted at "
"""Prefixes in a directory's `expected` file, which the boot guard also reads."""
GUARD_MISSING = "mount or restore it"
GUARD_EXPECTED = "is expected:"
GUARD_RESTORING = "being restored:"
GUARD_INTERRUPTED = "its restore seems to have broken"
"""Phrases that the boot guard writes to the journal, where they outlive the release that installed it."""


def parse_secret_part(part: str) -> str | None:
    """Return the secret that a fingerprint key refers to, if any."""
    return part.partition(" ")[2] if part.startswith((SECRET_PART, LOGIN_PART)) else None


def file_part_for(part: str) -> str | None:
    """Return the `file` key that belongs to a `content` key, or None for other fingerprint keys."""
    return FILE_PART + part.removeprefix(CONTENT_PART) if part.startswith(CONTENT_PART) else None


def is_guard_refusal(line: str) -> bool:
    """Return whether a journal line shows that the boot guard refused to start a service."""
    phrases = (f" {GUARD_EXPECTED} {GUARD_MISSING}", f": {GUARD_RESTORING} ", f": {GUARD_INTERRUPTED}")
    return any(each in line for each in phrases)


EXIT_PREFIX = "the container exited with status "
"""Starts the journal line in which a container's unit logs an exit status that systemd does not log."""


def parse_exit(line: str) -> int | None:
    """Return the exit status in such a journal line, or None for any other line."""
    found = re.match(rf"{EXIT_PREFIX}([0-9]+)", line)
    return int(found[1]) if found else None


# --- ownership marks in files and on servers -----------------------------------------------------------

UNIT_HEADER = re.compile(r"# gitmesh\.mesh=(?P<mesh>\S+) (?P<assignment>\S+): (?P<rest>.*)")
UNIT_NOTICE = "gitmesh writes and repairs this; see `man gitmesh`"
UNIT_NOTICE_0_1 = "gitmesh writes this file, and repairs it where it was edited"
"""Ends the header of units that 0.1.0 wrote to /etc. Any other unit there is an administrator's copy."""
UNIT_DESCRIPTION_PREFIX = "gitmesh: "
LEFT_UNIT_HEADER = "# Left by gitmesh, and yours now.\n"
"""The first line of a unit that `gitmesh leave` left running."""
WIREGUARD_HEADER = "# Written by gitmesh: each pull puts it back.\n"
ACCOUNTS_BEGIN = "# gitmesh: accounts of nodes, written by `gitmesh pull`; what stands between is not kept"
ACCOUNTS_END = "# gitmesh: end of the accounts of nodes"
"""Delimit the managed block in `authorized_keys`. Keys in an unrecognised block would never be revoked."""
ROLE_COMMENT_PREFIX = "gitmesh: "
VHOST_DESCRIPTION = "made by gitmesh"

# --- commit messages -----------------------------------------------------------------------------------

FIRST_DEPLOYED = "First deployed: "


def find_first_deployed(message: str) -> list[str]:
    """Return the commit ids that a commit message, possibly squashed, marks as the first deployment."""
    return re.findall(rf"^(?:\* )?{FIRST_DEPLOYED}([0-9a-f]{{7,}})", message, re.MULTILINE)
