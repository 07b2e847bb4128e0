"""Files, prompts and validation of `gitmesh hand`, with the real sops."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.cli.main import cli
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.refusal import Code
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.trust import anchor
from gitmesh.trust.keys import AgeKey, write_key
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import open_handed
from gitmesh.vault.sops import SopsReadError
from tests.cli.small_mesh import write_mesh
from tests.plain_sops import plain_sops
from tests.vault.helpers import unseal, versions
from tests.world import DATABASE, DAY, World, encoded_forms, git_object_bytes

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

TOKEN = "gitea@athens.internal"
VALUE = "GMCANARYhand0123456789"
PEM = "-----BEGIN X-----\nGMCANARY\ttab\n\n-----END X-----\n"


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh in which an operator has to hand over gitea's internal token."""
    world = World.begin(tmp_path)
    world.edit(
        "modules/gitea/module.yaml", ["requires", "internal"], {"module": "secret", "source": "operator"}
    )
    return world


def allow_multiline(world: World) -> None:
    said = {"module": "secret", "source": "operator", "lines": "many"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], said)


def hand(world: World, *arguments: str | Path, said: str | bytes | None = None) -> Result:
    words = ["hand", *map(str, arguments), "--repo", str(world.mesh)]
    return CliRunner().invoke(cli, words, input=said)


def decrypt_supplied(world: World, name: str = TOKEN, key: str = "etc/gitmesh/vault/age") -> bytes:
    """Decrypt a supplied secret with one of delphi's keys."""
    blob = (world.mesh / f"handed/{name}.yaml").read_bytes()
    return open_handed(name, blob, world.root("delphi") / key).reveal()


@pytest.mark.rule("C4", "C10")
def test_a_handed_value_reaches_its_node_from_commit_to_pull(world: World) -> None:
    done = hand(world, "gitea.internal", said=VALUE)
    assert done.exit_code == 0, done.output
    assert f"wrote handed/{TOKEN}.yaml" in done.output and f"used by {assignment_of(TOKEN)};" in done.output
    assert done.output.count("gitmesh sync --commit") == 1
    assert "still to fix" not in done.output and "GMCANARY" not in done.output
    world.commit_push("handed over")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert (unseal(world, "athens", TOKEN), versions(world, "athens")[TOKEN]) == (VALUE, 1)
    world.pull("athens")
    filled = [each for each in world.root("athens").rglob("*") if each.is_file()]
    assert VALUE.encode() in [each.read_bytes() for each in filled]
    assert not any(each in git_object_bytes(world.bare) for each in encoded_forms(VALUE))


BYTES = b"GMCANARY\xff\x00\r\n\n"


def test_rotate_refuses_key_that_data_depends_on(world):
    key = {"module": "secret", "source": "operator", "takes": "never"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], key)
    hand(world, TOKEN, said=VALUE)
    done = CliRunner().invoke(cli, ["rotate", TOKEN, "--repo", str(world.mesh)])
    assert done.exit_code == 1 and "existing data may depend on the value (`takes: never`)" in done.output


def test_warns_of_pasted_env_line(world):
    assert "a line of .env" not in hand(world, TOKEN, said=VALUE).output
    done = hand(world, TOKEN, said=f"SECRET_KEY={VALUE}")
    assert "a line of .env" in done.output and "GMCANARY" not in done.output


@pytest.mark.rule("C4")
def test_binary_secret_reaches_its_file(world: World) -> None:
    allow_multiline(world)
    assert hand(world, TOKEN, "--stdin", said=BYTES).exit_code == 0
    world.commit_push("a key store")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    world.pull("athens")
    filled = [each for each in world.root("athens").rglob("*") if each.is_file()]
    assert BYTES in [each.read_bytes() for each in filled]


@pytest.mark.rule("C4")
def test_binary_secret_in_text_template_is_refused(world: World) -> None:
    allow_multiline(world)
    place = ["containers", "gitea", "files", "/etc/keys"]
    world.edit("modules/gitea/module.yaml", place, "key = ${internal:value}\n")
    done = hand(world, TOKEN, "--stdin", said=BYTES)
    assert done.exit_code == 3 and "not text" in done.output and "base64" in done.output
    assert not (world.mesh / "handed").exists()
    assert hand(world, TOKEN, "--stdin", said=PEM).exit_code == 0


@pytest.mark.rule("C4", "C9")
def test_writes_one_file_for_vault_and_recovery_key(world: World) -> None:
    def files() -> set[Path]:
        return {each for each in world.mesh.rglob("*") if each.is_file() and ".git" not in each.parts}

    before = files()
    assert hand(world, TOKEN, said=VALUE).exit_code == 0
    assert (
        decrypt_supplied(world) == decrypt_supplied(world, key="etc/gitmesh/recovery.age") == VALUE.encode()
    )
    assert files() - before == {world.mesh / f"handed/{TOKEN}.yaml"}
    _, refusals = load(open_tree(world.mesh, None).files)
    assert refusals == []


@pytest.mark.rule("C4")
@pytest.mark.parametrize("raw", [PEM.encode(), b"GMCANARY\xff\xfe\x00\n\n", "GMCANARY\u2028é\r\n".encode()])
def test_lines_and_bytes_are_kept_exactly(world: World, tmp_path: Path, raw: bytes) -> None:
    name = "some-file"
    file = tmp_path / "value"
    file.write_bytes(raw)
    for arguments, said in ((("--file", file), None), (("--stdin",), raw)):
        done = hand(world, name, "--new", *arguments, said=said)
        assert done.exit_code == 0 and decrypt_supplied(world, name) == raw, done.output
    assert hand(world, name, "--new", "--file", file, "--strip-newline").exit_code == 0
    assert decrypt_supplied(world, name) == raw[: -2 if raw.endswith(b"\r\n") else -1]
    file.unlink()


@pytest.mark.rule("C4", "C10")
def test_trailing_newline_requires_explicit_option(
    world: World,
) -> None:
    done = hand(world, TOKEN, said=f"{VALUE}\n")
    assert done.exit_code == 3 and "--strip-newline" in done.output and "GMCANARY" not in done.output
    assert not (world.mesh / "handed").exists()
    assert hand(world, TOKEN, "--strip-newline", said=f"{VALUE}\n").exit_code == 0
    assert decrypt_supplied(world) == VALUE.encode()
    allow_multiline(world)
    assert hand(world, TOKEN, said=PEM).exit_code == 0
    assert decrypt_supplied(world) == PEM.encode(), "where it may have lines, all of it is the value"


WRONG: dict[str, tuple[str | bytes, str]] = {
    "a NUL": (f"{VALUE}\0", "contains a control character"),
    "two lines": (f"{VALUE}\n{VALUE}", "more than one line"),
    "no text": (b"GMCANARY\xff", "the value is binary"),
    "nothing": ("", "the value is empty"),
    "too much": ("GMCANARY" * 20_000, "longer than 128 KiB"),
}


@pytest.mark.rule("C4", "C10")
@pytest.mark.parametrize("wrong", WRONG)
def test_a_value_outside_its_contract_is_refused_and_never_quoted(world: World, wrong: str) -> None:
    said, why = WRONG[wrong]
    done = hand(world, TOKEN, said=said)
    assert done.exit_code == 3 and why in done.output and "Traceback" not in done.output
    assert "GMCANARY" not in done.output
    assert not (world.mesh / "handed").exists()


@pytest.mark.rule("C4", "G17")
def test_unused_name_requires_new_option(world: World) -> None:
    world.edit("assignments/athens/gitea.yaml", ["values", "internal"], "relay")
    asked = {
        "rely": "did you mean `relay`?",
        TOKEN: "gitmesh hand relay",
        "gitea@athens.jwt": "set `source: operator` for `jwt` in modules/gitea/module.yaml",
        "../escape": "nothing requires",
        "gitea.API_KEY": "gitmesh set gitea env.API_KEY --secret",
        "env.API_KEY": "gitmesh set NAME env.API_KEY --secret",
    }
    for name, told in asked.items():
        done = hand(world, name, said=VALUE)
        assert done.exit_code == 2 and told in done.output, done.output
    done = hand(world, "Bad Name", "--new", said=VALUE)
    assert done.exit_code == 2 and "is not a valid secret name" in done.output
    assert hand(world, "../escape", "--new", said=VALUE).exit_code == 2
    assert not (world.mesh / "handed").exists()
    assert f"used by {assignment_of(TOKEN)};" in hand(world, "relay", said=VALUE).output
    assert "used by no service yet" in hand(world, "another", "--new", said=VALUE).output


@pytest.mark.rule("C4", "C10")
def test_set_accepts_secret_name_but_not_value(world: World) -> None:
    def set_to(given: str, *where: str) -> Result:
        words = ["set", *where, "internal", given, "--repo", str(world.mesh)]
        return CliRunner().invoke(cli, words)

    for where in (["gitea@athens"], ["gitea", "--mesh"]):
        done = set_to(VALUE, *where)
        assert done.exit_code == 2 and "GMCANARY" not in done.output, done.output
        assert done.output.endswith("  try: gitmesh hand gitea.internal\n")
    assert not any(VALUE.encode() in each.read_bytes() for each in world.mesh.rglob("*.yaml"))
    assert hand(world, "relay", "--new", said=VALUE).exit_code == 0
    assert set_to("relay", "gitea@athens").exit_code == 0
    assert "uses the shared secret `relay`" in hand(world, TOKEN, said=VALUE).output


def test_json_reports_changes_and_errors(world: World) -> None:
    done = json.loads(hand(world, TOKEN, "--format", "json", said=VALUE).output)
    assert done["changes"] == [{"file": f"handed/{TOKEN}.yaml", "action": "added"}]
    done = json.loads(hand(world, "rely", "--format", "json", said=VALUE).output)
    assert "nothing requires" in json.dumps(done)


@pytest.mark.rule("F3")
def test_fails_without_trust_root(world: World) -> None:
    (world.mesh / "trust/1.root.json").unlink()
    done = hand(world, TOKEN, said=VALUE)
    assert done.exit_code == 1 and "Traceback" not in done.output and not (world.mesh / "handed").exists()


# --- plain sops ------------------------------------------------------------------------------------------


def sops(world: World, *arguments: str, editor: str = "") -> subprocess.CompletedProcess[bytes]:
    """Run sops in the clone with the recovery key."""
    key = world.root("delphi") / "etc/gitmesh/recovery.age"
    path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
    home = str(world.folder)
    return plain_sops(*arguments, key=key, folder=world.mesh, EDITOR=editor, PATH=path, HOME=home)


@pytest.mark.rule("C4", "F3")
def test_interoperates_with_plain_sops(world: World) -> None:
    assert hand(world, TOKEN, said=VALUE).exit_code == 0
    done = sops(world, "edit", f"handed/{TOKEN}.yaml", editor="sed -i s/0123456789/9876543210/")
    assert done.returncode == 0, done.stderr
    assert decrypt_supplied(world) == b"GMCANARYhand9876543210"
    # A file encrypted by plain sops using only `.sops.yaml` is accepted too.
    file = world.mesh / "handed/relay.yaml"
    file.write_text(f"id: relay\nvalue: {VALUE}\n")
    assert sops(world, "encrypt", "-i", "handed/relay.yaml").returncode == 0
    assert (
        decrypt_supplied(world, "relay")
        == decrypt_supplied(world, "relay", "etc/gitmesh/recovery.age")
        == VALUE.encode()
    )
    assert load(open_tree(world.mesh, None).files)[1] == []
    for plain in ("0123456", "12.5", "2027-01-15", "true"):
        file.write_text(f"id: relay\nvalue: {plain}\n")
        assert sops(world, "encrypt", "-i", "handed/relay.yaml").returncode == 0
        (refusal,) = load(open_tree(world.mesh, None).files)[1]
        assert "was not quoted" in refusal.message


@pytest.mark.rule("C4", "C9")
def test_sops_updatekeys_adds_new_recovery_key(world: World) -> None:
    assert hand(world, TOKEN, said=VALUE).exit_code == 0
    world.commit_push("handed over")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    world.pull("delphi")
    new, root_key = world.folder / "new.age", world.root("delphi") / ROOT_KEY
    key = AgeKey.generate()
    write_key(new, key)
    words = ["trust", "recovery", "--add", key.public_text, "--key", str(root_key), "--yes"]
    done = CliRunner().invoke(cli, [*words, "--repo", str(world.mesh)])
    assert done.exit_code == 0 and ".sops.yaml" in done.output, done.output
    blob = (world.mesh / f"handed/{TOKEN}.yaml").read_bytes()
    with pytest.raises(SopsReadError):
        open_handed(TOKEN, blob, new)
    assert sops(world, "updatekeys", "-y", f"handed/{TOKEN}.yaml").returncode == 0
    assert open_handed(TOKEN, (world.mesh / f"handed/{TOKEN}.yaml").read_bytes(), new) == Secret(VALUE)
    world.commit_push("another recovery key")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    world.pull("delphi")
    assert versions(world, "athens")[TOKEN] == 1, "it is the same value"


@pytest.mark.rule("F3", "S52")
@pytest.mark.parametrize("attack", ["another key", "one key more", "some in the clear"])
def test_row_52_unsafe_sops_rules_are_refused(world: World, attack: str) -> None:
    rules = world.mesh / ".sops.yaml"
    good, stranger = rules.read_text(), AgeKey.generate().public_text
    own = world.trusted_root().roles.vault.age
    said = {
        "another key": good.replace(own, stranger),
        "one key more": good.replace(own, f"{own},{stranger}"),
        "some in the clear": good.replace("encrypted_regex: '.*'", "encrypted_regex: '^value$'"),
    }
    rules.write_text(said[attack])
    assert [each.code for each in load(open_tree(world.mesh, None).files)[1]] == [Code.SOPS_RULES]
    # `gitmesh hand` encrypts to the trust root's keys and repairs the rules.
    assert hand(world, TOKEN, said=VALUE).exit_code == 0
    assert rules.read_text() == good and decrypt_supplied(world) == VALUE.encode()
    blob = (world.mesh / f"handed/{TOKEN}.yaml").read_text()
    assert stranger not in blob


@pytest.mark.rule("S52")
@pytest.mark.parametrize(
    ("old", "new", "code"),
    [
        ("value: ENC", "value: GMCANARY-clear\nwas: ENC", Code.SCHEMA),
        ("value: ENC[AES", "value: GMCANARY-clear # ENC[AES", Code.SECRET_EXPOSED),
        ("id: ENC", "'id:': x\nid: ENC", Code.SCHEMA),
        ("id: ENC", "value: ENC[x]\nid: ENC", Code.YAML_DUPLICATE_KEY),
        ("    mac: ENC", "    mac_only_encrypted: true\n    mac: ENC", Code.SCHEMA),
        ("    mac: ENC", "    macs: ENC", Code.SCHEMA),
    ],
)
def test_row_52_plaintext_or_malformed_secret_is_refused(
    world: World, old: str, new: str, code: Code
) -> None:
    assert hand(world, TOKEN, said=VALUE).exit_code == 0
    file = world.mesh / f"handed/{TOKEN}.yaml"
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new, 1))
    found = load(open_tree(world.mesh, None).files)[1]
    file.unlink()
    assert {each.code for each in found} == {code}, found
    assert not any("GMCANARY" in each.message for each in found)


# --- on a terminal --------------------------------------------------------------------------------------


def hand_on_terminal(world: World, *arguments: str, typed: list[str]) -> tuple[int, str]:
    """Run `hand` on a pseudo-terminal and return its exit code and output."""
    words = ["hand", *arguments, "--repo", str(world.mesh)]
    process, terminal = pty.fork()
    if process == 0:
        os.execv(sys.executable, [sys.executable, "-m", "gitmesh", *words])
    shown = b""
    try:
        for each in typed:
            shown += _read_until(terminal, b": ")
            os.write(terminal, each.encode())
        while True:
            part = os.read(terminal, 1 << 16)
            shown += part
            if not part:
                break
    except OSError:
        pass  # Linux raises EIO once the child closes the terminal
    _, status = os.waitpid(process, 0)
    return os.waitstatus_to_exitcode(status), shown.decode()


def _read_until(terminal: int, ending: bytes) -> bytes:
    shown = b""
    end = time.monotonic() + 30
    while not shown.endswith(ending) and time.monotonic() < end:
        shown += os.read(terminal, 1 << 16)
    return shown


@pytest.mark.rule("C4", "C10")
def test_prompts_twice_without_echo(world: World) -> None:
    code, shown = hand_on_terminal(world, TOKEN, typed=[f"{VALUE}\n", f"{VALUE}\n"])
    assert code == 0 and decrypt_supplied(world) == VALUE.encode()
    assert "GMCANARY" not in shown and shown.count(": ") >= 2
    code, shown = hand_on_terminal(
        world, TOKEN, typed=[f"{VALUE}x\n", f"{VALUE}y\n", f"{VALUE}z\n", f"{VALUE}z\n"]
    )
    assert code == 0 and decrypt_supplied(world) == f"{VALUE}z".encode() and "GMCANARY" not in shown


@pytest.mark.rule("C4")
@pytest.mark.parametrize(("answer", "kept"), [("y\n", PEM), ("\n", PEM[:-1])])
def test_a_terminal_is_asked_about_the_newline_of_a_file(world: World, answer: str, kept: str) -> None:
    allow_multiline(world)
    file = world.folder / "key.pem"
    file.write_text(PEM)
    code, shown = hand_on_terminal(world, TOKEN, "--file", str(file), typed=[answer])
    file.unlink()
    assert (code, decrypt_supplied(world)) == (0, kept.encode()), shown


@pytest.mark.rule("C10", "E2")
def test_ctrl_c_leaves_nothing(world: World) -> None:
    code, shown = hand_on_terminal(world, TOKEN, typed=[f"{VALUE}\n", "\x03"])
    assert code in (130, -signal.SIGINT) and "Traceback" not in shown and "GMCANARY" not in shown
    assert not (world.mesh / "handed").exists()


def test_stdin_option_is_refused_on_terminal(world: World) -> None:
    code, shown = hand_on_terminal(world, TOKEN, "--stdin", typed=[])
    assert code == 2 and "would show the secret" in shown


RELAY = """\
module: relay
requires: {key: {module: secret, source: operator, form: text}}
provides: {relayed: {serves: {key: '${key:value}'}}}
"""


@pytest.mark.rule("C4")
def test_value_unfit_for_consumer_file_format_is_refused(world: World) -> None:
    """This also applies if another secret is missing, or a consumer reads its provider's secret."""
    contract = "contract: relayed\nfields: {key: {type: string, secret: true}}\n"
    write_mesh(
        world.mesh,
        {},
        contracts__relayed=contract,
        modules__relay__module=RELAY,
        assignments__sparta__relay="",
    )
    gitea = "modules/gitea/module.yaml"
    world.edit(gitea, ["requires", "internal", "form"], "text")
    world.edit(gitea, ["requires", "relay"], {"module": "relayed"})
    world.edit(gitea, ["containers", "gitea", "env-file"], {"reason": "r", "env": {"A": "${internal:value}"}})
    world.edit(gitea, ["containers", "gitea", "files", "/a.ini"], {"ini": {"s": {"b": "${relay:key}"}}})
    done = hand(world, "relay@sparta.key", said=f"{VALUE} #")
    assert done.exit_code == 3 and gitea in done.output and "GMCANARY" not in done.output
    assert not (world.mesh / "handed").exists()
    assert hand(world, "relay@sparta.key", said=f"{VALUE}$").exit_code == 0


@pytest.mark.parametrize("words", [(TOKEN, "GMCANARY1"), (f"{TOKEN}=GMCANARY1",), (TOKEN, "--GMCANARY1")])
def test_a_value_on_the_command_line_is_not_repeated(world: World, words: tuple[str, ...]) -> None:
    done = hand(world, *words)
    assert done.exit_code == 2 and "command line" in done.output and "GMCANARY" not in done.output


def test_the_roots_are_verified_once(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    verified = Mock(wraps=anchor.root_chain)
    monkeypatch.setattr(anchor, "root_chain", verified)
    assert hand(world, TOKEN, said=VALUE).exit_code == 0
    assert verified.call_count == 1


def test_a_line_with_a_byte_order_mark_is_refused_until_it_is_converted(world: World) -> None:
    marked, converted = world.folder / "FILE", world.folder / "NEW_FILE"
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        marked.write_bytes(f"\ufeff{VALUE}\r\n".encode(encoding))
        done = hand(world, TOKEN, "--file", marked, "--strip-newline", "--format", "json")
        assert done.exit_code == 3 and "byte order mark" in done.output and VALUE not in done.output
        subprocess.run(
            ["sh", "-c", json.loads(done.stdout)["error"]["command"]], cwd=world.folder, check=True
        )
        assert hand(world, TOKEN, "--file", converted, "--strip-newline").exit_code == 0
        assert decrypt_supplied(world) == VALUE.encode()
    for each in (marked, converted):  # the search for leaked secrets would report them
        each.unlink()


@pytest.mark.parametrize("key", ["env.TOKEN", "env.TOKEN_FILE"])
def test_a_variable_with_a_byte_order_mark_is_not_sent_to_a_file(world: World, key: str) -> None:
    words = ["set", "gitea", key, "--secret", "--repo", str(world.mesh)]
    done = CliRunner().invoke(cli, words, input=f"{VALUE}\r\n".encode("utf-16"))
    assert done.exit_code == 3 and "byte order mark" in done.output and "TOKEN_FILE" not in done.output


def test_binary_and_multiline_values_keep_their_first_bytes(world: World) -> None:
    allow_multiline(world)
    for value in (b"\xff\xfe" + bytes(range(0x50, 0x6E)), PEM.encode("utf-8-sig")):
        assert hand(world, TOKEN, said=value).exit_code == 0
        assert decrypt_supplied(world) == value


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_dns_credentials_from_windows_are_converted(world: World, encoding: str) -> None:
    name, text = "lego@delphi.credentials", f"CF_DNS_API_TOKEN={VALUE}\r\n"
    assert hand(world, "--new", name, said=text.encode(encoding)).exit_code == 0
    assert decrypt_supplied(world, name) == text.encode()


@pytest.mark.parametrize("text", [VALUE, f"# TOKEN={VALUE}", f"A=b\n{VALUE}", f"A={VALUE}\xff"])
def test_dns_credentials_that_lego_cannot_read_are_refused(world: World, text: str) -> None:
    done = hand(world, "--new", "lego@delphi.credentials", said=text.encode("latin-1"))
    assert done.exit_code == 3 and VALUE not in done.output
    assert not list(world.mesh.glob("handed/lego*"))


def test_plaintext_file_in_the_repository_gets_a_warning(world: World) -> None:
    for folder in (world.folder, world.mesh):
        (folder / "token.txt").write_text("a-token-in-a-file")
        done = hand(world, TOKEN, "--file", folder / "token.txt")
        assert done.exit_code == 0 and ("token.txt" in done.output) == (folder == world.mesh)
