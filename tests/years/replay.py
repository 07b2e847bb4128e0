"""Run a release's documented recipes on its archived mesh, with that release's code or the current one.

Every recipe starts from the same copy of the mesh. Its shell has only git and a few file tools. Commands that
reach for a server are noted instead, and `--sync` ends after its push.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from gitmesh.app.keys.first_keys import first_root_digest
from tests.images.local_registry import confine_skopeo, serving
from tests.real import PROJECT, require
from tests.recipe_runner import PLACES, RecipeRunner, as_script, split_by_machine
from tests.trust.ssh_operators import operator
from tests.world import NODES, World, git
from tests.years.released import HERE, unpack
from tests.years.released_programs import REVISIONS

Result = dict[str, Any]
"""A command's `arguments`, with either the server that it `needs`, or its `exit` code, JSON `keys`
and whether it `pushes` to main."""

_BLOCK = re.compile(r"^ *```(sh|console)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
_SHELL_TOOLS = ("cat", "chmod", "cp", "dirname", "git", "mkdir", "sed")
_SERVER_TOOLS = ("ssh", "podman", "docker", "systemctl", "journalctl", "sudo", "restic", "gh")
_NEEDS = 'printf %s "${0##*/}" > "$REPLAY_NEEDS"; exit 255'
_REGISTRIES = ("registry.example.org", "ghcr.io/example")
_FILES = {
    "mesh/webhook.txt": "https://hooks.example.org/alerts\n",
    "mesh/heartbeat.txt": "https://monitor.example.org/ping\n",
    "mesh/password.txt": "not a real one\n",
    "homes/you/dns.env": "CF_DNS_API_TOKEN=not-a-real-one\n",
    "homes/you/notes/.env": "TZ=UTC\n",
    "homes/you/forge/compose.yaml": "services:\n  wiki:\n    image: ghcr.io/example/shop:1.4\n",
}
"""The operator's files that recipes name."""
_NOTES = f"""\
module: notes
containers:
  web: {{image: 'registry.example.org/shop:v41@sha256:{"0" * 64}'}}
"""
_PREPARATION = """\
gitmesh assign miniflux@athens --pin database=postgres@sparta
gitmesh assign notes@athens
git add -A && git commit -m 'Add the services that recipes name' && git push
# on the controller
gitmesh deploy
"""


def documented_recipes(release: str) -> dict[str, str]:
    """Return the commands of each tutorial, and of each section of the README and the guides."""
    listing = (
        "ls-tree",
        "-r",
        "--name-only",
        REVISIONS[release],
        "README.md",
        "docs/tutorial",
        "docs/how-to",
    )
    pages = subprocess.run(["git", *listing], cwd=PROJECT, capture_output=True, text=True)
    require(pages.returncode == 0, f"this clone lacks release {release} (git fetch --unshallow)")
    recipes = {}
    for page in pages.stdout.split():
        text = git(PROJECT, "show", f"{REVISIONS[release]}:{page}")
        parts = [text] if "tutorial" in page else re.split(r"^## (.+)\n", text, flags=re.MULTILINE)
        for title, body in zip(["", *parts[1::2]], parts[::2], strict=True):
            if "gitmesh " in (script := _join_blocks(body)):
                recipes[f"{page.removeprefix('docs/')}: {title}".removesuffix(": ")] = script
    return recipes


def _join_blocks(markdown: str) -> str:
    script = ""
    for language, block in _BLOCK.findall(markdown):
        lines = textwrap.dedent(block)
        if script and "# on " in script and not lines.startswith("# on "):
            script += "# on your machine\n"
        script += lines if language == "sh" else "".join(re.findall(r"^\$ (.*\n)", lines, re.MULTILINE))
    return as_script(script)


@dataclass
class Replay:
    """The archived mesh of a release in `folder`, and the program that listens at `socket`."""

    folder: Path
    socket: Path
    runner: RecipeRunner
    registries: str

    def run(self, script: str, skipped: Sequence[Result] = ()) -> list[Result]:
        """Return the result of each gitmesh command in `script`, except that `skipped` ones do not run."""
        shutil.rmtree(self.runner.world.folder)
        subprocess.run(["cp", "-a", self.folder / "prepared", self.runner.world.folder], check=True)
        return self.run_in_place(script, skipped)

    def run_in_place(self, script: str, skipped: Sequence[Result] = ()) -> list[Result]:
        runner = RecipeRunner(self.runner.world, names=dict(self.runner.names))
        for name in ("log", "transcript"):
            (self.folder / name).write_text("")
        runner.names["REPLAY_SKIPPED"] = json.dumps(skipped)
        for place, lines in split_by_machine(f"# on your machine\n{script}"):
            for each in NODES if place == "each node" else [place]:
                if lines.strip():
                    self._run_on(runner, each, lines)
        return [json.loads(line) for line in (self.folder / "log").read_text().splitlines()]

    def _run_on(self, runner: RecipeRunner, place: str, lines: str) -> None:
        runner._carry(place)
        environment = dict(runner._environment(place))
        confine_skopeo(Path(environment["HOME"]), self.registries)
        environment |= {
            "PATH": str(self.folder / "shell"),
            "REPLAY_PATH": f"{self.folder / 'stubs'}:{environment['PATH']}",
            "TEST_ROOT": environment["TEST_ROOT"] or str(runner.home("laptop")),
        }
        with (self.folder / "transcript").open("a") as output:
            subprocess.run(
                [shutil.which("bash"), "-c", lines],
                cwd=runner._folder(place), env=environment,
                stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False,
            )  # fmt: skip
        # Commands print JSON here, so give the runner each string on a line, as it expects them.
        runner._listen(re.sub(r'"([^"\n]*)"', r"\n  \1\n", self.transcript()))

    def transcript(self) -> str:
        """Return the output of the last recipe."""
        return (self.folder / "transcript").read_text()


@contextmanager
def replaying(release: str, code: Path, folder: Path) -> Iterator[Replay]:
    """Prepare the archived mesh of `release`, for recipes that the source tree `code` runs."""
    (folder / "registry").mkdir()
    with serving(folder / "registry") as registry, _serving_commands(code) as socket:
        for image in ("shop:v42", "shop:1.4"):
            registry.push(image, ["amd64"], ExposedPorts={"8000/tcp": {}}, User="1000")
        mirror = f'location = "{registry.address}"\ninsecure = true\n'
        registries = "".join(f'[[registry]]\nprefix = "{each}"\n{mirror}' for each in _REGISTRIES)
        _write_programs(folder)
        runner = _equip_operators(unpack(release, folder / "world"))
        runner.names |= {
            "REPLAY": str(folder),
            "REPLAY_SOCKET": str(socket),
            "REPLAY_TIME": str(runner.world.now),
            "GIT_ALLOW_PROTOCOL": "file",
        }
        _copy_template(release, runner.world.mesh)
        replay = Replay(folder, socket, runner, registries)
        replay.run_in_place(_PREPARATION)
        record = json.loads(runner.world.deployed()["record.json"])
        assert {"miniflux@athens", "notes@athens"} <= record["assignments"].keys(), replay.transcript()
        subprocess.run(["cp", "-a", runner.world.folder, folder / "prepared"], check=True)
        yield replay


@contextmanager
def _serving_commands(code: Path) -> Iterator[Path]:
    with TemporaryDirectory() as folder:  # a socket's path must be short
        socket = Path(folder, "socket")
        command = ["env", f"PYTHONPATH={code}", sys.executable, "-P", HERE / "replay_server.py", socket]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as server:
            try:
                assert f'"{server.stdout.readline().strip()}"' in (code / "gitmesh/__init__.py").read_text()
                yield socket
            finally:
                server.kill()


def _write_programs(folder: Path) -> None:
    """Write the only programs that a recipe's shell finds, and the stubs that gitmesh finds first."""
    known = "|".join(f"*{each}*" for each in _REGISTRIES)
    scripts = {
        "shell/gitmesh": f'exec {sys.executable} -IS {HERE}/programs/replay_client.py "$@"',
        "shell/sudo": '[ "$1" = gitmesh ] && exec "$@"',
        "stubs/skopeo": f'case "$*" in {known}) exec {shutil.which("skopeo")} "$@"; esac\n{_NEEDS}',
        **{f"stubs/{name}": _NEEDS for name in _SERVER_TOOLS},
    }
    for path, text in scripts.items():
        (folder / path).parent.mkdir(exist_ok=True)
        (folder / path).write_text(f"#!/bin/sh\n{text}\n")
        (folder / path).chmod(0o755)
    for name in _SHELL_TOOLS:
        (folder / "shell" / name).symlink_to(shutil.which(name))


def _equip_operators(world: World) -> RecipeRunner:
    """Give the operators the keys, clones and files that the recipes name."""
    runner, root, etc = RecipeRunner(world), world.trusted_root(), world.root("delphi") / "etc/gitmesh"
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    world.write("modules/notes/module.yaml", _NOTES)
    world.commit_push("Move the origin, and add a module")
    git(world.mesh, "fetch", "-q")
    git(runner.home("bob"), "clone", "-q", world.origin, "mesh")
    keys = runner.home("you") / "keys"
    keys.mkdir(mode=0o700)
    for name in ("alice", "bob", "carol", "dave", "new"):
        operator(keys, name)
    for name, owner in (("you", "alice"), ("bob", "bob")):
        (runner.home(name) / ".ssh").mkdir(mode=0o700)
        for suffix in ("", ".pub"):
            shutil.copy2(keys / f"{owner}{suffix}", runner.home(name) / f".ssh/id_ed25519{suffix}")
    shutil.copy2(etc / "root.key", keys)
    for name in {"you", *PLACES.values()}:
        shutil.copy2(etc / "recovery.age", runner.home(name))
    for path, text in _FILES.items():
        (world.folder / path).parent.mkdir(exist_ok=True)
        (world.folder / path).write_text(text)
    runner.names = {
        "ORIGIN": world.origin,
        "MESH": root.mesh,
        "ROOT": first_root_digest(world.mesh),
        "LOST": root.recovery.age[0],
        "OLDROOT": root.roles.root.keys[0],
        "IMAGE": "registry.example.org/shop:v42",
    }
    return runner


def _copy_template(release: str, clone: Path) -> None:
    """Add the release's template, which its tutorial copies. Git ignores it and the operator's files."""
    archive = ["git", "archive", REVISIONS[release], "mesh-repo-template"]
    template = subprocess.run(archive, cwd=PROJECT, capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x"], cwd=clone, input=template, check=True)
    (clone / ".git/info").mkdir(exist_ok=True)
    (clone / ".git/info/exclude").write_text("/mesh-repo-template/\n/*.txt\n")
