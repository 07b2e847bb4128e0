"""The vault's store and supplied secrets, including compatibility with upstream sops."""

from __future__ import annotations

import contextlib
import json
import re
import resource
import stat
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pyrage
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from gitmesh.core.model.rotation import Slot
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.secret import Secret
from gitmesh.vault import sops
from gitmesh.vault.handed_secrets import open_handed, seal_handed
from gitmesh.vault.sops import SopsEncryptError, SopsReadError
from gitmesh.vault.store import Entries, HashOrigin, Store, StoredValue, UnstorableValueError
from tests.plain_sops import plain_sops
from tests.tracebacks import format_with_locals

VALUE = "GMCANARY'one\" \\ é ü %s"


class Key:
    """A generated age key in a private file."""

    def __init__(self, folder: Path, name: str) -> None:
        identity = pyrage.x25519.Identity.generate()
        self.recipient = str(identity.to_public())
        self.file = folder / name
        self.file.write_text(f"{identity}\n")
        self.file.chmod(0o600)


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Key]:
    folder = tmp_path_factory.mktemp("keys")
    return {name: Key(folder, name) for name in ("vault", "recovery", "stranger")}


@pytest.fixture
def store(tmp_path: Path, keys: dict[str, Key]) -> Store:
    return Store(
        tmp_path / "store", keys["vault"].file, [keys["vault"].recipient, keys["recovery"].recipient]
    )


def stored_value(value: str | bytes = VALUE, version: int = 1) -> StoredValue:
    return StoredValue(Secret(value), version, 0, "ab" * 32, 1_790_000_000)


ENTRIES: dict[str, Mapping[Slot, StoredValue]] = {
    "gitea@athens.database": {"a": stored_value(), "b": stored_value("GMCANARYtwo\n", 2)},
    "gitea@athens.database.hash": {
        "a": replace(
            stored_value("GMCANARY$6$"), hashed=HashOrigin("gitea@athens.database", 2, "sha512-crypt")
        )
    },
    "gitea@athens.key": {"a": stored_value(b"GMCANARY\xff\x00")},
}


# --- Store ---


def test_entries_round_trip(store: Store) -> None:
    assert store.read("athens") == {}
    assert store.write("athens", ENTRIES)
    assert store.write("sparta", ENTRIES)
    assert store.read("athens") == store.read("sparta") == ENTRIES
    assert store.nodes() == ("athens", "sparta")
    assert store.write("sparta", {}) and not store.write("sparta", {})
    assert store.read("sparta") == {} and store.nodes() == ("athens",)


@settings(max_examples=15, deadline=None)
@given(st.text(st.characters(exclude_categories=["Cs"]), min_size=1))
def test_any_text_round_trips(keys: dict[str, Key], value: str) -> None:
    plain = Secret(json.dumps({"value": value}))
    for form in ("json", "yaml"):
        blob = sops.encrypt(plain, [keys["vault"].recipient], form)
        assert sops.decrypt(blob, keys["vault"].file, form) == {"value": value}


NAMES = st.from_regex(r"[a-z][a-z0-9_@.-]{0,8}", fullmatch=True)
LEAVES = (
    st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=20)
    | st.integers(-(2**53), 2**53)
    | st.booleans()
)
TREES = st.dictionaries(
    NAMES.filter(lambda name: name != "sops"),
    st.recursive(
        LEAVES, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3)
    ),
    max_size=4,
)


@pytest.mark.real
@pytest.mark.parametrize("form", ["json", "yaml"])
@settings(max_examples=15, deadline=None, phases=[Phase.explicit, Phase.generate])
@given(TREES)
def test_files_are_compatible_with_upstream_sops(keys: dict[str, Key], form: sops.Form, tree: object) -> None:
    plain, key = json.dumps(tree), keys["vault"]
    ours = sops.encrypt(Secret(plain), [key.recipient, keys["recovery"].recipient], form)
    options = ("--input-type", form, "--filename-override", f"x.{form}")
    opened = plain_sops("decrypt", "--output-type", "json", *options, key=keys["recovery"].file, said=ours)
    assert opened.returncode == 0, opened.stderr
    assert json.loads(opened.stdout) == tree
    options = ("--input-type", "json", "--output-type", form, "--filename-override", f"x.{form}")
    arguments = ("encrypt", "--encrypted-regex", ".*", "--age", key.recipient, *options)
    theirs = plain_sops(*arguments, key=key.file, said=plain.encode())
    assert sops.decrypt(theirs.stdout, key.file, form) == tree


@pytest.mark.rule("C10")
def test_store_file_is_encrypted_and_private(store: Store, tmp_path: Path) -> None:
    store.write("athens", ENTRIES)
    file = tmp_path / "store" / "athens.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert stat.S_IMODE(file.parent.stat().st_mode) == 0o700
    assert b"GMCANARY" not in file.read_bytes()
    assert b'athens",' not in file.read_bytes()


def test_an_unchanged_file_keeps_its_bytes(store: Store) -> None:
    store.write("athens", ENTRIES)
    before = store.ciphertext("athens")
    assert not store.write("athens", {secret: ENTRIES[secret] for secret in reversed(ENTRIES)})
    assert store.ciphertext("athens") == before
    changed: Entries = {**ENTRIES, "gitea@athens.key": {"a": stored_value("GMCANARYnew", 2)}}
    assert store.write("athens", changed)
    assert store.read("athens") == changed


def test_changed_recipients_rewrite_the_file(store: Store, tmp_path: Path, keys: dict[str, Key]) -> None:
    store.write("athens", ENTRIES)
    fewer = Store(tmp_path / "store", keys["vault"].file, [keys["vault"].recipient])
    assert fewer.write("athens", ENTRIES)
    assert fewer.read("athens") == ENTRIES
    recovering = Store(tmp_path / "store", keys["recovery"].file, [])
    with pytest.raises(SopsReadError, match="athens: the file is not encrypted to this key"):
        recovering.read("athens")


def test_unchanged_file_is_reencrypted_without_removed_keys(
    store: Store, tmp_path: Path, keys: dict[str, Key]
) -> None:
    store.write("athens", ENTRIES)
    assert not store.update_recipients("athens") and not store.update_recipients("sparta")
    fewer = Store(tmp_path / "store", keys["vault"].file, [keys["vault"].recipient])
    assert fewer.update_recipients("athens")
    assert fewer.read("athens") == ENTRIES
    with pytest.raises(SopsReadError, match="not encrypted to this key"):
        Store(tmp_path / "store", keys["recovery"].file, []).read("athens")


@pytest.mark.real
def test_a_recovery_key_and_plain_sops_read_everything(
    store: Store, tmp_path: Path, keys: dict[str, Key]
) -> None:
    store.write("athens", ENTRIES)
    result = plain_sops("-d", str(tmp_path / "store" / "athens.json"), key=keys["recovery"].file)
    assert result.returncode == 0
    secrets = json.loads(result.stdout)["secrets"]
    assert secrets["gitea@athens.database"]["a"]["value"] == VALUE
    assert secrets["gitea@athens.database"]["b"]["version"] == 2
    assert secrets["gitea@athens.key"]["a"]["value"] == {"b64": b64encode(b"GMCANARY\xff\x00").decode()}
    recovering = Store(tmp_path / "elsewhere", keys["recovery"].file, [])
    blob = store.ciphertext("athens")
    assert blob is not None
    assert recovering.open("athens", blob) == ENTRIES


def test_a_strangers_key_reads_nothing(store: Store, keys: dict[str, Key], tmp_path: Path) -> None:
    store.write("athens", ENTRIES)
    blob = store.ciphertext("athens")
    assert blob is not None
    with pytest.raises(SopsReadError, match="not encrypted to this key"):
        Store(tmp_path, keys["stranger"].file, []).open("athens", blob)


@pytest.mark.rule("S52")
def test_row_52_a_file_of_another_node_is_refused(store: Store) -> None:
    store.write("athens", ENTRIES)
    blob = store.ciphertext("athens")
    assert blob is not None
    with pytest.raises(SopsReadError, match="sparta: the file belongs to another node"):
        store.open("sparta", blob)


@pytest.mark.parametrize(
    "content",
    [
        {"node": "athens", "secrets": {"s": {"c": {"value": "x"}}}},
        {"node": "athens", "secrets": {"s": {}}},
        {"node": "athens", "secrets": {"s": {"a": {"value": "GMCANARY"}}}},
        {"node": "athens", "secrets": {}, "more": "x"},
        {"node": "athens"},
    ],
)
def test_a_file_of_another_shape_is_refused_without_its_values(
    store: Store, keys: dict[str, Key], content: object
) -> None:
    blob = sops.encrypt(Secret(json.dumps(content)), [keys["vault"].recipient])
    with pytest.raises(SopsReadError, match="the vault's file for athens") as refused:
        store.open("athens", blob)
    assert "GMCANARY" not in format_with_locals(refused.value)


@pytest.mark.parametrize("entries", [{"s": {"a": stored_value("")}}, {"s": {}}])
def test_unstorable_value_error_names_the_secret(store: Store, entries: Entries) -> None:
    with pytest.raises(UnstorableValueError, match=r"^s"):
        store.write("athens", entries)
    assert store.nodes() == ()


@pytest.mark.parametrize("node", ["../athens", "_state", "", "Athens", "a/b"])
def test_invalid_node_name_is_rejected(store: Store, node: str) -> None:
    with pytest.raises(ValueError, match="invalid node name"):
        store.read(node)


@pytest.mark.parametrize("recipients", [[], ["age1x,age1y"], ["--help"], ["ssh-ed25519 AAAA"]])
def test_invalid_recipients_are_rejected(tmp_path: Path, keys: dict[str, Key], recipients: list[str]) -> None:
    with pytest.raises(SopsEncryptError):
        Store(tmp_path, keys["vault"].file, recipients).write("athens", ENTRIES)


# --- State ---


def test_state_is_kept_beside_the_files(store: Store, tmp_path: Path) -> None:
    state = {"gitea@athens.database": {"phase": "ensure", "confirmed": [1, 2]}}
    assert store.read_state() == {}
    assert store.write_state(state)
    assert not store.write_state(dict(state))
    assert store.read_state() == state
    assert store.nodes() == ()
    assert stat.S_IMODE((tmp_path / "store" / "_state.json").stat().st_mode) == 0o600


@pytest.mark.rule("C10")
def test_no_secret_gets_into_the_state(store: Store) -> None:
    with pytest.raises(NotCanonicalError):
        store.write_state({"value": Secret("GMCANARY")})


@pytest.mark.parametrize("content", [b"", b"[]", b'{"a": 1}'])
def test_damaged_state_is_reported(store: Store, tmp_path: Path, content: bytes) -> None:
    store.write_state({})
    (tmp_path / "store" / "_state.json").write_bytes(content)
    with pytest.raises(SopsReadError, match="the vault's state"):
        store.read_state()


# --- Invalid SOPS files (S52) ---


def _edit(change: Callable[[dict[str, Any]], object]) -> Callable[[bytes], bytes]:
    def edited(blob: bytes) -> bytes:
        document = json.loads(blob)
        change(document)
        return json.dumps(document).encode()

    return edited


def _swap(document: dict[str, object]) -> None:
    document["a"], document["b"] = document["b"], document["a"]


ATTACKS: dict[str, tuple[Callable[[bytes], bytes], str]] = {
    "a value in the clear": (_edit(lambda d: d.update(c="x")), "not encrypted"),
    "an empty value added": (_edit(lambda d: d.update(c="")), "not encrypted"),
    "a null added": (_edit(lambda d: d.update(c=None)), "not encrypted"),
    "a number added": (_edit(lambda d: d.update(c=1)), "not encrypted"),
    "an encrypted name renamed": (_edit(lambda d: d.update(c=d.pop("a"))), "modified after"),
    "two values exchanged": (_edit(_swap), "modified after"),
    "a value taken out": (_edit(lambda d: d.pop("a")), "modified after"),
    "a colon made a level": (_edit(lambda d: d.update({"x": {"y:z": d["a"]}})), "colon"),
    "no checksum": (_edit(lambda d: d["sops"].pop("mac")), "checksum"),
    "a checksum of less": (
        _edit(lambda d: d["sops"].update(mac_only_encrypted=True)),
        "checksum",
    ),
    "a name twice": (lambda blob: blob.replace(b"{", b'{"a": "",', 1), "duplicate key"),
    "no SOPS file": (lambda blob: b'{"a": "x"}', "not a SOPS file"),
    "no map": (lambda blob: b"[]", "not contain a mapping"),
    "no JSON": (lambda blob: blob[:-3], "not valid JSON"),
    "a float": (lambda blob: b'{"sops": 1.5}', "not valid JSON"),
    "a depth without end": (lambda blob: b"[" * 100_000, "not valid JSON"),
}


@pytest.mark.rule("S52")
@pytest.mark.parametrize("attack", ATTACKS)
def test_row_52_a_file_that_was_tampered_with_is_refused(keys: dict[str, Key], attack: str) -> None:
    change, why = ATTACKS[attack]
    blob = sops.encrypt(Secret('{"a": "GMCANARYab", "b": "GMCANARYc"}'), [keys["vault"].recipient])
    with pytest.raises(SopsReadError, match=why) as refused:
        sops.decrypt(change(blob), keys["vault"].file)
    assert "GMCANARY" not in format_with_locals(refused.value)


@pytest.mark.real
@pytest.mark.rule("S52")
def test_row_52_names_do_not_decide_what_is_encrypted(keys: dict[str, Key]) -> None:
    plain = Secret('{"token_unencrypted": "GMCANARY", "list": ["GMCANARY", {"x_unencrypted": "GMCANARY"}]}')
    assert b"GMCANARY" not in sops.encrypt(plain, [keys["vault"].recipient])
    operators = plain_sops(
        *("encrypt", "--age", keys["vault"].recipient, "--filename-override", "x.json"),
        key=keys["vault"].file,
        said=plain.reveal(),
    )
    assert b"GMCANARY" in operators.stdout
    with pytest.raises(SopsReadError, match="not encrypted"):
        sops.decrypt(operators.stdout, keys["vault"].file)


@pytest.mark.parametrize("empty", ['""', "null", '[""]'])
def test_values_that_sops_leaves_unencrypted_are_rejected(keys: dict[str, Key], empty: str) -> None:
    with pytest.raises(SopsEncryptError, match="unencrypted value"):
        sops.encrypt(Secret(f'{{"a": {empty}}}'), [keys["vault"].recipient])


# --- Supplied secrets ---


def test_supplied_value_opens_only_under_its_name(keys: dict[str, Key]) -> None:
    blob = seal_handed("relay", Secret(VALUE), [keys["vault"].recipient])
    assert b"GMCANARY" not in blob
    assert open_handed("relay", blob, keys["vault"].file) == Secret(VALUE)
    with pytest.raises(SopsReadError, match="different name") as refused:
        open_handed("other", blob, keys["vault"].file)
    assert "GMCANARY" not in str(refused.value)


@pytest.mark.real
def test_a_value_that_an_operator_encrypted_by_hand_is_read(keys: dict[str, Key]) -> None:
    result = plain_sops(
        *("encrypt", "--age", keys["vault"].recipient, "--filename-override", "relay.yaml"),
        key=keys["vault"].file,
        said=b"id: relay\nvalue: |\n  GMCANARY one\n  two\n",
    )
    assert open_handed("relay", result.stdout, keys["vault"].file) == Secret("GMCANARY one\ntwo\n")


@pytest.mark.real
@pytest.mark.rule("S52")
def test_row_52_list_comments_and_values_cannot_be_confused(keys: dict[str, Key]) -> None:
    """sops stores a comment as a list item, which its checksum omits."""
    key = keys["vault"]
    plain = (
        b"id: relay\nvalue:\n  # above\n  - GMCANARY one\n  # between\n  - two # behind\n  - [3]\n  # below\n"
    )
    arguments = ("encrypt", "--age", key.recipient, "--filename-override", "relay.yaml")
    blob = plain_sops(*arguments, key=key.file, said=plain).stdout
    assert re.search(rb"- ENC\S+type:comment", blob)
    assert sops.decrypt(blob, key.file, "yaml") == {"id": "relay", "value": ["GMCANARY one", "two", [3]]}
    with pytest.raises(SopsReadError, match="both strings"):
        open_handed("relay", blob, key.file)
    for kind, why in ((b"type:int", "modified after"), (b"type:str", "not encrypted")):
        with pytest.raises(SopsReadError, match=why):
            sops.decrypt(blob.replace(kind, b"type:comment", 1), key.file, "yaml")


@pytest.mark.rule("S52")
@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        (b"id: ENC", b"id: relay\nwas: ENC", "not encrypted"),
        (b"id: ENC", b"value: ''\nid: ENC", "unsupported YAML"),
        (b"id: ENC", b"more: &x ENC", "unsupported YAML"),
        (b"id: ENC", b"name: ENC", "modified after"),
    ],
)
def test_row_52_a_handed_file_that_was_tampered_with_is_refused(
    keys: dict[str, Key], old: bytes, new: bytes, why: str
) -> None:
    blob = seal_handed("relay", Secret(VALUE), [keys["vault"].recipient])
    assert old in blob
    with pytest.raises(SopsReadError, match=why):
        open_handed("relay", blob.replace(old, new, 1), keys["vault"].file)


# --- Plaintext exposure ---


@contextlib.contextmanager
def no_file_written() -> Iterator[None]:
    """Make every file write by this process or its children fail."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


@pytest.mark.rule("C10")
def test_values_stay_in_this_process(keys: dict[str, Key], monkeypatch: pytest.MonkeyPatch) -> None:
    def started(*arguments: object, **options: object) -> None:
        raise AssertionError("a program was started")

    monkeypatch.setattr("subprocess.Popen", started)
    with no_file_written():
        for form in ("json", "yaml"):
            blob = sops.encrypt(Secret(json.dumps({"a": VALUE})), [keys["vault"].recipient], form)
            assert sops.decrypt(blob, keys["vault"].file, form) == {"a": VALUE}


def test_ambient_sops_configuration_is_ignored(
    keys: dict[str, Key], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".sops.yaml").write_text("creation_rules: [{pgp: nobody}]\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SOPS_AGE_RECIPIENTS", keys["stranger"].recipient)
    blob = sops.encrypt(Secret('{"a": "GMCANARY"}'), [keys["vault"].recipient])
    assert sops.recipients_of(blob) == {keys["vault"].recipient}
    assert [file.name for file in tmp_path.iterdir()] == [".sops.yaml"]


@pytest.mark.rule("S53")
@pytest.mark.parametrize("recipient", ["age1qqqqqq", "age1x,age1y"])
def test_row_53_invalid_recipient_error_leaks_no_value(recipient: str) -> None:
    with pytest.raises(SopsEncryptError, match="age recipients") as failed:
        sops.encrypt(Secret('{"a": "GMCANARY"}'), [recipient])
    assert "GMCANARY" not in format_with_locals(failed.value)


def test_stored_values_compare_by_content() -> None:
    assert stored_value() == stored_value()
    assert stored_value() != replace(stored_value(), value=Secret("GMCANARYother"))
