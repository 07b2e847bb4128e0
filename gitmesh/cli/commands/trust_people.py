"""`gitmesh trust join` and `leave`: all that a person may sign and read, given and taken in one change."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

import click
from msgspec.structs import replace

from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.app.keys.forced_rotations import (
    manual_steps,
    received_by_person,
    request_rotations,
    stolen_key_advice,
)
from gitmesh.app.keys.key_file import check_public, read_public_key
from gitmesh.app.keys.next_root import (
    change_root_in,
    load_root_chain,
    signing_options,
)
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.request_edits import with_entries
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.deploy.secret_history import keys_of
from gitmesh.repo.git.transport import without_credentials
from gitmesh.trust.documents import Recovery, Role, Root
from gitmesh.trust.keys import InvalidKeyError, is_age_recipient
from gitmesh.trust.people import People, canonical_key, display_key, people_file
from gitmesh.trust.sshsig import SshKey

_AGE = "age1"


@click.command(epilog="Example: gitmesh trust join carol carol.pub --key ~/.ssh/id_ed25519")
@click.argument("name")
@click.argument("given", metavar="KEY...", nargs=-1, required=True)
@signing_options
def join(
    name: str, given: tuple[str, ...], keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str
) -> None:
    """Add an operator or replace an operator's keys.

    An SSH public KEY, given as a file or as text, lets NAME sign trust roots, and also approvals if the mesh
    requires operator approval. An age recipient (age1…) lets NAME decrypt the vault's store for recovery.

    New keys replace NAME's previous keys of the same kind. Ownership is recorded in trust/NAME.pub.

    If KEY is already in the trust root without an owner, records NAME as its owner and replaces no key. In
    that case, KEY can be a fingerprint.
    """
    with report_errors_as(form):
        path = people_file(name)
        if not path:
            raise UsageError(f"{name}: a name may contain only a-z, 0-9 and `-`")
        checkout = open_mesh(repo)
        people = People.read(checkout.files)
        root = _root(checkout)
        nameless = people.nameless(root) if root else ()
        new = [_key(each, nameless) for each in given]
        for key in new:
            if people.named(key) not in ("", name):
                raise UsageError(
                    f"{display_key(key)} already belongs to {people.named(key)}", "gitmesh trust show"
                )
        known = people.keys.get(name, ())
        lines = "".join(f"{key} {name}\n" for key in dict.fromkeys(new) if key not in known)
        before = checkout.files.get(path, b"").decode("utf-8", "replace")
        gap = "\n" if before and not before.endswith("\n") else ""
        signs = any(not key.startswith(_AGE) for key in new)
        if set(new) <= set(nameless):
            known = ()  # whose they are is said, and nothing is replaced
        elif signs:
            _all_named(name, [key for key in nameless if key not in new])
            if not known and people.keys and form == "text":
                # A misspelt name would leave a stolen key in.
                others = ", ".join(sorted(people.keys))
                click.echo(
                    f"{name} is a new operator. To replace an existing operator's key, "
                    f"use their name: {others}"
                )
        old = _replaced(known, new)
        if root and form == "text" and (going := [key for key in old if key in keys_of(root)]):
            click.echo(f"this replaces {name}'s key {', '.join(map(display_key, going))}")
        left = _in_git(checkout, name, [key for key in new if key not in known], old) if signs else []
        left += stolen_key_advice(checkout, old) if old else []
        beside = {path: f"{before}{gap}{lines}".encode(), **(_not_revealed(checkout, old) if old else {})}
        change_root_in(
            checkout, keys, yes, form, lambda root: _joined(root, known, new), beside=beside, left=left
        )


@click.command(epilog="Example: gitmesh trust leave carol --key ~/.ssh/id_ed25519")
@click.argument("name")
@click.option(
    "--threshold",
    type=click.IntRange(1),
    help="The number of signatures required from the remaining operators.",
)
@signing_options
def leave(
    name: str, threshold: int | None, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str
) -> None:
    """Remove an operator's keys from the trust root.

    NAME can no longer approve deployments, sign trust roots or decrypt the vault's store. Approvals that fall
    below the threshold without NAME must be signed again.

    Requests new values in rotations.d/ for every secret ever revealed to NAME, and lists anything that you
    must change yourself.
    """
    with report_errors_as(form):
        checkout = open_mesh(repo)
        people = People.read(checkout.files)
        root = _root(checkout)
        _all_named(name, people.nameless(root) if root else ())
        if name not in people.keys:
            raise UsageError(
                f"no operator is named `{name}`{did_you_mean(name, list(people.keys))}", "gitmesh trust show"
            )
        gone = people.keys[name]
        exposure = received_by_person(checkout, gone)
        exposure.at_once.clear()  # who leaves is no thief, whose sessions would have to end
        keys_gone = _signing(gone)
        left = [
            f"{_where(checkout)}: remove {name}'s account and keys{keys_gone}",
            *manual_steps(exposure),
        ]
        left += _shared(root, people, name) if root else []
        beside = {**request_rotations(checkout, exposure), **_not_revealed(checkout, gone)}

        def edit(root: Root) -> Root:
            return _left(root, name, gone, threshold)

        change_root_in(checkout, keys, yes, form, edit, beside=beside, left=left)


def _root(checkout: Checkout) -> Root | None:
    """The root that is to be changed: the one that waits to be signed, or else the newest."""
    chain = load_root_chain(checkout)
    found = chain.waits or chain.newest
    return None if found is None else found.root


def _all_named(name: str, nameless: Sequence[str]) -> None:
    """Raise UsageError where one of the root's keys may be `name`'s, and would stay in it unseen."""
    if nameless:
        names = ", ".join(map(display_key, nameless))
        raise UsageError(
            f"these keys have no recorded owner and would stay trusted even if they belong to {name}: "
            f"{names}\n  record the owner of each key first",
            f"gitmesh trust join NAME {display_key(nameless[0])}",
        )


def _shared(root: Root, people: People, name: str) -> list[str]:
    """What there is to do about keys that are nobody's own, as those of genesis: anybody may have a copy."""
    return [
        f"if {name} has a copy of this unowned {kind} key, run: gitmesh trust {command} --remove {key}"
        for kind, command, keys in (
            ("root", "roots", root.roles.root.keys),
            ("recovery", "recovery --add age1…", root.recovery.age),
        )
        for key in keys
        if not people.named(key)
    ]


def _replaced(known: Sequence[str], new: Sequence[str]) -> list[str]:
    """The keys that `new` ones take the place of."""
    kinds = {key.startswith(_AGE) for key in new}
    return [key for key in known if key not in new and key.startswith(_AGE) in kinds]


def _in_git(checkout: Checkout, name: str, new: Sequence[str], old: Sequence[str]) -> list[str]:
    """What there is to do where people sign in to git, which no root says."""
    where = _where(checkout)
    left = [f"{where}: allow {name} to read the repository and merge into main{_signing(new)}"] if new else []
    if _signing(old):
        left.append(f"{where}: remove the old key, which still has git access{_signing(old)}")
    return left


def _signing(keys: Sequence[str]) -> str:
    """Those of `keys` that sign, as git's hosts show them, after what is said of them."""
    found = ", ".join(display_key(key) for key in keys if not key.startswith(_AGE))
    return f": {found}" if found else ""


def _not_revealed(checkout: Checkout, gone: Sequence[str]) -> dict[str, bytes | None]:
    """The files without what they would reveal to one of the keys `gone`."""
    lines = [id_ for id_, key in checkout.mesh.reveals.items() if canonical_key(key) in gone]
    return with_entries(checkout, "reveals", {(each,): None for each in lines}) if lines else {}


def _joined(root: Root, known: Sequence[str], new: Sequence[str]) -> Root:
    """`root` with these keys of a person in the place of those `known` of the same kind."""
    roles = root.roles
    sign = [key for key in new if not key.startswith(_AGE)]
    read = [key for key in new if key.startswith(_AGE)]
    if sign and not roles.merges:
        roles = replace(roles, approver=_with(roles.approver, known, sign))
    had_one = not set(known).isdisjoint(roles.root.keys)
    if sign and (had_one or roles.merges or roles.root.threshold >= roles.approver.threshold):
        # Else somebody would decide alone who is one of several that approve.
        roles = replace(roles, root=_with(roles.root, known, sign))
    age = _instead(root.recovery.age, known, read) if read else root.recovery.age
    return replace(root, roles=roles, recovery=Recovery(age))


def _with(role: Role, known: Sequence[str], new: Sequence[str]) -> Role:
    return replace(role, keys=_instead(role.keys, known, new))


def _instead(there: Sequence[str], known: Sequence[str], new: Sequence[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys([*(key for key in there if key not in known), *new]))


def _left(root: Root, name: str, gone: Sequence[str], threshold: int | None) -> Root:
    """`root` without the keys `gone`. Raises UsageError where too few would be left."""
    roles = root.roles
    age = tuple(key for key in root.recovery.age if key not in gone)
    if not age and root.recovery.age:
        raise UsageError(
            f"only {name} has a recovery key, and without one a lost vault could never be recovered",
            "gitmesh trust join OTHER age1…",
        )
    role, approver = (_without(each, name, gone, threshold) for each in (roles.root, roles.approver))
    return replace(root, roles=replace(roles, root=role, approver=approver), recovery=Recovery(age))


def _without(role: Role, name: str, gone: Sequence[str], threshold: int | None) -> Role:
    keys = tuple(key for key in role.keys if key not in gone)
    if keys == role.keys:
        return role
    if not keys:
        raise UsageError(f"{name} is the only operator who can sign", "gitmesh trust join OTHER FILE")
    needed = threshold or role.threshold
    if len(keys) < needed:
        others = f"{needed} signatures are required, but removing {name} leaves only {len(keys)} of the keys"
        raise UsageError(others, f"gitmesh trust leave {name} --threshold {len(keys)}")
    return Role(keys, needed)


def _key(text: str, nameless: Sequence[str]) -> str:
    """The key that a person named: by its file, as it is, or by its fingerprint one of the `nameless`. Raises
    UsageError."""
    check_public(text)
    text = text.strip("\u201c\u201d\u2018\u2019")  # the quotes of a chat or a mail are none to a shell
    if text in ("ssh-ed25519", "sk-ssh-ed25519@openssh.com"):
        raise UsageError(
            "a public key must be a single argument\n  put it in straight quotes, or pass its file name"
        )
    if text.startswith("SHA256:"):
        found = next((key for key in nameless if display_key(key) == text), None)
        if found is None:
            raise UsageError(
                f"{text}: the trust root has no unowned key with this fingerprint", "gitmesh trust show"
            )
        return found
    if text.startswith(_AGE):
        if is_age_recipient(text):
            return text
        raise UsageError(f"{text} is not a valid age recipient", "age-keygen -y FILE")
    if not text.startswith(("ssh-", "sk-")):
        found = read_public_key(Path(text), only=True)
        if found.startswith("ed25519:"):
            raise UsageError(
                f"{text} is a machine key, not an operator's SSH key", "gitmesh trust roots --add FILE"
            )
        return found
    try:
        return str(SshKey.parse(text))
    except InvalidKeyError as wrong:
        raise UsageError(wrong.message, wrong.fix) from None


def _where(checkout: Checkout) -> str:
    """Where people sign in to git."""
    return f"on {urlsplit(checkout.mesh.origin).hostname or without_credentials(checkout.mesh.origin)}"
