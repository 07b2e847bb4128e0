"""A revealed secret opens only with the recipient's key, and forgeries are rejected."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyrage
import pytest
from msgspec.structs import replace

from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import payload_of
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import AgeKey, write_key
from gitmesh.trust.reveals import RevealedValue, open_revealed, read_revealed, seal_revealed
from gitmesh.trust.secret import Secret
from tests.trust.world import MESH, NOW, VAULT, refused

SECRET = "gitea@athens.admin"


@pytest.fixture
def key(tmp_path: Path) -> tuple[AgeKey, Path]:
    made = AgeKey.generate()
    tmp_path.chmod(0o700)
    write_key(tmp_path / "key", made)
    return made, tmp_path / "key"


def forged(to: AgeKey, value: Json, **changes: Any) -> RevealedValue:
    """Encrypt `value` as a vault would, then apply `changes` to the document."""
    bound = RevealedValue(MESH, NOW, 1, SECRET, 1, to.public_text, "")
    header = {name: each for name, each in payload_of(bound).items() if name != "ct"}
    inner = {"ctx": canonical.digest(canonical.encode(header)), "value": value}
    recipient = pyrage.x25519.Recipient.from_str(to.public_text)
    ct = canonical.to_base64(pyrage.encrypt(canonical.encode(inner), [recipient]))
    return replace(replace(bound, ct=ct), **changes)


@pytest.mark.parametrize("value", [b"GMCANARY", b"\xff\x00GMCANARY", "e\u0301 GMCANARY".encode()])
def test_revealed_value_round_trips(key: tuple[AgeKey, Path], value: bytes) -> None:
    made, file = key
    blob = seal_revealed(
        Secret(value), MESH, NOW, epoch=1, secret=SECRET, version=1, to=made.public_text, vault=VAULT
    )
    assert open_revealed(read_revealed(blob, MESH, VAULT.public), file) == Secret(value)


@pytest.mark.rule("S68")
@pytest.mark.parametrize("value", [{"b64": "?"}, {"b64": 1}, {"b64": "eA==", "more": 1}, {}, None, 7, ["x"]])
def test_row_68_malformed_content_is_rejected(key: tuple[AgeKey, Path], value: Json) -> None:
    made, file = key
    refused(VerificationReason.UNSEAL, lambda: open_revealed(forged(made, value), file))


@pytest.mark.rule("S17")
@pytest.mark.parametrize("changes", [{"version": 2}, {"secret": "gitea@athens.other"}, {"epoch": 2}])
def test_row_17_content_under_another_header_is_rejected(
    key: tuple[AgeKey, Path], changes: dict[str, object]
) -> None:
    made, file = key
    assert open_revealed(forged(made, "GMCANARY"), file) == Secret("GMCANARY")
    refused(VerificationReason.BINDING, lambda: open_revealed(forged(made, "GMCANARY", **changes), file))


def test_wrong_key_cannot_decrypt(key: tuple[AgeKey, Path]) -> None:
    with pytest.raises(VerificationError, match="cannot be decrypted"):
        open_revealed(forged(AgeKey.generate(), "GMCANARY"), key[1])
