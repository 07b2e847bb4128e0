"""A small mesh with an origin, a clone and three nodes, for commands that need keys."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from click.testing import CliRunner, Result

from gitmesh.cli.main import cli
from tests.cli.small_mesh import FILES, commit, git, write_mesh

NODES = ("delphi", "sparta", "athens")


def gitmesh(*arguments: str | Path) -> Result:
    """Run a gitmesh command in this process."""
    return CliRunner().invoke(cli, [str(each) for each in arguments])


@dataclass(frozen=True, slots=True)
class MeshSetup:
    """A mesh in `folder`: `origin.git` (also the mailbox), the clone `mesh`, and `nodes/<name>`."""

    folder: Path

    @classmethod
    def make(cls, folder: Path, files: dict[str, str] = FILES) -> MeshSetup:
        """Create, commit and push a mesh without running genesis."""
        begun = cls(folder)
        git(folder, "init", "-q", "--bare", "-b", "main", "origin.git")
        write_mesh(begun.mesh, files)
        text = (
            (begun.mesh / "mesh.yaml").read_text().replace("ssh://git@git.example.org/hellas.git", begun.url)
        )
        text = text.replace("ssh://git@git.example.org/mail.git", begun.url)
        (begun.mesh / "mesh.yaml").write_text(text)
        commit(begun.mesh)
        git(begun.mesh, "remote", "add", "origin", begun.url)
        begun.push()
        return begun

    @classmethod
    def enrolled(cls, folder: Path, nodes: tuple[str, ...] = NODES) -> MeshSetup:
        """Create a mesh, run genesis on delphi, enrol `nodes` and push, without deploying."""
        begun = cls.make(folder)
        done = begun.genesis()
        assert done.exit_code == 0, done.output
        for node in nodes:
            done = begun.enrol(node)
            assert done.exit_code == 0, done.output
        begun.push()
        return begun

    @property
    def mesh(self) -> Path:
        """The clone."""
        return self.folder / "mesh"

    @property
    def url(self) -> str:
        """The URL of origin."""
        return (self.folder / "origin.git").as_uri()

    def root(self, node: str) -> Path:
        """Return the directory that acts as the node's `/`."""
        return self.folder / "nodes" / node

    def push(self) -> None:
        """Commit everything in the clone and push it."""
        commit(self.mesh)
        git(self.mesh, "push", "-q", "-f", "origin", "main")

    def genesis(self, *options: str | Path) -> Result:
        return gitmesh("genesis", "--repo", self.mesh, "--root", self.root("delphi"), *options)

    def sha256(self) -> str:
        """Return the digest of the first trust root."""
        return gitmesh("genesis", "--show", "--repo", self.mesh).output.strip()

    def enrol(self, node: str, *options: str | Path) -> Result:
        """Enrol a node. Without options, write its keys to the clone."""
        more = options or ("--repo", self.mesh)
        pinned = ("--origin", self.url, "--root-sha256", self.sha256())
        return gitmesh("enrol", node, "--root", self.root(node), *pinned, *more)

    def deploy(self, *options: str | Path) -> Result:
        return gitmesh("deploy", "--root", self.root("delphi"), *options)

    def pull(self, node: str, *options: str) -> Result:
        return gitmesh("pull", "--root", self.root(node), *options)

    def status(self, *options: str) -> Result:
        return gitmesh("status", "--repo", self.mesh, *options)


def file_modes(folder: Path) -> dict[str, int]:
    """Return the mode of every file and directory below `folder`."""
    return {str(each.relative_to(folder)): each.lstat().st_mode & 0o7777 for each in folder.rglob("*")}


def file_contents(folder: Path) -> dict[str, bytes]:
    """Return the content of every file below `folder`, excluding `.git`."""
    found = (each for each in folder.rglob("*") if each.is_file() and ".git" not in each.parts)
    return {str(each.relative_to(folder)): each.read_bytes() for each in found}


def apply_edit(blob, edit):
    """Return `blob` after applying one of the `edits` of a suggested fix."""
    lines = blob.decode("utf-8-sig").split("\n")
    before = [*lines[: edit["line"] - 1], lines[edit["line"] - 1][: edit["column"] - 1]]
    after = [lines[edit["end_line"] - 1][edit["end_column"] - 1 :], *lines[edit["end_line"] :]]
    return ("\n".join(before) + edit["text"] + "\n".join(after)).encode()
