"""`gitmesh top` on simulated nodes, directly and through an ssh that runs the command on this machine."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from gitmesh.app.workspace.demo_clone import DEMO_MARKER
from gitmesh.core.model.live_usage import ConsumerUsage, ContainerUsage, DatabaseUsage, NodeUsage
from gitmesh.report.refusals import json as as_json
from gitmesh.report.screen import PIPE
from gitmesh.report.status.top import only_about, top_lines
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.world import NODES, World

SSH = """\
#!/bin/sh
[ "$1" = -G ] && exit
until [ "$1" = -- ]; do shift; done
# Each node answers only once all have been asked.
touch "$0.asked.$2"
until [ "$(ls "$0".asked.* | wc -l)" -ge "$EXPECTED" ]; do sleep 0.05; done
[ -d "${0%/*}/$2" ] || { echo "ssh: connect to host $2 port 22: No route to host" >&2; exit 255; }
echo "a login script's greeting"
PATH="${0%/*}/$2:$PATH" exec sh -c "$3"
"""


def write_program(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


@pytest.fixture
def demo(settled: World, monkeypatch: pytest.MonkeyPatch) -> World:
    """A mesh with the layout of `gitmesh demo`, whose database server is down."""
    monkeypatch.setattr("time.time", lambda: float(settled.now))
    (settled.mesh / DEMO_MARKER).touch()
    return settled


def top(*arguments: str | Path) -> tuple[int, dict]:
    done = gitmesh("top", *arguments, "--format=json")
    return done.exit_code, {each["node"]: each for each in validated_json("top", done).get("nodes", ())}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("names", "nodes"),
    [
        ((), NODES),
        (("production",), NODES),
        (("caddy",), ["delphi"]),
        (("gitea",), ["athens", "sparta"]),
        (("athens",), ["athens", "sparta"]),
        (("delphi", "postgres@sparta"), ["delphi", "sparta"]),
    ],
)
def test_names_select_their_nodes_and_database_servers(demo: World, names, nodes) -> None:
    code, found = top(*names, "--repo", demo.mesh)
    assert (code, list(found)) == (0, sorted(nodes))
    assert not any(each["runs-containers"] or each["error"] for each in found.values())
    servers = [(one["server"], bool(one["error"])) for each in found.values() for one in each["databases"]]
    assert servers == [("postgres@sparta", True)] * ("sparta" in nodes)


@pytest.mark.integration
def test_unknown_names_are_usage_errors(demo: World) -> None:
    assert top("gitae", "--repo", demo.mesh) == top("gitae", "--root", demo.root("athens")) == (2, {})


@pytest.mark.integration
def test_unreachable_and_older_nodes_do_not_hide_the_others(demo: World, tmp_path: Path, monkeypatch) -> None:
    """The operator is not root on athens, delphi's gitmesh has no `top`, and sparta is off."""
    run = f'{sys.executable} -P -m gitmesh "$@"'
    write_program(tmp_path / "bin/ssh", SSH)
    write_program(tmp_path / "bin/athens/id", "#!/bin/sh\necho 1000\n")
    write_program(tmp_path / "bin/athens/sudo", '#!/bin/sh\nshift; IS_ROOT=1 exec "$@"\n')
    write_program(
        tmp_path / "bin/athens/gitmesh", f"#!/bin/sh\n[ $IS_ROOT ] && {run} --root {demo.root('athens')}\n"
    )
    write_program(tmp_path / "bin/delphi/id", "#!/bin/sh\necho 0\n")
    write_program(
        tmp_path / "bin/delphi/gitmesh", "#!/bin/sh\necho \"Error: No such command 'top'.\" >&2; exit 2\n"
    )
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.setenv("EXPECTED", "3")
    monkeypatch.setattr("gitmesh.app.remote.access._direct_host", lambda node, _: node.name)
    (demo.mesh / DEMO_MARKER).unlink()
    code, found = top("--repo", demo.mesh)
    fixes = {node: each["error"] and each["error"]["command"] for node, each in found.items()}
    assert (code, fixes) == (1, {"athens": None, "delphi": "gitmesh upgrade", "sparta": "ssh sparta"})
    assert top("--on", "athens") == (0, {"athens": found["athens"]})


@pytest.mark.integration
def test_a_nodes_own_error_is_passed_on(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "output").write_text(as_json.dump(as_json.failed_result("the node's own words", None)))
    write_program(tmp_path / "bin/ssh", SSH)
    write_program(tmp_path / "bin/athens/id", "#!/bin/sh\necho 0\n")
    write_program(tmp_path / "bin/athens/gitmesh", f"#!/bin/sh\ncat {tmp_path}/output; exit 1\n")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.setenv("EXPECTED", "1")
    code, found = top("--on", "athens")
    assert code == 1 and "the node's own words" in found["athens"]["error"]["message"]


@pytest.mark.integration
def test_terminal_refreshes_until_ctrl_c(settled: World) -> None:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "gitmesh", "top", "--root", settled.root("athens")]
    with subprocess.Popen(command, stdout=theirs, stderr=subprocess.PIPE) as process:
        os.close(theirs)
        output = b""
        while output.count(b"athens") < 2:
            output += os.read(ours, 4096)
        process.send_signal(signal.SIGINT)
        assert (process.communicate()[1], process.returncode) == (b"", 0)
    os.close(ours)
    assert output.count(b"\x1b[H") == 2


def test_a_service_is_shown_with_its_connections_on_another_node() -> None:
    figures = {"state": "running", "cpu_percent": 2.5, "memory_bytes": 3 << 20, "uptime_seconds": 120}
    containers = tuple(
        ContainerUsage(assignment=f"{name}@athens", container="web\x1b", slot=slot, restarts=6, **figures)
        for name, slot in (("gitea", "a"), ("gitea", "b"), ("wiki", None))
    )
    users = (ConsumerUsage("gitea@athens.database", 9, 40), ConsumerUsage("wiki@athens.database", 80))
    server = DatabaseUsage("postgres@sparta", 90, 97, users)
    nodes = only_about([NodeUsage("athens", containers), NodeUsage("sparta", (), (server,))], ["gitea"])
    text = "\n".join(top_lines(nodes, PIPE))
    rows = [line.split() for line in text.splitlines() if "@" in line]
    assert "\x1b" not in text and "wiki" not in text
    assert [row[2:] for row in rows[:2]] == [
        [slot, "running", "2.5%", "3.0", "MiB", "6", "2", "min"] for slot in ("(a)", "(b)")
    ]
    assert [row[-2:] for row in rows[2:]] == [["90", "97"], ["9", "40"]]
