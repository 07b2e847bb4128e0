"""Nodes pull over ssh with separate accounts, from a bare repository with the gitmesh hook (F7)."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from gitmesh.host.node.outbox import send
from gitmesh.repo.git.transport import PushDeclinedError, RepoError
from tests.host.settled_mesh import origin_offline, run_pull
from tests.real import PROJECT
from tests.repo.sshd import Server, serve
from tests.world import NODES, World


@dataclass(frozen=True)
class SshMesh:
    """A mesh whose nodes reach origin over ssh only."""

    world: World
    server: Server

    def account(self, node: str, account: str) -> None:
        """Configure the node's ssh to use the key of `account`."""
        folder = self.server.folder
        text = (
            f"IdentityFile {folder / account}\nIdentitiesOnly yes\nConnectTimeout 5\n"
            f"UserKnownHostsFile {folder / 'known_hosts'}\nGlobalKnownHostsFile none\n"
        )
        (self.world.root(node) / "etc/gitmesh/ssh_config").write_text(text)


@pytest.fixture
def served(tmp_path: Path) -> Iterator[SshMesh]:
    accounts = {node: f"GITMESH_NODE={node}" for node in NODES}
    accounts["delphi"] += " GITMESH_VAULT=1"
    (tmp_path / "world").mkdir()
    world = World.begin(tmp_path / "world")
    world.deploy()
    hook = world.bare / "hooks/pre-receive"
    shutil.copy(PROJECT / "hooks/pre-receive", hook)
    hook.chmod(0o755)
    with serve(tmp_path / "sshd", accounts) as server:
        found = SshMesh(world, server)
        for node in NODES:
            found.account(node, node)
            file = world.root(node) / "etc/gitmesh/node.yaml"
            file.write_text(file.read_text().replace(world.origin, server.url(world.bare)))
        yield found


@pytest.mark.real
@pytest.mark.rule("F7", "E1")
def test_each_node_pulls_and_writes_only_its_own_refs(served: SshMesh) -> None:
    world = served.world
    before = world.refs()
    for node, own in (
        ("delphi", {"report/delphi", "sealed/athens", "sealed/sparta", "backup"}),
        ("sparta", {"report/sparta"}),
        ("athens", {"report/athens"}),
    ):
        pulled = world.pull(node)
        assert (pulled.stale, pulled.seq) == ("", 1)
        after = world.refs()
        changed = {ref.removeprefix("refs/gitmesh/") for ref in after if after[ref] != before.get(ref)}
        assert changed == own
        before = after
    assert (world.root("sparta") / "run/gitmesh/secrets/postgres@sparta").is_dir()
    refs = world.refs()
    assert world.pull("athens").new == []
    assert world.refs() == refs


@pytest.mark.real
@pytest.mark.rule("F7")
def test_another_nodes_ref_is_declined(served: SshMesh) -> None:
    world = served.world
    world.pull("athens")
    refs = world.refs()
    installed = world.installed("athens")
    cache = world.root("athens") / "var/lib/gitmesh/git"
    for ref in ("refs/gitmesh/report/sparta", "refs/gitmesh/sealed/athens", "refs/heads/main"):
        with pytest.raises(PushDeclinedError) as raised:
            send(
                cache,
                installed.mailbox,
                {ref: {"x.json": b"{}"}},
                node="athens",
                now=world.now,
                access=installed.access(),
            )
        assert f"node athens may not update {ref}" in str(raised.value)
    assert world.refs() == refs


@pytest.mark.real
@pytest.mark.rule("F7")
def test_push_with_wrong_account_reports_the_refusal(served: SshMesh) -> None:
    served.account("athens", "sparta")
    done = run_pull(served.world, "athens")
    assert done.exit_code == 1
    refused = "gitmesh: refused: node sparta may not update refs/gitmesh/report/athens"
    assert f"mailbox: the push failed: {refused}" in done.output
    served.account("athens", "athens")
    assert served.world.pull("athens").failed == []
    assert "refs/gitmesh/report/athens" in served.world.refs()


@pytest.mark.real
@pytest.mark.rule("F7", "E2")
def test_node_without_an_account_keeps_its_services(served: SshMesh) -> None:
    world = served.world
    world.pull("athens")
    served.account("athens", "stranger")
    done = run_pull(world, "athens")
    assert done.exit_code == 75 and "keeps running deploy 1" in done.output
    served.account("athens", "athens")
    served.server.know("stranger")
    done = run_pull(world, "athens")
    assert done.exit_code == 75 and "host key" in done.output
    served.server.know("host")
    assert world.pull("athens").stale == ""


@pytest.mark.integration
def test_user_ssh_config_is_the_default(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    assert world.installed("athens").access().ssh == ()
    (world.root("athens") / "etc/gitmesh/ssh_config").write_text("")
    assert shlex.join(world.installed("athens").access().ssh).startswith("-F /")
    with origin_offline(world), pytest.raises(RepoError):
        world.pull("athens")
