"""The pre-receive hook, tested with real pushes: ref permissions and validation of main."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.real import PROJECT
from tests.repo.sshd import serve

pytestmark = pytest.mark.integration

HOOK = PROJECT / "hooks" / "pre-receive"
CHECK = f"""#!{sys.executable}
import sys
sys.path.insert(0, {str(PROJECT)!r})
from pathlib import Path
from gitmesh.repo.git.tree import open_tree
assert sys.argv[1:4] == ["check", "--repo", "."] and sys.argv[4] == "--revision", sys.argv
tree = open_tree(Path("."), sys.argv[5])
code = int(tree.files["mesh.yaml"].split()[1])
print(f"checked {{tree.commit}}: {{code}}")
sys.exit(code)
"""


def git(
    repo: Path, *arguments: str, env: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    named = {f"GIT_{who}_{what}": "x" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")}
    return subprocess.run(
        ["git", "-C", repo, *arguments],
        env={**os.environ, **named, **(env or {})},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.fixture
def served(tmp_path: Path) -> Path:
    repo = tmp_path / "served.git"
    assert git(tmp_path, "init", "-q", "--bare", "-b", "main", str(repo)).returncode == 0
    shutil.copy(HOOK, repo / "hooks" / "pre-receive")
    (repo / "hooks" / "pre-receive").chmod(0o755)
    check = tmp_path / "check"
    check.write_text(CHECK)
    check.chmod(0o755)
    git(repo, "config", "gitmesh.program", str(check))
    return repo


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    repo = tmp_path / "clone"
    git(tmp_path, "init", "-q", "-b", "main", str(repo))
    commit(repo, 0)
    return repo


def commit(repo: Path, code: int) -> str:
    """Create a commit for which the fake check exits with `code`."""
    (repo / "mesh.yaml").write_text(f"code: {code} #\n")
    git(repo, "add", ".")
    assert git(repo, "commit", "-q", "--allow-empty", "-m", "x").returncode == 0
    return git(repo, "rev-parse", "HEAD").stdout.strip()


def parentless_commit(repo: Path, message: str = "another") -> str:
    """Create a parentless commit, as nodes do."""
    return git(repo, "commit-tree", "-m", message, "HEAD^{tree}").stdout.strip()


def push(clone: Path, served: Path, *refs: str, **env: str) -> subprocess.CompletedProcess[str]:
    specs = [ref if ":" in ref else f"HEAD:{ref}" for ref in refs]
    return git(clone, "push", "--force", str(served), *specs, env=env)


@pytest.mark.rule("F7")
@pytest.mark.parametrize("own", ["answers/athens/sparta", "confirms/athens", "report/athens", "enrol/athens"])
def test_a_node_updates_its_own_refs(clone: Path, served: Path, own: str) -> None:
    ref = f"refs/gitmesh/{own}"
    assert push(clone, served, ref, GITMESH_NODE="athens").returncode == 0
    assert push(clone, served, f"{parentless_commit(clone)}:{ref}", GITMESH_NODE="athens").returncode == 0
    assert push(clone, served, f":{ref}", GITMESH_NODE="athens").returncode == 0


@pytest.mark.rule("F7")
@pytest.mark.parametrize(
    "ref",
    [
        *("refs/heads/main", "refs/heads/deploy", "refs/heads/athens", "refs/tags/v1"),
        *("refs/gitmesh/report/sparta", "refs/gitmesh/report/athens2", "refs/gitmesh/report/athens/x"),
        *(
            "refs/gitmesh/answers/sparta/athens",
            "refs/gitmesh/answers/athens",
            "refs/gitmesh/answers/athens/a/b",
        ),
        *("refs/gitmesh/sealed/athens", "refs/gitmesh/backup", "refs/gitmesh/reveal", "refs/gitmesh/fresh"),
        *("refs/gitmesh/node/athens", "refs/notes/athens", "refs/replace/" + "1" * 40),
    ],
)
def test_a_node_updates_nothing_else(clone: Path, served: Path, ref: str) -> None:
    done = push(clone, served, ref, GITMESH_NODE="athens")
    assert done.returncode != 0
    assert f"node athens may not update {ref}" in done.stderr
    assert git(served, "for-each-ref").stdout == ""


@pytest.mark.rule("F7")
def test_node_cannot_delete_or_bundle_foreign_refs(clone: Path, served: Path) -> None:
    assert push(clone, served, "refs/gitmesh/report/sparta", GITMESH_NODE="sparta").returncode == 0
    assert push(clone, served, ":refs/gitmesh/report/sparta", GITMESH_NODE="athens").returncode != 0
    both = push(clone, served, "refs/gitmesh/report/athens", "refs/heads/main", GITMESH_NODE="athens")
    assert both.returncode != 0
    names = git(served, "for-each-ref", "--format=%(refname)").stdout
    assert names == "refs/gitmesh/report/sparta\n"


@pytest.mark.rule("F7", "S60")
@pytest.mark.parametrize("vault", ["", "1"])
def test_row_60_a_machines_ref_is_one_commit_without_history(clone: Path, served: Path, vault: str) -> None:
    who = {"GITMESH_NODE": "delphi", "GITMESH_VAULT": vault}
    commit(clone, 0)
    git(clone, "tag", "-a", "-m", "x", "labelled", parentless_commit(clone))
    for new, said in (
        ("HEAD", "without history"),
        ("HEAD:mesh.yaml", "must point to a commit"),
        ("HEAD^{tree}", "must point to a commit"),
        ("labelled", "must point to a commit"),
    ):
        named = git(clone, "rev-parse", new).stdout.strip()
        done = push(clone, served, f"{named}:refs/gitmesh/report/delphi", **who)
        assert done.returncode != 0
        assert said in done.stderr
    assert git(served, "for-each-ref").stdout == ""
    assert git(served, "count-objects").stdout.startswith("0 objects")


@pytest.mark.rule("F7", "S60")
def test_row_60_answers_go_to_nodes_of_the_mesh_and_have_a_limit(clone: Path, served: Path) -> None:
    below = "refs/gitmesh/answers/athens"
    assert push(clone, served, f"{below}/Sparta", GITMESH_NODE="athens").returncode != 0
    many = [f"{below}/n{number}" for number in range(5)]
    git(served, "config", "gitmesh.answers", "4")
    done = push(clone, served, *many, GITMESH_NODE="athens")
    assert done.returncode != 0
    assert "more than 4 answer refs" in done.stderr
    assert push(clone, served, *many[:4], GITMESH_NODE="athens").returncode == 0
    assert push(clone, served, *many[:4], GITMESH_NODE="athens").returncode == 0
    assert push(clone, served, many[4], GITMESH_NODE="athens").returncode != 0
    git(served, "config", "gitmesh.answers", "10")
    push(clone, served, "refs/gitmesh/node/athens", "refs/gitmesh/node/sparta")
    done = push(clone, served, f"{below}/sparta", f"{below}/n9", GITMESH_NODE="athens")
    assert done.returncode != 0
    assert "n9, which is not a node" in done.stderr
    assert push(clone, served, f"{below}/sparta", GITMESH_NODE="athens").returncode == 0
    assert push(clone, served, f":{many[0]}", GITMESH_NODE="athens").returncode == 0


@pytest.mark.rule("F7", "G14")
def test_revoked_node_cannot_push(clone: Path, served: Path) -> None:
    for node in ("sparta", "athens"):
        git(served, "config", "--add", "gitmesh.revoked", node)
    done = push(clone, served, "refs/gitmesh/report/athens", GITMESH_NODE="athens")
    assert done.returncode != 0
    assert "node athens is revoked here" in done.stderr
    assert push(clone, served, "refs/gitmesh/report/athens2", GITMESH_NODE="athens2").returncode == 0
    assert push(clone, served, "refs/heads/main").returncode == 0


@pytest.mark.rule("F7")
@pytest.mark.parametrize("name", ["", "*", "a/b", "Athens", "athens ", "-a", "a\nb", "?thens", "[a]thens"])
def test_invalid_node_name_cannot_push(clone: Path, served: Path, name: str) -> None:
    for ref in ("refs/gitmesh/report/athens", "refs/heads/main"):
        done = push(clone, served, ref, GITMESH_NODE=name)
        assert done.returncode != 0
        assert "not a valid node name" in done.stderr


@pytest.mark.rule("F7")
def test_the_vault_updates_its_refs_and_its_nodes_own(clone: Path, served: Path) -> None:
    refs = ("sealed/athens", "sealed/sparta", "backup", "reveal/x", "report/delphi")
    for ref in refs:
        vault = push(clone, served, f"refs/gitmesh/{ref}", GITMESH_NODE="delphi", GITMESH_VAULT="1")
        assert vault.returncode == 0, vault.stderr
    for ref in (
        "refs/gitmesh/report/athens",
        "refs/heads/main",
        "refs/gitmesh/sealed/a/b",
        "refs/gitmesh/fresh",
    ):
        assert push(clone, served, ref, GITMESH_NODE="delphi", GITMESH_VAULT="1").returncode != 0


def test_an_operator_updates_what_the_controller_publishes(clone: Path, served: Path) -> None:
    commit(clone, 3)
    refs = ("refs/heads/deploy", "refs/gitmesh/fresh", "refs/gitmesh/node/athens", "refs/heads/a-branch")
    assert push(clone, served, *refs).returncode == 0


@pytest.mark.rule("F5")
def test_valid_commit_reaches_main(clone: Path, served: Path) -> None:
    new = git(clone, "rev-parse", "HEAD").stdout.strip()
    done = push(clone, served, "refs/heads/main")
    assert done.returncode == 0, done.stderr
    assert f"checked {new}: 0" in done.stderr
    assert git(served, "rev-parse", "main").stdout.strip() == new


@pytest.mark.rule("F5")
@pytest.mark.parametrize(("code", "said"), [(3, "does not resolve"), (1, "the check itself failed")])
def test_invalid_commit_cannot_reach_main(clone: Path, served: Path, code: int, said: str) -> None:
    push(clone, served, "refs/heads/main")
    before = git(served, "rev-parse", "main").stdout
    new = commit(clone, code)
    done = push(clone, served, "refs/heads/main", "refs/heads/beside")
    assert done.returncode != 0
    assert f"checked {new}: {code}" in done.stderr
    assert said in done.stderr
    assert git(served, "rev-parse", "main").stdout == before
    assert git(served, "cat-file", "-t", new).returncode != 0


@pytest.mark.rule("F5")
def test_main_cannot_be_deleted_or_updated_unchecked(clone: Path, served: Path) -> None:
    push(clone, served, "refs/heads/main")
    commit(clone, 3)
    assert push(clone, served, ":refs/heads/main").returncode != 0
    git(served, "config", "--unset", "gitmesh.program")
    nowhere = {"PATH": "/usr/bin:/bin"}
    done = push(clone, served, "refs/heads/main", **nowhere)
    assert done.returncode != 0
    assert "git config gitmesh.program" in done.stderr
    assert push(clone, served, "refs/heads/main", GITMESH="/nowhere/gitmesh").returncode != 0
    git(served, "config", "gitmesh.check", "off")
    assert push(clone, served, "refs/heads/main", **nowhere).returncode == 0


@pytest.mark.real
@pytest.mark.rule("F7")
def test_ssh_key_identifies_node(clone: Path, served: Path, tmp_path: Path) -> None:
    accounts = {
        "athens": "GITMESH_NODE=athens",
        "delphi": "GITMESH_NODE=delphi GITMESH_VAULT=1",
        "operator": "",
    }
    with serve(tmp_path / "sshd", accounts) as server:

        def attempt(account: str, ref: str) -> bool:
            command = " ".join(["ssh", "-o BatchMode=yes -o SendEnv=GITMESH_NODE", *server.options(account)])
            liar = {"GIT_SSH_COMMAND": command, "GITMESH_NODE": "sparta"}
            return git(clone, "push", "--force", server.url(served), f"HEAD:{ref}", env=liar).returncode == 0

        assert attempt("athens", "refs/gitmesh/report/athens")
        assert not attempt("athens", "refs/gitmesh/report/sparta")
        assert not attempt("athens", "refs/heads/main")
        assert not attempt("athens", "refs/gitmesh/sealed/athens")
        assert attempt("delphi", "refs/gitmesh/sealed/athens")
        assert not attempt("delphi", "refs/heads/main")
        assert attempt("operator", "refs/heads/main")
