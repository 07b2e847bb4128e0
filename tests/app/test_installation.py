"""The installation's real scripts, with pip, in a folder that stands for a node."""

import io
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from zipfile import ZipFile

import pytest
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.nodes import install
from gitmesh.app.nodes.install import VENV, Survey, parse_facts
from gitmesh.app.nodes.own_wheel import WHEEL
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import PROGRAM

pytestmark = pytest.mark.real
_JOB = """\
import sys
def main():
    print("started", flush=True)
    sys.stdin.read()
    from gitmesh.lazy import BUILD
    print(BUILD)
"""


def wheel_of(build):
    """Return a gitmesh whose program imports a module only when its input ends."""
    info, written = f"gitmesh-{__version__}.dist-info", io.BytesIO()
    files = {
        "gitmesh/__init__.py": _JOB,
        "gitmesh/lazy.py": f"BUILD = {build!r}",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: gitmesh\nVersion: {__version__}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": "[console_scripts]\ngitmesh = gitmesh:main\n",
    }
    with ZipFile(written, "w") as wheel:
        for name, text in {**files, f"{info}/RECORD": "".join(f"{each},,\n" for each in files)}.items():
            wheel.writestr(name, text)
    return written.getvalue()


class Node:
    """A node with the layout of 0.2.0 to 0.6.0."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.program, self.venv = folder, folder / "gitmesh", folder / "venv"
        self._monkeypatch = monkeypatch
        (folder / WHEEL).write_bytes(wheel_of("released"))
        self._run(
            f"python3 -m venv {VENV}\n{VENV}/bin/pip install --quiet --no-index {folder / WHEEL}\n"
            f"echo released > {VENV}/installed.sha256; ln -s {VENV}/bin/gitmesh {PROGRAM}"
        )

    def _run(self, script, step=ShellStep(HERE, "")):  # noqa: B008 - it is immutable
        for real, own in {VENV: self.venv, PROGRAM: self.program}.items():
            script = script.replace(real, str(own))
        script = script.replace(" /etc/", f" {self.folder}/etc/").replace(" /run/", f" {self.folder}/run/")
        return replace(step, script=script).run()

    def upgrade(self, wheel):
        self._monkeypatch.setattr(install, "build_wheel", lambda: wheel)
        self._monkeypatch.setattr(install, "build_requirements", lambda *_: f"--no-index\n./{WHEEL}".encode())
        survey = Survey(Route(HERE), {"gitmesh": ["gitmesh 0.6.0"], "wheel": [self.digest()]})
        for step in install.installation_steps(survey):
            self._run(step.script, step)

    def digest(self):
        [script] = (each for each in install._SURVEY_SCRIPT.splitlines() if 'echo "wheel' in each)
        return parse_facts(self._run(script))["wheel"][0]

    def start_job(self):
        job = subprocess.Popen([self.program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert job.stdout.readline() == "started\n"
        return job

    def run_job(self):
        return self.start_job().communicate()[0].strip()


@pytest.mark.system
def test_jobs_keep_working_during_an_upgrade_and_only_unused_builds_are_removed(tmp_path, monkeypatch):
    node, seen, wheel = Node(tmp_path, monkeypatch), set(), wheel_of("new")
    with node.start_job() as running, ThreadPoolExecutor(1) as pool:
        upgrade = pool.submit(node.upgrade, wheel)
        while not upgrade.done():
            seen.add(node.run_job())
            time.sleep(0.1)
        upgrade.result()
        assert running.communicate()[0] == "released\n"
    assert seen - {"new"} == {"released"} and node.run_job() == "new"
    assert node.digest() == sha256(wheel).hexdigest()

    (unit := tmp_path / "run/systemd/transient/worker.service").parent.mkdir(parents=True)
    unit.write_text(f"ExecStart={node.venv}/bin/python -m gitmesh")
    with pytest.raises(CommandError):
        node.upgrade(b"not a wheel")
    assert node.run_job() == "new" and (node.venv / "bin/gitmesh").exists()

    unit.unlink()
    previous = node.program.resolve().parents[1]
    node.upgrade(wheel_of("newest"))
    assert node.run_job() == "newest"
    assert set(node.venv.iterdir()) == {previous, node.program.resolve().parents[1]}
