"""Check that the keys that secrets are encrypted to belong to the trust root (F3)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.load.roots import newest_root_blob
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.cache import Cache

_FILE = ".sops.yaml"
_KIND, _REVEALS = "sops-rules", "reveal-keys"


def check_sops_rules(files: Mapping[str, bytes], cache: Cache) -> list[Refusal]:
    """Refuse a `.sops.yaml` that does not match the already verified trust root.

    Otherwise an operator who runs sops directly could encrypt a secret to someone else's key.
    """
    if _FILE not in files:
        return []
    root = newest_root_blob(files)
    if root is None:
        return [_sops_rules_refusal("this file is generated from the trust root, which does not exist yet")]
    key = b"\n".join([files[_FILE], root])
    if cache.find(_KIND, key)[0]:
        return []
    # Imported lazily: these libraries take longer to load than most checks take to run.
    from gitmesh.trust.errors import VerificationError
    from gitmesh.trust.root import open_root
    from gitmesh.trust.sops_rules import sops_rules

    try:
        expected = document.read(_FILE, sops_rules(open_root(root).root))[0]
    except VerificationError:
        return []  # the root itself is refused
    value, refused = document.read(_FILE, files[_FILE])
    if refused or value != expected:
        return [_sops_rules_refusal("the keys or rules in this file do not match the latest trust root")]
    cache.add(_KIND, key, None)
    return []


def check_reveal_keys(
    reveals: Mapping[str, Json], files: Mapping[str, bytes], cache: Cache
) -> Iterator[Refusal]:
    """Yield refusals for reveals to keys outside the newest trust root, which the vault would reject."""
    root = newest_root_blob(files) if reveals else None
    if root is None:
        return
    key = b"\n".join([repr(sorted(reveals.items())).encode(), root])
    if cache.find(_REVEALS, key)[0]:
        return
    from gitmesh.trust.errors import VerificationError
    from gitmesh.trust.reveals import reveal_recipients
    from gitmesh.trust.root import open_root

    try:
        reader_keys = reveal_recipients(open_root(root).root)
    except VerificationError:
        return  # the root itself is refused
    unauthorised = [
        secret for secret, text in reveals.items() if " ".join(str(text).split()[:2]) not in reader_keys
    ]
    for secret in unauthorised:
        text = (
            "this key is neither a recovery key in the trust root nor an approver's key that "
            "supports encryption"
        )
        answers = (
            *(
                Fix("use a key from the trust root", f"gitmesh reveal {secret} --to '{each}'")
                for each in reader_keys
            ),
            Fix("cancel the reveal request", f"gitmesh reveal {secret} --done"),
        )
        yield Refusal(
            Code.KEY_UNKNOWN, secret, text, At("reveals.yaml", (secret,), value=True), answers=answers
        )
    if not unauthorised:
        cache.add(_REVEALS, key, None)


def _sops_rules_refusal(message: str) -> Refusal:
    answer = Fix("remove the file; `gitmesh hand` recreates it from the trust root", f"rm {_FILE}")
    return Refusal(Code.SOPS_RULES, _FILE, message, At(_FILE), answers=(answer,))
