"""Signed documents of a two-node mesh, for the tests of `gitmesh.trust`.

`athens` runs the consumer app@athens; `sparta` runs the vault and the provider. By default one controller key
deploys and approves. Each builder accepts keyword overrides, so a test states only the fault.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AnswersSpec
from gitmesh.trust import canonical, seal
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import sign_document, unsigned_bytes
from gitmesh.trust.documents import (
    Answers,
    AnswersFrom,
    Approval,
    Confirm,
    Deploy,
    NodeState,
    Recipient,
    Report,
    Role,
    Root,
    SealedHeader,
    SecretKind,
    SecretRole,
    Slice,
    Slices,
    SliceSecret,
    SourceCommit,
    VaultRole,
    shard_of,
)
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SealingKey, Signer, SigningKey
from gitmesh.trust.root import TrustedRoot, genesis_root, open_root
from gitmesh.trust.secret import Secret
from gitmesh.trust.vault_index import IndexSecret, VaultIndex
from gitmesh.trust.verify import Bundle, OwnKeys, VerifiedBundle, verify
from tests.trust.confirms import seal_confirms
from tests.trust.roots import merge_roles, sign_root

DAY = 86400
NOW = 1_800_000_000
MESH = "7f" * 16
PASSWORD = "app@athens.database"
COOKIE = "app@athens.cookie"
VALUES = {PASSWORD: "GMCANARYpassword", COOKIE: "GMCANARYcookie"}
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"


def signing(name: str) -> SigningKey:
    """Return a deterministic signing key."""
    return SigningKey(hashlib.sha256(f"GMCANARY sign {name}".encode()).digest())


def sealing(name: str) -> SealingKey:
    """Return a deterministic sealing key."""
    return SealingKey(hashlib.sha256(f"GMCANARY seal {name}".encode()).digest())


CONTROLLER, VAULT = signing("controller"), signing("vault")
SIGN = {"athens": signing("athens"), "sparta": signing("sparta")}
SEAL = {"athens": sealing("athens"), "sparta": sealing("sparta")}
VAULT_SEAL = sealing("vault")
STRANGER = signing("stranger")


# --- the root ------------------------------------------------------------------------------------------


def root(
    root_keys: Sequence[Signer] = (CONTROLLER,),
    root_threshold: int = 1,
    approvers: Sequence[Signer] = (CONTROLLER,),
    threshold: int = 1,
    deployer: SigningKey = CONTROLLER,
    vault: SigningKey = VAULT,
    vault_epoch: int = 1,
    **changes: Any,
) -> Root:
    """Return a root with the given roles. `changes` overrides its other fields."""
    vault_role = VaultRole(vault.public_text, VAULT_SEAL.public_text, RECIPIENT, vault_epoch, "sparta")
    roles = replace(
        merge_roles(deployer.public_text, vault_role),
        root=Role(tuple(key.public_text for key in root_keys), root_threshold),
        approver=Role(tuple(key.public_text for key in approvers), threshold),
    )
    return replace(genesis_root(MESH, NOW, roles, [RECIPIENT]), **changes)


def trusted(*signers: Signer, **changes: Any) -> TrustedRoot:
    """Return a verified root, signed by `signers` or by the controller."""
    return open_root(sign_root(root(**changes), signers or (CONTROLLER,)))


# --- controller documents ------------------------------------------------------------------------------

DECLARATION = canonical.encode({"v": 1, "node": "athens", "text": "with holes"})
OTHER_DECLARATION = canonical.encode({"v": 1, "node": "sparta", "text": "another's"})
SITE = AnswersSpec("umami@sparta", "sparta", {"site": {"type": "string", "pattern": "[a-z]+"}})
DECLARED = {"app@athens.stats": SITE, "app@athens.search": SITE}


def slice_secret(name: str, **changes: Any) -> SliceSecret:
    """Return a secret's entry in a slice."""
    field = "password" if name == PASSWORD else "value"
    role = SecretRole.PRESENT if name == PASSWORD else SecretRole.OWN
    schema = {"type": "string"}
    whole = SliceSecret(
        kind=SecretKind.MADE,
        generation=0,
        contract_sha256=canonical.digest(canonical.encode(schema)),
        assignment="app@athens",
        field=field,
        schema=schema,
        form="alnum",
        takes="start",
        rotation="two" if name == PASSWORD else "in-place",
        length=43,
        applier="postgres@sparta" if name == PASSWORD else None,
        logins=("app_athens_a", "app_athens_b") if name == PASSWORD else None,
        role=role,
    )
    return replace(whole, **changes)


def slice_of(node: str, /, **changes: Any) -> Slice:
    """Return a node's slice."""
    if node == "athens":
        secrets = {name: slice_secret(name) for name in VALUES}
        answers_from = {"sparta": AnswersFrom(SIGN["sparta"].public_text, 1)}
        declaration = DECLARATION
    else:
        recipients = (Recipient("athens", SecretRole.PRESENT), Recipient("sparta", SecretRole.APPLY))
        secrets = {
            PASSWORD: slice_secret(PASSWORD, role=SecretRole.APPLY, recipients=recipients),
            COOKIE: slice_secret(COOKIE, role=None, recipients=(Recipient("athens", SecretRole.OWN),)),
        }
        answers_from = {}
        declaration = OTHER_DECLARATION
    whole = Slice(
        node=node,
        sign=SIGN[node].public_text,
        seal=SEAL[node].public_text,
        epoch=1,
        state=NodeState.ACTIVE,
        declaration_sha256=canonical.digest(declaration),
        grants={},
        answers_from=answers_from,
        secrets=secrets,
    )
    return replace(whole, **changes)


class World:
    """A deploy and its signers. Change attributes before calling `bundle` to vary it."""

    def __init__(self, seq: int = 1, approval_seq: int = 1) -> None:
        self.slices = {node: slice_of(node) for node in SIGN}
        self.approval: dict[str, Any] = {"seq": approval_seq}
        self.deploy: dict[str, Any] = {"seq": seq}
        self.approvers: Sequence[Signer] = (CONTROLLER,)
        self.deployer = CONTROLLER
        self.roots: dict[int, bytes] = {}

    def shards(self) -> dict[str, bytes]:
        """Return the only shard, keyed by its number."""
        listed = {node: canonical.digest(unsigned_bytes(each)) for node, each in self.slices.items()}
        return {
            "0": unsigned_bytes(Slices({node: listed[node] for node in listed if shard_of(node, 1) == "0"}))
        }

    def approval_document(self) -> Approval:
        whole = Approval(
            mesh=MESH,
            issued=NOW,
            seq=1,
            prev="",
            expires=NOW + 30 * DAY,
            source=SourceCommit("c" * 40, "d" * 40),
            resolver_spec="1",
            record_sha256="e" * 64,
            shards={number: canonical.digest(blob) for number, blob in self.shards().items()},
        )
        return replace(whole, **self.approval)

    def bundle(self, node: str = "athens") -> Bundle:
        """Return the bundle that `node` fetches."""
        approval = sign_document(self.approval_document(), self.approvers)
        payload = canonical.from_base64(canonical.decode(approval)["payload"])
        whole = Deploy(
            mesh=MESH,
            issued=NOW,
            seq=1,
            prev="",
            root_version=1,
            approval_seq=self.approval_document().seq,
            approval_sha256=canonical.digest(payload),
            expires=NOW + DAY,
        )
        return Bundle(
            approval=approval,
            deploy=sign_document(replace(whole, **self.deploy), [self.deployer]),
            shard=self.shards()["0"],
            slice=unsigned_bytes(self.slices[node]),
            declaration=DECLARATION if node == "athens" else OTHER_DECLARATION,
            roots=self.roots,
        )


def own_keys(node: str = "athens", **changes: Any) -> OwnKeys:
    """Return a node's own public keys."""
    return replace(OwnKeys(SIGN[node].public_text, SEAL[node].public_text, 1), **changes)


FRESH = Counters(root_version=1)


def pull(
    bundle: Bundle,
    counters: Counters = FRESH,
    now: int = NOW + 5,
    node: str = "athens",
    start: TrustedRoot | None = None,
    **more: Any,
) -> VerifiedBundle:
    """Verify the bundle as `node`."""
    return verify(bundle, start or trusted(), counters, node=node, keys=own_keys(node), now=now, **more)


def refused(why: VerificationReason, attempt: Callable[[], object]) -> VerificationError:
    """Return the error from `attempt`, asserting that its reason is `why` and it leaks no secret."""
    with pytest.raises(VerificationError) as caught:
        attempt()
    assert caught.value.why is why
    assert "GMCANARY" not in str(caught.value)
    return caught.value


# --- vault and node documents --------------------------------------------------------------------------


def index(signer: SigningKey = VAULT, versions: Mapping[str, int] | None = None, **changes: Any) -> bytes:
    """Return the signed vault index for athens."""
    entries = {name: IndexSecret("a", 1, "idle") for name in VALUES}
    entries |= {name: IndexSecret("a", version, "idle") for name, version in (versions or {}).items()}
    whole = VaultIndex(MESH, NOW, "athens", 1, 1, 1, entries)
    return sign_document(replace(whole, **changes), [signer])


def header(name: str = PASSWORD, **changes: Any) -> SealedHeader:
    """Return the header of a secret sealed to athens."""
    field = "password" if name == PASSWORD else "value"
    return replace(SealedHeader(MESH, "athens", 1, 1, name, "app@athens", field, "a", 1), **changes)


def sealed(
    where: SealedHeader, value: str = VALUES[PASSWORD], to: str = "athens", signer: SigningKey = VAULT
) -> bytes:
    """Return a value sealed under the header `where`."""
    return seal.seal(where, Secret(value), SEAL[to].public, signer)


def answers(signer: SigningKey | None = None, fields: Any = None, **changes: Any) -> bytes:
    """Return sparta's signed answers for athens."""
    given = {"stats": {"site": "abc"}} if fields is None else fields
    whole = Answers(MESH, NOW, "sparta", 1, 1, 1, "athens", {"app@athens": given})
    return sign_document(replace(whole, **changes), [signer or SIGN["sparta"]])


def report(signer: SigningKey | None = None, **changes: Any) -> bytes:
    """Return a signed report from athens."""
    whole = Report(MESH, NOW, "athens", 1, 1, 1, "a" * 64, (), (), (), (), "0.1.0")
    return sign_document(replace(whole, **changes), [signer or SIGN["athens"]])


def confirms(signer: SigningKey | None = None, node: str = "athens", epoch: int = 1, seq: int = 1) -> bytes:
    """Return a node's sealed confirmations for the vault."""
    confirmed = {PASSWORD: Confirm("a", 1, authenticated=True)}
    key = signer or SIGN[node]
    return seal_confirms(
        confirmed, MESH, NOW, node=node, epoch=epoch, seq=seq, key=key, vault=VAULT_SEAL.public
    )


def files_of(bundle: Bundle) -> dict[str, bytes]:
    """Return the bundle's files, as `Bundle.from_files` expects them."""
    found = {
        "approval.json": bundle.approval,
        "deploy.json": bundle.deploy,
        "shard.json": bundle.shard,
        "slice.json": bundle.slice,
        "declaration.json": bundle.declaration,
    }
    kept = {name: blob for name, blob in found.items() if blob is not None}
    return kept | {f"trust/{version}.root.json": blob for version, blob in bundle.roots.items()}
