"""Node accounts on the mesh's bare repository: declarations, authorized_keys and access control."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import (
    AccountSpec,
    AccountsSpec,
    AssignmentSpec,
    Declaration,
    ProvisionSpec,
)
from gitmesh.core.model.frozen_text import ACCOUNTS_BEGIN, ACCOUNTS_END
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import Record
from gitmesh.core.plan.node_plan import plan_node
from gitmesh.core.resolve.resolver import resolve
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.adapters.git import FILE, HOOKS, account_line, grant
from gitmesh.host.node.policy import Policy
from gitmesh.host.providers.git_access import grant_accounts
from gitmesh.repo.git.objects import write_commit
from gitmesh.repo.git.transport import PushDeclinedError, RemoteError, Update, fetch, init_bare, push
from gitmesh.repo.load.commit import load
from tests.real import require
from tests.repo.sshd import Server, keypair, serve
from tests.template import template
from tests.world import NODES, World, git

pytestmark = pytest.mark.integration

REPO, SSH = "/srv/git/hellas.git", "/srv/git/.ssh"
HOOK = b"#!/bin/sh\nexit 0\n"
KEYS = {
    "athens": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM",
    "sparta": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBdTu5nYtvVIShvx4f7Y1r9NTkIv4vMwyDFGYJVwFi8V",
}
OPERATOR = f"# Ada, from her laptop\nrestrict {KEYS['athens'][:-1]}N ada\n"


def accounts(**nodes: str) -> AccountsSpec:
    return AccountsSpec(SSH, {node: AccountSpec(key) for node, key in nodes.items()})


@pytest.fixture
def root(tmp_path: Path) -> Iterator[RootDir]:
    """Yield a root directory with a bare repository and an .ssh directory."""
    (tmp_path / SSH[1:]).mkdir(parents=True, mode=0o700)
    git(tmp_path, "init", "-q", "--bare", str(tmp_path / REPO[1:]))
    with RootDir(tmp_path) as root:
        yield root


def authorized_keys(root: RootDir) -> str:
    return root.read(f"{SSH}/{FILE}").decode()


# --- declared accounts ---------------------------------------------------------------------------------

GIT_ASSIGNMENT = b"holds: [mesh-git]\nplace: {repo: /srv/git/hellas.git, ssh: /srv/git/.ssh}\n"
NODE = "keys:\n  sign: ed25519:{0}\n  seal: x25519:{0}\n  epoch: 1\n"


def mesh_of(**nodes: str) -> dict[str, bytes]:
    """Return the template with `gitmesh-git` on delphi and extra text appended to each node file."""
    files = template() | {"assignments/delphi/gitmesh-git.yaml": GIT_ASSIGNMENT}
    for number, (node, more) in enumerate(sorted(nodes.items())):
        keys = NODE.format("ABCDEF"[number] * 42 + "A=")
        files[f"nodes/{node}.yaml"] += (keys + more).encode()
    return files


def declared(files: dict[str, bytes]) -> dict[str, Declaration]:
    mesh, refusals = load(files)
    resolution = resolve(mesh, Record())
    assert [*refusals, *resolution.refusals] == []
    return build_declarations(resolution)


def declared_accounts(files: dict[str, bytes]) -> AccountsSpec | None:
    assignment = declared(files)["delphi"].assignments["gitmesh-git@delphi"]
    return assignment.provides["git-account"].accounts


@pytest.mark.rule("C6")
def test_each_node_with_a_git_key_gets_an_account() -> None:
    files = mesh_of(athens=f"  git: {KEYS['athens']}\n", sparta="", delphi=f"  git: {KEYS['sparta']}\n")
    nodes = {"athens": AccountSpec(KEYS["athens"]), "delphi": AccountSpec(KEYS["sparta"], vault=True)}
    assert declared_accounts(files) == AccountsSpec(SSH, nodes)


@pytest.mark.rule("C6", "G14")
def test_revoked_node_gets_no_account() -> None:
    files = mesh_of(athens=f"  git: {KEYS['athens']}\nstate: revoked\n", sparta=f"  git: {KEYS['sparta']}\n")
    found = declared_accounts(files)
    assert found is not None and set(found.nodes) == {"sparta"}


@pytest.mark.rule("C6")
def test_no_accounts_without_a_mesh_git_holder() -> None:
    files = mesh_of(athens=f"  git: {KEYS['athens']}\n")
    files["assignments/delphi/gitmesh-git.yaml"] = GIT_ASSIGNMENT.replace(b"holds: [mesh-git]\n", b"")
    assert declared_accounts(files) is None
    del files["assignments/delphi/gitmesh-git.yaml"]
    assert all("gitmesh-git@delphi" not in each.assignments for each in declared(files).values())


@pytest.mark.rule("C6", "G2")
def test_account_changes_appear_in_the_plan() -> None:
    before = declared(mesh_of(athens="", sparta=f"  git: {KEYS['sparta']}\n"))["delphi"]
    after = declared(mesh_of(athens=f"  git: {KEYS['athens']}\n", sparta=""))["delphi"]
    (planned,) = plan_node(before, after)
    assert planned.assignment == "gitmesh-git@delphi"
    assert planned.steps == (
        Step(Verb.CHANGE_PROVISION, "git-account", ("account of athens", "no account of sparta")),
    )


@pytest.mark.rule("S64")
def test_row_64_node_policy_restricts_the_accounts_path() -> None:
    spec = AssignmentSpec(
        "x", provides={"git-account": ProvisionSpec("git", location=REPO, accounts=accounts())}
    )
    declaration = Declaration("0" * 32, "hellas", "delphi", "::1", "/", assignments={"g@delphi": spec})
    vetoed = Policy(roots=("/srv/git/hellas.git",)).vetoed(declaration)
    assert vetoed == {"g@delphi": f"the path {SSH} is not allowed on this node"}
    assert Policy(roots=("/srv",)).vetoed(declaration) == {}


# --- authorized_keys -----------------------------------------------------------------------------------


@pytest.mark.rule("C6", "F7")
def test_authorized_keys_has_one_line_per_current_node(root: RootDir) -> None:
    assert grant(root, REPO, accounts(**KEYS), HOOK)
    lines = authorized_keys(root).splitlines()
    assert (lines[0], lines[-1]) == (ACCOUNTS_BEGIN, ACCOUNTS_END)
    assert [line.split()[-1] for line in lines[1:-1]] == ["athens", "sparta"]
    assert all(line.startswith('restrict,command="') for line in lines[1:-1])
    assert not grant(root, REPO, accounts(**KEYS), HOOK)
    assert grant(root, REPO, accounts(athens=KEYS["athens"]), HOOK)
    assert "sparta" not in authorized_keys(root)
    found = root.stat(f"{SSH}/{FILE}")
    assert found is not None and stat.S_IMODE(found.st_mode) == 0o600


@pytest.mark.rule("G12")
def test_manual_keys_are_kept_after_the_managed_block(root: RootDir) -> None:
    """sshd uses the first line with a key, so a manual line cannot widen a node's access."""
    own = OPERATOR.encode() + b"\xff\x85 no line of ours\r\n" + KEYS["athens"].encode()
    root.write(f"{SSH}/{FILE}", own, 0o640)
    grant(root, REPO, accounts(**KEYS), HOOK)
    grant(root, REPO, accounts(athens=KEYS["athens"]), HOOK)
    content = root.read(f"{SSH}/{FILE}")
    assert content.startswith(ACCOUNTS_BEGIN.encode()) and content.endswith(
        f"{ACCOUNTS_END}\n".encode() + own
    )
    found = root.stat(f"{SSH}/{FILE}")
    assert found is not None and stat.S_IMODE(found.st_mode) == 0o640
    grant(root, REPO, accounts(), HOOK)
    assert root.read(f"{SSH}/{FILE}") == f"{ACCOUNTS_BEGIN}\n{ACCOUNTS_END}\n".encode() + own


@pytest.mark.rule("C6")
@pytest.mark.real
def test_authorized_keys_is_owned_by_the_directory_owner(root: RootDir) -> None:
    require(os.geteuid() == 0, "only root gives files away")
    os.chown(root.path / SSH[1:], 4711, 4712)
    grant(root, REPO, accounts(**KEYS), HOOK)
    found = root.stat(f"{SSH}/{FILE}")
    assert found is not None and (found.st_uid, found.st_gid) == (4711, 4712)


@pytest.mark.rule("F7", "F6")
@pytest.mark.parametrize(
    ("node", "key"),
    [
        ('a"; touch /tmp/x; "', KEYS["athens"]),
        ("../athens", KEYS["athens"]),
        ("Athens", KEYS["athens"]),
        ("athens\n", KEYS["athens"]),
        ("athens", f"{KEYS['athens']}\nssh-ed25519 AAAA"),
        ("athens", 'command="sh" ' + KEYS["athens"]),
        ("athens", "ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAAAgQ"),
        ("athens", KEYS["athens"][:-1]),
        ("athens", ""),
    ],
)
def test_node_names_and_keys_cannot_inject_commands(root: RootDir, node: str, key: str) -> None:
    root.write(f"{SSH}/{FILE}", OPERATOR.encode(), 0o600)
    given = accounts(**{node: key, "sparta": KEYS["sparta"]})
    try:
        grant(root, REPO, given, HOOK)
    except RejectedError:
        assert authorized_keys(root) == OPERATOR
    else:
        assert authorized_keys(root).count("restrict,command=") == 2
        assert authorized_keys(root).count("\n") == 4 + OPERATOR.count("\n")
        assert f"{KEYS['athens']} athens\n" in authorized_keys(root)


@pytest.mark.rule("F7", "F6")
@pytest.mark.parametrize("repo", ["/srv/git/x';id;'", "/srv/a b", "/srv/../etc", "srv", "/srv/$HOME", "/-x"])
def test_shell_unsafe_repository_path_is_rejected(root: RootDir, repo: str) -> None:
    with pytest.raises(RejectedError, match="not safe in a shell command"):
        grant(root, repo, accounts(**KEYS), HOOK)


@pytest.mark.rule("F7")
def test_one_key_for_two_nodes_is_refused(root: RootDir) -> None:
    with pytest.raises(RejectedError, match="athens and sparta have the same git key"):
        grant(root, REPO, accounts(athens=KEYS["athens"], sparta=f"{KEYS['athens']} again"), HOOK)


@pytest.mark.rule("F6", "S36")
@pytest.mark.parametrize("trick", ["link", "hard link", "folder", "no folder", "no repository", "no end"])
def test_row_36_unsafe_accounts_file_is_reported_and_not_written(root: RootDir, trick: str) -> None:
    file, other = root.path / SSH[1:] / FILE, root.path / "other"
    other.write_text("keep")
    match trick:
        case "link":
            file.symlink_to(other)
        case "hard link":
            os.link(other, file)
        case "folder":
            file.mkdir()
        case "no folder":
            file.parent.rmdir()
        case "no repository":
            shutil.rmtree(root.path / REPO[1:])
        case _:
            file.write_text(f"{ACCOUNTS_BEGIN}\n{OPERATOR}")
    spec = AssignmentSpec(
        "x", provides={"git-account": ProvisionSpec("git", location=REPO, accounts=accounts(**KEYS))}
    )
    declaration = Declaration("0" * 32, "hellas", "delphi", "::1", "/", assignments={"g@delphi": spec})
    granted = grant_accounts(root, declaration, {"g@delphi"})
    assert granted.changes == []
    ((whose, why),) = granted.failed
    assert whose == "g@delphi" and why.startswith("could not update the nodes' git accounts: ")
    assert other.read_text() == "keep"
    assert trick != "no end" or file.read_text() == f"{ACCOUNTS_BEGIN}\n{OPERATOR}"
    assert grant_accounts(root, declaration, set()).failed == []


# --- access control ------------------------------------------------------------------------------------


@dataclass(frozen=True)
class SshMesh:
    """A mesh hosted on delphi, behind a real sshd that uses the generated authorized_keys."""

    world: World
    server: Server

    @property
    def machine(self) -> Path:
        return self.world.root("delphi")

    def pull(self) -> None:
        """Pull on delphi and install its authorized_keys in sshd, with paths adjusted for the test."""
        assert self.world.pull("delphi").failed == []
        lines = (self.machine / SSH[1:] / FILE).read_text()
        served = lines.replace("/srv/git", str(self.machine / "srv/git"))
        (self.server.folder / "authorized_keys").write_text(served)

    def deploy(self) -> None:
        self.world.commit_push()
        self.world.deploy(self.world.pass_time(60))
        self.pull()

    def pushes(self, node: str, ref: str, files: dict[str, bytes] | None = None) -> bool:
        """Return whether the node's key can push a commit to `ref`."""
        own = self.world.folder / f"{node}-own.git"
        init_bare(own)
        new = write_commit(own, files or {"x.json": os.urandom(8)}, (), message="x", when=1, author=node)
        update = [Update(ref, new, None, force=True)]
        try:
            push(own, self.url, update, access=self.world.installed(node).access())
        except (PushDeclinedError, RemoteError):
            return False
        return True

    @property
    def url(self) -> str:
        return self.server.url(self.world.bare)

    def ssh(self, node: str, *command: str) -> subprocess.CompletedProcess[str]:
        who = self.url.removeprefix("ssh://").partition("/")[0].partition(":")[0]
        options = ("-o", "BatchMode=yes", "-p", str(self.server.port), *self.server.options(node))
        return subprocess.run(
            ["ssh", *options, who, *command],
            capture_output=True,
            text=True,
            check=False,
            stdin=subprocess.DEVNULL,
            timeout=60,
        )


@pytest.fixture
def granted(tmp_path: Path) -> Iterator[SshMesh]:
    (tmp_path / "world").mkdir()
    world = World.begin(tmp_path / "world")
    place = world.root("delphi") / "srv/git"
    (place / ".ssh").mkdir(parents=True, mode=0o700)
    world.bare.rename(place / "hellas.git")
    world.bare.symlink_to(place / "hellas.git")
    world.write("assignments/delphi/gitmesh-git.yaml", GIT_ASSIGNMENT.decode())
    with serve(tmp_path / "sshd", {}) as server:
        found = SshMesh(world, server)
        for node in NODES:
            world.edit(
                f"nodes/{node}.yaml", ["keys", "git"], " ".join(keypair(server.folder, node).split()[:2])
            )
            settings = f"IdentityFile {server.folder / node}\nIdentitiesOnly yes\nConnectTimeout 5\n"
            known = f"UserKnownHostsFile {server.folder / 'known_hosts'}\nGlobalKnownHostsFile none\n"
            (world.root(node) / "etc/gitmesh/ssh_config").write_text(settings + known)
        found.deploy()  # delphi reads its own disk, then grants the others access
        for node in NODES:
            file = world.root(node) / "etc/gitmesh/node.yaml"
            file.write_text(file.read_text().replace(world.origin, found.url))
        yield found


@pytest.mark.real
@pytest.mark.rule("C6", "F7")
def test_node_key_can_push_only_its_own_refs(granted: SshMesh) -> None:
    for node in NODES:
        pulled = granted.world.pull(node)
        assert (pulled.stale, pulled.failed, pulled.seq) == ("", [], 1)
    assert granted.pushes("athens", "refs/gitmesh/report/athens")
    for ref in (
        *("refs/gitmesh/report/sparta", "refs/gitmesh/sealed/athens", "refs/gitmesh/backup"),
        *("refs/heads/main", "refs/heads/deploy", "refs/gitmesh/fresh", "refs/gitmesh/approval"),
    ):
        assert not granted.pushes("athens", ref), ref
    assert granted.pushes("delphi", "refs/gitmesh/sealed/athens")
    assert not granted.pushes("delphi", "refs/heads/main")


@pytest.mark.real
@pytest.mark.rule("C6", "G14")
def test_revoked_node_loses_access_after_provider_pull(granted: SshMesh) -> None:
    world = granted.world
    assert granted.pushes("athens", "refs/gitmesh/report/athens")
    world.edit("nodes/athens.yaml", ["state"], "revoked")
    granted.deploy()
    assert not granted.pushes("athens", "refs/gitmesh/report/athens")
    own = world.folder / "reads.git"
    init_bare(own)
    with pytest.raises(RemoteError, match="denied"):
        fetch(own, granted.url, ["refs/heads/deploy"], access=world.installed("athens").access())
    assert granted.pushes("sparta", "refs/gitmesh/report/sparta")


@pytest.mark.real
@pytest.mark.rule("F7")
def test_a_key_opens_no_shell_and_no_other_repository(granted: SshMesh) -> None:
    other = granted.world.folder / "other.git"
    git(granted.world.folder, "init", "-q", "--bare", str(other))
    for command in (
        *((), ("sh",), ("id",), ("git-upload-archive", "'x'"), ("git", "upload-pack", "'x'")),
        *(("git-shell",), ("git-upload-pack;id",), ("cat", "/etc/passwd")),
    ):
        done = granted.ssh("athens", *command)
        assert done.returncode != 0
        assert done.stdout == ""
        assert "no shell" in done.stderr
    own = granted.world.folder / "reads.git"
    init_bare(own)
    asked = granted.server.url(other)
    found = fetch(own, asked, ["refs/heads/deploy"], access=granted.world.installed("athens").access())
    assert found == {"refs/heads/deploy": granted.world.refs()["refs/heads/deploy"]}
    assert not granted.ssh("athens", f"git-receive-pack '{other}; id'").stdout.startswith("uid")
    assert git(other, "for-each-ref") == ""


@pytest.mark.real
@pytest.mark.rule("F7", "S30")
def test_row_30_repository_config_cannot_bypass_the_hook(granted: SshMesh) -> None:
    git(granted.world.bare, "config", "core.hooksPath", "/nowhere")
    assert not granted.pushes("athens", "refs/heads/main")
    assert granted.pushes("athens", "refs/gitmesh/report/athens")
    shutil.rmtree(granted.world.bare / HOOKS)
    assert not granted.pushes("athens", "refs/gitmesh/report/athens")
    assert granted.world.pull("athens").stale == ""
    granted.pull()
    assert granted.pushes("athens", "refs/gitmesh/report/athens")


@pytest.mark.real
@pytest.mark.rule("S60")
@pytest.mark.system
def test_row_60_push_size_is_limited(granted: SshMesh) -> None:
    world = granted.world
    before = world.refs()
    size = int(git(world.bare, "count-objects", "-v").split()[3])
    flood = {f"{number}.json": os.urandom(1 << 20) for number in range(17)}
    assert not granted.pushes("athens", "refs/gitmesh/report/athens", flood)
    assert world.refs() == before
    assert int(git(world.bare, "count-objects", "-v").split()[3]) == size
    del flood["0.json"], flood["1.json"]
    assert granted.pushes("athens", "refs/gitmesh/report/athens", flood)


def test_account_line_matches_the_documentation() -> None:
    from tests.real import PROJECT

    shown = (PROJECT / "docs/how-to/manual-setup.md").read_text()
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM"
    assert account_line(REPO, "athens", AccountSpec(key)).replace(key, "ssh-ed25519 AAAA…") in shown
