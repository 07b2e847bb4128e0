"""`gitmesh init` creates a repository that resolves and is ready for genesis."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.cli.main import cli
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.root import open_root
from gitmesh.trust.sshsig import PLAIN, SshKey
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.cli.small_mesh import git
from tests.real import PROJECT, require

BARE = {
    "--name": "hellas",
    "--domain": "example.org",
    "--forge": "bare",
    "--origin": "ssh://git@git.example.org/srv/git/hellas.git",
    "--approve": "merge",
    "--node": "delphi",
    "--address": "10.7.0.13",
}
GITHUB = BARE | {
    "--forge": "github",
    "--origin": "git@github.com:ada/hellas.git",
    "--mailbox": "git@github.com:ada/hellas-mailbox.git",
}


def init(folder: Path, options: dict[str, str], *more: str | Path) -> Result:
    return gitmesh("init", folder, *(each for pair in options.items() for each in pair), *more)


@pytest.mark.parametrize("options", [BARE, GITHUB], ids=["bare", "github"])
def test_new_mesh_passes_check_and_lint(tmp_path: Path, options: dict[str, str]) -> None:
    folder = tmp_path / "hellas"
    done = init(folder, options)
    assert done.exit_code == 0, done.output
    assert gitmesh("check", "--repo", folder).exit_code == 0
    assert gitmesh("catalogue", "lint", folder).exit_code == 0
    assert (folder / ".github/workflows/check.yml").exists() is (options is GITHUB)
    controller = folder / "assignments/delphi/gitmesh-controller.yaml"
    assert controller.exists() and any(folder.rglob("deploy.yml")) is (options is GITHUB)
    assert "  # store (directory)\n" in controller.with_name("gitmesh-vault.yaml").read_text()
    said = (folder / "mesh.yaml").read_text()
    assert f"\nmailbox: {options.get('--mailbox', options['--origin'])}\n" in said
    assert not (folder / ".git").exists(), "the first commit is the operator's"
    readme = (folder / "README.md").read_text()
    assert "gitmesh add MODULE" in readme and "gitmesh node add NODE --on" in readme


@pytest.mark.rule("F1")
def test_each_mesh_has_an_id_of_its_own(tmp_path: Path) -> None:
    ids = set()
    for name in ("a", "b"):
        init(tmp_path / name, BARE)
        found = re.search(r"^id: '?([0-9a-f]{32})'?$", (tmp_path / name / "mesh.yaml").read_text(), re.M)
        assert found is not None
        ids.add(found[1])
    assert len(ids) == 2


def test_prompts_for_missing_options(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gitmesh.cli.commands.init._on_a_terminal", lambda: True)
    order = ["--name", "--domain", "--forge", "--origin", "--approve", "--node", "--address"]
    given = [GITHUB[each] for each in order]
    done = CliRunner().invoke(cli, ["init", str(tmp_path / "hellas")], input="\n".join(given) + "\n")
    assert done.exit_code == 0, done.output
    assert "approval mode (merge, operators)" in done.output
    assert f"mailbox: {GITHUB['--mailbox']}" in (tmp_path / "hellas/mesh.yaml").read_text()
    flags = tmp_path / "by-flags"
    init(flags, GITHUB)
    without = {path: blob for path, blob in file_contents(flags).items() if path != "mesh.yaml"}
    assert {
        path: blob for path, blob in file_contents(tmp_path / "hellas").items() if path != "mesh.yaml"
    } == without


def public_keys(folder: Path, *names: str) -> list[str]:
    """Write a new public key for each name and return the paths."""
    for name in names:
        (folder / f"{name}.pub").write_text(f"{SshKey(PLAIN, SigningKey.generate().public)} {name}\n")
    return [str(folder / f"{name}.pub") for name in names]


@pytest.mark.rule("F3")
def test_prompts_for_operators_and_retries_invalid_input(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gitmesh.cli.commands.init._on_a_terminal", lambda: True)
    ada, bob = public_keys(tmp_path, "ada", "bob")
    private = tmp_path / "ada"
    private.write_text("-----BEGIN OPENSSH PRIVATE KEY-----\nGMCANARY\n")
    mesh = ["Hellas", "hellas", "example.org", "bare", BARE["--origin"], "operators"]
    keys = [str(private), str(tmp_path / "nobody.pub"), ada, ada, bob, "", "3", "2"]
    given = "\n".join([*mesh, *keys, "delphi", "10.7.0.13", ""])
    done = CliRunner().invoke(cli, ["init", str(tmp_path / "hellas")], input=given)
    assert done.exit_code == 0, done.output
    for told in ("expected a name", "a private key", "nobody.pub: No such file", "duplicate key"):
        assert told in done.output
    assert "GMCANARY" not in done.output
    assert f"--approve operators --operator {ada} --operator {bob} --threshold 2" in done.output
    assert sorted(each.name for each in (tmp_path / "hellas/trust").iterdir()) == ["ada.pub", "bob.pub"]
    private.unlink()


@pytest.mark.rule("F3")
def test_one_operator_does_not_count_twice(tmp_path: Path) -> None:
    (ada,) = public_keys(tmp_path, "ada")
    more = ["--operator", ada, "--operator", ada, "--threshold", "2"]
    done = init(tmp_path / "hellas", BARE | {"--approve": "operators"}, *more)
    assert (done.exit_code, "duplicate key" in done.output) == (2, True), done.output


def test_without_a_terminal_all_missing_answers_are_named_at_once(tmp_path: Path) -> None:
    done = init(tmp_path / "hellas", {})
    assert done.exit_code == 2 and all(each in done.output for each in BARE)


@pytest.mark.parametrize("missing", BARE)
def test_without_a_terminal_each_missing_answer_is_named(tmp_path: Path, missing: str) -> None:
    done = init(tmp_path / "hellas", {each: said for each, said in BARE.items() if each != missing})
    assert (done.exit_code, missing in done.output) == (2, True)
    assert not (tmp_path / "hellas").exists()


@pytest.mark.parametrize(
    ("change", "code", "said"),
    [
        ({"--address": "not an address"}, 3, "expected an IP address or a host name"),
        ({"--domain": "no domain"}, 3, "mesh.yaml"),
        ({"--name": "../x"}, 2, "--name must be a name"),
        ({"--node": "N1"}, 2, "--node must be a name"),
        ({"--node": "n\u0456"}, 2, "--node must be a name"),
        ({"--approve": "operators"}, 2, "--operator KEY.pub"),
        (GITHUB | {"--forge": "gitea", "--controller": "ci"}, 2, "GitHub or GitLab"),
        ({"--origin": "http://git.example.org/hellas.git"}, 2, "--origin"),
        ({"--mailbox": "git://git.example.org/mailbox.git"}, 2, "--mailbox"),
        ({"--forge": "github", "--mailbox": BARE["--origin"]}, 2, "--mailbox"),
    ],
)
@pytest.mark.rule("S61", "F7")
def test_invalid_options_write_nothing(tmp_path: Path, change: dict[str, str], code: int, said: str) -> None:
    done = init(tmp_path / "hellas", BARE | change)
    assert (done.exit_code, said in done.output) == (code, True), done.output
    assert not (tmp_path / "hellas").exists()


def test_nonempty_directory_is_not_touched(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("mine")
    done = init(tmp_path, BARE)
    assert (done.exit_code, "is not empty" in done.output) == (2, True)
    assert file_contents(tmp_path) == {"notes.txt": b"mine"}


@pytest.mark.real
@pytest.mark.rule("C8")
@pytest.mark.parametrize("who", ["merge", "operators"])
def test_printed_commands_set_up_mesh(tmp_path: Path, who: str) -> None:
    require(shutil.which("ssh-keygen"), "ssh-keygen is not installed")
    git(tmp_path, "init", "-q", "--bare", "-b", "main", "origin.git")
    url = (tmp_path / "origin.git").as_uri()
    folder, root, key = tmp_path / "hellas", tmp_path / "delphi", tmp_path / "ada"
    more: list[str | Path] = []
    if who == "operators":
        command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "ada", "-f", str(key)]
        subprocess.run(command, check=True)
        more = ["--operator", tmp_path / "ada.pub"]
    done = init(folder, BARE | {"--origin": url, "--approve": who}, *more)
    assert done.exit_code == 0, done.output
    git(folder, "init", "-q", "-b", "main")
    git(folder, "remote", "add", "origin", url)
    line = next(each for each in done.output.splitlines() if each.startswith("  gitmesh genesis"))
    begun = gitmesh(*shlex.split(line)[1:], "--repo", folder, "--root", root)
    assert begun.exit_code == 0, begun.output
    if who == "operators":
        signed = gitmesh("trust", "sign", "--yes", "--repo", folder, "--key", key)
        assert signed.exit_code == 0, signed.output
    roles = open_root((folder / "trust/1.root.json").read_bytes()).root.roles
    assert (roles.approver.keys == roles.deployer.keys) is (who == "merge")
    line = next(each for each in begun.output.splitlines() if "gitmesh enrol delphi" in each)
    words = shlex.split(line.partition("gitmesh ")[2])
    enrolled = gitmesh(*words, "--root", root, "--no-pull")
    shown = re.search(r"(?:[a-z]{5}-){4}[a-z]{5}", enrolled.output)
    assert shown is not None, enrolled.output
    accepted = gitmesh("node", "accept", "delphi", "--repo", folder, "--fingerprint", shown[0])
    assert accepted.exit_code == 0, accepted.output
    assert gitmesh("check", "--repo", folder).exit_code == 0
    git(folder, "add", "-A")
    git(folder, "commit", "-q", "-m", "a new mesh")
    git(folder, "push", "-q", "origin", "main")
    if who == "merge":
        assert gitmesh("deploy", "--root", root).exit_code == 0
        assert gitmesh("pull", "--root", root).output.startswith("delphi: deploy 1: ")
    assert not [path for path in git(folder, "ls-files").split() if path.endswith((".key", ".token", ".age"))]


@pytest.mark.integration
@pytest.mark.parametrize("forge", ["github", "gitlab"])
@pytest.mark.system(except_for=["github"])
def test_controller_in_ci_is_not_assigned_to_a_node(tmp_path: Path, forge: str) -> None:
    assert init(tmp_path, GITHUB | {"--forge": forge, "--controller": "ci"}).exit_code == 0
    assert len([*tmp_path.glob(f".{forge}/**/deploy.yml")]) == 1
    assert not (tmp_path / "assignments/delphi/gitmesh-controller.yaml").exists()


@pytest.mark.system
def test_mailbox_instructions_include_disabling_actions(tmp_path: Path) -> None:
    """Nodes can push workflows to the mailbox, and only a setting on the forge keeps those from running."""
    texts = {
        "next steps": init(tmp_path / "hellas", GITHUB).output,
        "generated mesh.yaml": (tmp_path / "hellas/mesh.yaml").read_text(),
        "mailbox equals origin": init(tmp_path / "same", GITHUB | {"--mailbox": GITHUB["--origin"]}).output,
        "help": gitmesh("init", "--help").output,
    }
    for path in (
        "docs/how-to/git-hosts.md",
        "mesh-repo-template/mesh.yaml",
        "mesh-repo-template/README.md",
        "schemas/mesh.json",
    ):
        texts[path] = (PROJECT / path).read_text()
    advice = re.compile(r"[Dd]isable\s+Actions|Actions\s+disabled|CI\s+is\s+disabled")
    assert [name for name, text in texts.items() if not advice.search(text)] == []


@pytest.mark.parametrize("file", ["assignments/delphi/redis.yaml", "values/redis.yaml"])
def test_first_fix_for_a_missing_bundled_module_copies_it(tmp_path: Path, file: str) -> None:
    init(tmp_path, BARE)
    shutil.rmtree(tmp_path / "modules/redis")
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text("{}\n")
    (refusal,) = json.loads(gitmesh("check", "--format=json", "--repo", tmp_path).stdout)["refusals"]
    command = refusal["answers"][0]["command"]
    assert command == "gitmesh assign redis delphi"
    assert gitmesh(*command.split()[1:], "--repo", tmp_path).exit_code == 0
    assert gitmesh("check", "--repo", tmp_path).exit_code == 0
