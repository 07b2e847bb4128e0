"""The lab itself: machines that boot, keep their files, lose their network, and leave nothing behind."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.enclosure import CGROUP
from tests.lab.lab import lab

pytestmark = pytest.mark.system


@pytest.mark.real
def test_machines_boot_reboot_and_are_cleaned_up(tmp_path: Path) -> None:
    with lab(tmp_path / "lab", {"athens": 11, "sparta": 12}, public="sparta") as booted:
        athens, sparta = booted["athens"], booted["sparta"]
        sparta.shell("systemd-run --quiet --collect busybox httpd -f -p 80 -h /etc")
        assert athens.shell("busybox wget -q -O - http://sparta/hostname") == "sparta\n"
        public = booted.outside("busybox", "wget", "-q", "-O", "-", "http://203.0.113.12/hostname")
        assert public.said == "sparta\n"

        booted.network.cut("athens")
        assert not athens.reaches("sparta", 80)
        booted.network.restore("athens")
        assert any(athens.reaches("sparta", 80) for _ in range(5)), "a link takes a moment to come back"

        athens.shell("echo kept > /var/lib/kept; echo gone > /run/gone")
        athens.reboot()
        assert athens.shell("cat /var/lib/kept; ls /run/gone || true").startswith("kept\nls: cannot access")
        athens.cut_power()
        athens.boot()
        assert (athens.files / "var/lib/kept").read_text() == "kept\n"

        with athens.full_disk():
            assert "No space left" in athens.shell("cat /etc/os-release > /var/lib/more", check=False)
        athens.shell("echo more > /var/lib/more")
        first = booted.network.enclosure.first
    assert not Path(f"/proc/{first}").exists()
    assert not (tmp_path / "lab").exists()
    assert not list(Path("/sys/fs/cgroup").glob(f"*/{CGROUP}-{first}-*"))
