"""When a node repeats a failed image download. Each call stands for a new pull process."""

import subprocess

import pytest

from gitmesh.app.remote.waker import START_REPORTING_PULL
from gitmesh.core.model.condition import Reason
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull.pipeline import pull
from gitmesh.host.runtimes.podman import download

IMAGE = f"docker.io/library/shop@sha256:{1:064}"
CAUSE = "toomanyrequests: come back later"
HOUR = 3600


class Node:
    """A machine whose downloads end at once in the systemd state `outcome`."""

    def __init__(self, path, patch):
        self.path, self.outcome, self.units, self.downloads, self.uptime = path, "failed", {}, 0, 1000
        patch.setattr(download, "run", self._start_unit)
        patch.setattr(download, "unit_state", self.units.get)
        patch.setattr(download, "systemctl", lambda _verb, unit: self.units.pop(unit))
        patch.setattr(download, "time", self)

    def monotonic(self):
        return self.uptime

    def _start_unit(self, *command):
        (unit,) = (each.partition("=")[2] for each in command if each.startswith("--unit="))
        (self.path / "run/gitmesh/downloads" / unit).with_suffix(".said").write_text(f"Error: {CAUSE}\n")
        self.units[unit] = self.outcome
        self.downloads += 1
        return subprocess.CompletedProcess(command, 0)

    def tries(self, image=IMAGE, login=b"{}", **options):
        """Return whether a pull starts a download. It must report the cause either way."""
        before = self.downloads
        with RootDir(self.path) as root, pytest.raises(ContainerError, match=CAUSE) as raised:
            download.download(root, image, login, 0, **options)
        assert raised.value.reason is Reason.IMAGE_UNAVAILABLE
        return self.downloads > before

    def pull_each_minute(self, seconds):
        """Return the number of downloads that the timer's pulls start."""
        before = self.downloads
        for _ in range(seconds // 60):
            self.uptime += 60
            self.tries()
        return self.downloads - before


@pytest.fixture
def node(tmp_path, monkeypatch):
    return Node(tmp_path, monkeypatch)


def test_retries_slow_down_to_one_an_hour(node):
    assert node.pull_each_minute(120) == 2
    assert node.pull_each_minute(2 * HOUR) < 10
    assert node.pull_each_minute(3 * HOUR) == 3


@pytest.mark.parametrize(
    "change", [{"image": f"{IMAGE[:-1]}2"}, {"login": b'{"auths": {}}'}, {"backs_off": False}], ids=str
)
def test_another_image_or_login_is_tried_at_once(node, change):
    assert node.tries() and not node.tries()
    assert node.tries(**change)


def test_sync_ends_the_wait(node):
    assert node.tries() and not node.tries()
    script = START_REPORTING_PULL.replace("/run/gitmesh", f"{node.path}/run/gitmesh")
    subprocess.run(["sh", "-c", f"systemctl() {{ :; }}; {script}"], check=True)
    assert node.tries() and not node.tries()


def test_pull_with_retry_ends_the_wait(world, monkeypatch):
    world.deploy()
    node = Node(world.root("delphi"), monkeypatch)
    assert node.tries()
    for retry in (False, True):
        pull(world.installed("delphi"), world.now, retry)
        assert node.tries() is retry


def test_attempt_from_the_future_does_not_block(node):
    assert node.tries() and not node.tries()
    node.uptime = 5
    assert node.tries()


@pytest.mark.parametrize("content", [None, b"", b"[]"])
def test_missing_or_damaged_record_does_not_block(node, content):
    """Earlier releases left only the cause."""
    node.tries()
    (record,) = (node.path / "run/gitmesh/download-attempts").iterdir()
    record.unlink()
    if content is not None:
        record.write_bytes(content)
    assert node.tries() and not node.tries()


def test_success_in_the_background_resets_the_delay(node):
    node.pull_each_minute(HOUR)
    node.uptime, node.outcome = node.uptime + HOUR, "activating"
    assert node.tries()
    node.units.clear()  # the image arrives, and is pruned later
    node.outcome = "failed"
    assert node.pull_each_minute(120) == 2
