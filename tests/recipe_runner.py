"""Run the recipes in `docs/` as written, against a mesh with simulated operators.

A line such as `# on athens` selects the machine for the following commands. Each machine has a home folder,
and each node a root folder. `sudo` grants no privileges, and `gitmesh` gets `--root` if the command supports
it. An operator's `deploy` gets a pseudo-terminal. Like `--sync`, it pushes but does not wait, because the
test runs the controller and the nodes.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from gitmesh.trust.root import open_root
from tests.host.settled_mesh import copy_of
from tests.images.local_registry import SKOPEO_SETTINGS, confine_skopeo
from tests.real import PROJECT
from tests.trust.ssh_operators import operator
from tests.world import NODES, World, git

PLACES = {
    "the controller": "delphi",
    "the vault's node": "delphi",
    "the new machine": "new-athens",
    "the new delphi": "new-delphi",
    "thebes": "thebes",
    "athens": "athens",
    "delphi": "delphi",
    "sparta": "sparta",
}
GITMESH = """\
#!/bin/sh
case $1 in genesis|enrol|pull|deploy|vault|restore)
    [ -n "$TEST_ROOT" ] && set -- "$@" --root "$TEST_ROOT"
esac
case " $* " in *" --sync "*|" sync --commit "*|" deploy ")
    skip_wait='from gitmesh.cli.output import sync
sync.sync_with_progress = lambda *_, **__: sync.SyncOutput("", dict(), 0);'
esac
program="${{skip_wait}}from gitmesh.cli.main import main; main()"
if [ "$*" = deploy ]; then
    on_terminal='import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))'
    echo y | "{python}" -c "$on_terminal" "{python}" -c "$program" deploy
    exit
fi
exec "{python}" -c "$program" "$@"
"""


SUDO = """\
#!/bin/bash
given=("${@/#\\/etc\\//$TEST_ROOT/etc/}")
exec "${given[@]/#\\/var\\//$TEST_ROOT/var/}"
"""
"""A fake sudo that maps `/etc` and `/var` into the machine's folder."""


@dataclass
class RecipeRunner:
    """A mesh and its operators. `said` collects all output, and `names` holds the recipes' variables."""

    world: World
    said: str = ""
    names: dict[str, str] = field(default_factory=dict)

    @classmethod
    def begin(cls, folder: Path, first_port: int = 1100, *, postgres: str = "") -> RecipeRunner:
        """Deploy a mesh with approval by merge, and generate the operators' SSH keys.

        `postgres` replaces the tag of the template's PostgreSQL.
        """
        world = World.begin(folder / "world", int(time.time()))
        if postgres:
            image = f"docker.io/library/postgres:{postgres}@sha256:{'0' * 64}"
            world.edit("modules/postgres/module.yaml", ["containers", "postgres", "image"], image)
        # Avoid the default port, which a concurrent demo's PostgreSQL may use.
        world.edit("nodes/sparta.yaml", ["ports"], {"from": first_port, "to": first_port + 99})
        world.commit_push("ports that no demo has")
        house = cls(world)
        house._programs()
        you, keys = house.home("you"), house.home("you") / "keys"
        keys.mkdir(mode=0o700)
        for name in ("alice", "bob", "carol", "dave", "new"):
            operator(keys, name)
        for name, whose in (("you", "alice"), ("bob", "bob")):
            ssh = house.home(name) / ".ssh"
            ssh.mkdir(mode=0o700)
            for suffix in ("", ".pub"):
                shutil.copy2(keys / f"{whose}{suffix}", ssh / f"id_ed25519{suffix}")
        etc = world.root("delphi") / "etc/gitmesh"
        shutil.move(etc / "root.key", keys / "root.key")
        shutil.move(etc / "recovery.age", you / "recovery.age")
        shutil.copy2(you / "recovery.age", house.home("delphi") / "recovery.age")
        git(house.home("bob"), "clone", "-q", world.origin, "mesh")
        git(world.mesh, "fetch", "-q")
        git(world.mesh, "branch", "-q", "--set-upstream-to=origin/main")
        root = world.trusted_root()
        house.names = {
            "ORIGIN": world.origin,
            "MESH": root.mesh,
            "ROOT": open_root((world.mesh / "trust/1.root.json").read_bytes()).digest,
            "LOST": root.recovery.age[0],
            "OLDROOT": root.roles.root.keys[0],
            "CAROL": operator_fingerprint(keys / "carol.pub"),
        }
        world.deploy()
        house.pull(*NODES)
        return house

    def copied(self, folder: Path) -> RecipeRunner:
        """Return a copy of the mesh and its operators in `folder`."""
        world = copy_of(self.world, folder)
        git(folder / "homes/bob/mesh", "remote", "set-url", "origin", world.origin)
        for key in ("origin", "mailbox"):
            world.edit("mesh.yaml", [key], world.origin)
        world.commit_push("it is elsewhere")
        return RecipeRunner(world, self.said, {**self.names, "ORIGIN": world.origin})

    def home(self, name: str) -> Path:
        """Return the home of an operator or machine, creating it if necessary."""
        path = self.world.folder / "homes" / name
        path.mkdir(parents=True, exist_ok=True)
        path.chmod(0o700)
        if not (path / SKOPEO_SETTINGS).exists():  # a test may have added its own registry
            confine_skopeo(path)
        return path

    def guard(self) -> None:
        """Install the git hooks, so that a recipe fails if it needs a push that they reject."""
        git(self.world.bare, "config", "core.hooksPath", str(PROJECT / "hooks"))
        git(self.world.bare, "config", "gitmesh.program", str(self.world.folder / "bin/gitmesh"))

    def _programs(self) -> None:
        programs = self.world.folder / "bin"
        programs.mkdir()
        (programs / "gitmesh").write_text(GITMESH.format(python=sys.executable))
        (programs / "sudo").write_text(SUDO)
        for each in programs.iterdir():
            each.chmod(0o755)

    def run(self, block: str) -> None:
        """Run each part of a block on its machine, answering yes to all prompts."""
        for place, lines in split_by_machine(block):
            if place == "each node":
                self.run("".join(f"# on {node}\n{lines}" for node in NODES))
                continue
            self._carry(place)
            result = subprocess.run(
                ["bash", "-euo", "pipefail", "-c", lines],
                cwd=self._folder(place),
                env=self._environment(place),
                input="y\n" * 9,
                capture_output=True,
                text=True,
            )
            assert result.returncode == 0, f"on {place}:\n{lines}\n{result.stdout}{result.stderr}"
            self.said += result.stdout
            self._listen(result.stdout)

    def _folder(self, place: str) -> Path:
        if place == "your machine":
            return self.world.mesh
        return self.home("bob") / "mesh" if place == "bob's machine" else self.home(PLACES[place])

    def _environment(self, place: str) -> Mapping[str, str]:
        name = {"your machine": "you", "bob's machine": "bob"}.get(place) or PLACES[place]
        path = f"{self.world.folder / 'bin'}:{os.environ['PATH']}"
        git = {f"GIT_{who}_{what}": f"{name}@example.org" for who in ("AUTHOR", "COMMITTER") for what in
               ("NAME", "EMAIL")}  # fmt: skip
        root = str(self.world.root(name)) if place in PLACES else ""
        return {
            **os.environ,
            **git,
            **self.names,
            "PATH": path,
            "HOME": str(self.home(name)),
            "TEST_ROOT": root,
        }

    def _carry(self, place: str) -> None:
        """Copy tokens and keys between machines, as an operator would."""
        for name, there, here in (
            ("athens.token", "you", "new-athens"),
            ("thebes.token", "you", "thebes"),
            ("delphi.token", "you", "new-delphi"),
            ("recovery.age", "you", "new-delphi"),
            ("vault.json", "delphi", "you"),
            ("vault.json", "new-delphi", "you"),
        ):
            source = self.world.folder / "homes" / there / name  # `home` would recreate a lost machine
            if source.exists() and place != "bob's machine":
                shutil.copy2(source, self.home(here) / name)

    def _listen(self, said: str) -> None:
        """Capture printed fingerprints and keys as variables for later commands."""
        if found := re.search(r"^\s+([a-z]{5}(?:-[a-z]{5}){4})$", said, re.MULTILINE):
            self.names["FINGERPRINT"] = found[1]
        if found := re.search(r"^  ([0-9a-f]{64})$", said, re.MULTILINE):
            self.names["ROOT"] = found[1]
        if found := re.search(r"^(ed25519:\S+)$", said, re.MULTILINE):
            self.names["DEPLOYER"] = found[1]

    def pull(self, *nodes: str) -> None:
        """Pull on the nodes at the real current time."""
        for node in nodes:
            self.world.pull(node, int(time.time()))

    def status(self) -> str:
        """Return the output of `gitmesh status`, ignoring its exit code."""
        before = len(self.said)
        self.run("# on your machine\ngitmesh status || true\n")
        return self.said[before:]

    def approve_alone(self) -> None:
        """Make alice, the operator on "your machine", the only approver."""
        self.run("""\
# on your machine
gitmesh trust approvers --add ~/keys/alice.pub --threshold 1 --key ~/keys/root.key
git add trust && git commit -qm 'You approve' && git push -q
gitmesh approve --key ~/.ssh/id_ed25519 --yes
# on the controller
sudo gitmesh deploy
""")
        self.pull(*NODES)


def sections(page: str) -> dict[str, list[str]]:
    """Return the shell blocks of a page in `docs/` by second-level heading, including its subsections."""
    parts = re.split(r"^## (.+)\n", (PROJECT / "docs" / page).read_text(), flags=re.MULTILINE)
    return {
        title: re.findall(r"^```sh\n(.*?)^```", body, re.MULTILINE | re.DOTALL)
        for title, body in zip(parts[1::2], parts[2::2], strict=True)
    }


def recipes() -> dict[str, list[str]]:
    """Return the how-to sections whose commands start with `# on PLACE`, by heading.

    Headings are unique across pages, so a recipe can move to another page without changes to its tests.
    """
    found: dict[str, list[str]] = {}
    for page in sorted((PROJECT / "docs/how-to").glob("*.md")):
        for title, blocks in sections(f"how-to/{page.name}").items():
            if blocks and blocks[0].startswith("# on "):
                assert title not in found, f"two recipes have the heading {title!r}"
                found[title] = blocks
    return found


def as_script(block: str) -> str:
    """Return a guide's commands for a shell without a terminal, as deploy-change.md tells scripts to."""
    return re.sub(r"(?m)^gitmesh deploy$", "gitmesh sync --commit", block)


def operator_fingerprint(path: Path) -> str:
    """Return the key's fingerprint from `ssh-keygen -l`."""
    said = subprocess.run(["ssh-keygen", "-l", "-f", str(path)], check=True, capture_output=True, text=True)
    return said.stdout.split()[1]


def split_by_machine(block: str) -> list[tuple[str, str]]:
    """Return the (machine, commands) parts of a block, in order."""
    parts = re.split(r"^# on ([^,\n]+).*\n", block, flags=re.MULTILINE)
    assert not parts[0].strip(), f"commands before `# on …`: {parts[0]}"
    return list(zip(parts[1::2], parts[2::2], strict=True))
