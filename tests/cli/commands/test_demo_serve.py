"""`gitmesh demo --serve` without PostgreSQL and Caddy. The tests share one demo, and run in order."""

from __future__ import annotations

import json
import os
import pty
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import click
import pytest

from tests.real import PROJECT

pytestmark = pytest.mark.system

TUTORIAL = (PROJECT / "docs/tutorial/local-mesh.md").read_text()
NEED_A_SERVER = (
    "add gitea --node athens --yes",
    "release shop ../../shop --yes",
    "upgrade --yes",
    "backup enable rest:http://127.0.0.1:1/",
)
WORKER = """\
module: worker
containers:
  worker:
    image: registry.example.org/worker:1@sha256:{digest}
    command: [python, -c, 'import time; time.sleep(1); raise SystemExit(7)']
"""
WITHOUT_SERVERS = """\
import signal
from gitmesh.cli.commands import demo
from gitmesh.cli.main import main
signal.signal(signal.SIGINT, signal.default_int_handler)
demo._find_servers = lambda: (None, None)
main()
"""


@dataclass
class ServedDemo:
    """The demo of a user who has not configured git, except for a global hooks folder."""

    home: Path
    process: subprocess.Popen[bytes] | None = None
    guestbook: str = ""
    overview: str = ""

    @property
    def clone(self) -> Path:
        return self.home / "hellas/mesh"

    @property
    def environment(self) -> dict[str, str]:
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("GIT_", "XDG_"))}
        return kept | {"HOME": str(self.home), "PATH": f"{Path(sys.executable).parent}:{kept['PATH']}"}

    def start(self) -> None:
        arguments = shlex.split(re.search(r"^gitmesh (demo .*)", TUTORIAL, re.MULTILINE)[1])
        log = self.home / "demo.log"
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-c", WITHOUT_SERVERS, *arguments],
                cwd=self.home, env=self.environment, stdout=output, stderr=output, start_new_session=True,
            )  # fmt: skip
        until(lambda: self.process.poll() is not None or re.search(r"overview +http", log.read_text()))
        assert self.process.poll() is None, log.read_text()
        urls = dict(re.findall(r"(guestbook|overview) +(http\S+)", log.read_text()))
        self.guestbook, self.overview = urls["guestbook"], urls["overview"]

    def interrupt(self) -> int:
        os.killpg(self.process.pid, signal.SIGINT)
        return self.process.wait(120)

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-c", line],
            cwd=self.clone, env=self.environment, text=True, capture_output=True, stdin=subprocess.DEVNULL,
        )  # fmt: skip

    def succeed(self, line: str) -> str:
        done = self.run(line)
        assert done.returncode == 0, (line, done.stdout, done.stderr)
        return done.stdout

    def confirm_in_terminal(self, line: str) -> str:
        """Run a command on a pseudo-terminal, answer its question with `y`, and return its output."""
        terminal, attached = pty.openpty()
        with os.fdopen(terminal, "r+b", buffering=0) as screen:
            process = subprocess.Popen(
                shlex.split(line),
                cwd=self.clone, env=self.environment, stdin=attached, stdout=attached, stderr=attached,
            )  # fmt: skip
            os.close(attached)
            output = b""
            with suppress(OSError):  # Linux raises EIO once the command has ended
                while chunk := screen.read(4096):
                    output += chunk
                    if output.endswith(b"[y/N]: "):
                        screen.write(b"y\n")
        assert process.wait() == 0, output
        return click.unstyle(output.decode())

    def shown(self, pattern: str) -> str:
        return re.search(pattern, fetch(self.guestbook))[1]

    def deployed(self) -> str:
        return self.succeed("git ls-remote origin main deploy")


def fetch(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return response.read().decode()


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while True:
        try:
            if condition():
                return
        except OSError:  # a service is restarting
            pass
        assert time.monotonic() < deadline
        time.sleep(0.2)


def reasons(synced: str) -> set[str]:
    return {each["reason"] for each in json.loads(synced)["status"]["causes"]}


@pytest.fixture(scope="module")
def demo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedDemo]:
    served = ServedDemo(tmp_path_factory.mktemp("a home"))
    (served.home / ".gitconfig").write_text("[core]\nhooksPath = ~/hooks\n")
    try:
        served.start()
        yield served
    finally:
        if served.process and served.process.poll() is None:
            served.interrupt()


def test_tutorial_works_as_written(demo: ServedDemo) -> None:
    pages, refusals, printed = [], [], ""
    for language, block in re.findall(r"```(\w+)\n(.*?)```", TUTORIAL, re.DOTALL):
        if language == "yaml":
            path, _, content = block.removeprefix("# ").partition("\n")
            assert (demo.clone / path).read_text() == content
        elif language == "diff":
            context, added = (f"\n{line[1:]}" for line in block.splitlines())
            module = demo.clone / "modules/guestbook/module.yaml"
            module.write_text(module.read_text().replace(context, context + added))
        elif language == "text":
            assert [line for line in block.splitlines() if line != "…" and line not in printed] == [], printed
        for line in block.splitlines() if language == "sh" else ():
            if refusal := line.partition("# ")[2]:
                before, done = demo.deployed(), demo.run(line)
                assert done.returncode != 0 and refusal in done.stdout + done.stderr
                assert demo.deployed() == before
                refusals.append(refusal)
            elif line == "gitmesh deploy":
                printed = demo.confirm_in_terminal(line)
            elif not line.startswith(("cd ", "gitmesh demo")):
                demo.succeed(line)
            if line.endswith((" deploy", " --sync")):
                pages.append((demo.shown('"greeting">(.*)<'), demo.shown("<code>(.*)</code>")))

    assert refusals == ["refused[no-provider]", "refused[ambiguous-provider]"]
    greetings, tokens = zip(*pages, strict=True)
    assert greetings == ("Hello from sparta", "Welcome to my mesh", "Hello from sparta", "Hello from sparta")
    assert tokens[0] == tokens[2] != tokens[3]
    until(lambda: "greeter" in fetch(demo.overview))


def test_nodes_pull_a_push_by_themselves(demo: ServedDemo) -> None:
    demo.succeed("gitmesh set guestbook 'title=<b>Mine</b>' && git commit -am Title && git push")
    until(lambda: demo.shown("<h1>(.*)</h1>") == "&lt;b&gt;Mine&lt;/b&gt;")


def test_second_demo_does_not_start_in_the_same_folder(demo: ServedDemo) -> None:
    assert demo.run("gitmesh demo --serve --keep ..").returncode == 1
    assert fetch(demo.guestbook)


def test_images_are_reported_as_unavailable(demo: ServedDemo) -> None:
    (demo.home / "shop").mkdir()
    (demo.home / "shop/Dockerfile").write_text("FROM scratch\n")
    before = demo.deployed()
    for line in NEED_A_SERVER:
        done = demo.run(f"gitmesh {line}")
        assert (done.returncode, "gitmesh start" in done.stderr) == (1, True)
    assert (demo.deployed(), demo.succeed("git status --porcelain")) == (before, "")

    demo.succeed("gitmesh assign redis athens")
    done = demo.run("gitmesh sync --commit --format json")
    assert (done.returncode, reasons(done.stdout)) == (1, {"image-unavailable"})
    demo.succeed("git revert --no-edit HEAD && git push")


def test_crashing_change_fails_and_is_rolled_back(demo: ServedDemo) -> None:
    demo.succeed("sed -i '1i raise SystemExit(7)' modules/guestbook/guestbook.py")
    done = demo.run("gitmesh sync guestbook --commit --format json")
    assert (done.returncode, reasons(done.stdout)) == (1, {"rolled-back"})
    assert demo.shown("<h1>(.*)</h1>")
    demo.succeed("git revert --no-edit HEAD && git push")


def test_process_without_a_port_must_stay_up(demo: ServedDemo) -> None:
    (demo.clone / "modules/worker").mkdir()
    (demo.clone / "modules/worker/module.yaml").write_text(WORKER.format(digest="0" * 64))
    demo.succeed("gitmesh assign worker athens")
    done = demo.run("gitmesh sync worker --commit --format json")
    assert (done.returncode, reasons(done.stdout)) == (1, {"start-failed"})
    demo.succeed("git revert --no-edit HEAD && git push")


def test_stopped_demo_says_so_and_resumes(demo: ServedDemo) -> None:
    assert demo.interrupt() == 130
    assert "Traceback" not in (demo.home / "demo.log").read_text()
    with pytest.raises(OSError):
        fetch(demo.guestbook)

    resume = f"gitmesh demo --serve --keep {shlex.quote(str(demo.clone.parent))}"
    assert resume in demo.run("gitmesh status").stderr
    assert resume in demo.run("git clone ../origin.git ~/second && cd ~/second && gitmesh sync").stderr
    done = demo.run("gitmesh set guestbook title=Resumed --sync --format json")
    assert (done.returncode, json.loads(done.stdout)["error"]["command"]) == (1, resume)

    demo.start()
    demo.succeed("gitmesh sync")
    assert demo.shown("<h1>(.*)</h1>") == "Resumed"
