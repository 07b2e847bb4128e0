"""The file that keeps needrestart from restarting containers."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.needrestart import EXEMPTION, install_exemption
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.units import MeshOwner
from tests.real import require

# needrestart evaluates each file in conf.d after its own settings, and matches units against the keys.
LOAD = r"""
use strict; use warnings;
my %nrconf = (override_rc => {qr(^dbus) => 0});
eval do { local $/; <STDIN> }; die $@ if $@;
for my $unit (@ARGV) {
    print "$unit\n" unless grep { $unit =~ /$_/ && !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}};
}
"""


@pytest.mark.parametrize("runtime", ["podman", "quadlet"])
def test_pull_without_changes_installs_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, runtime: str
) -> None:
    for program in ("podman", "systemctl"):
        (tmp_path / program).symlink_to(shutil.which("true"))
    monkeypatch.setenv("PATH", str(tmp_path))
    declaration = Declaration("id", "hellas", "athens", "10.213.0.1", "/srv")
    with RootDir(tmp_path) as root:
        for _ in range(2):
            root.remove(EXEMPTION)
            apply(
                root, fill(declaration, Values()), create_runtime(root, declaration, Values(), runtime), now=1
            )
        assert b"hellas" in root.read(EXEMPTION)


@pytest.mark.real
def test_only_the_units_of_the_mesh_are_exempt(tmp_path: Path) -> None:
    require(shutil.which("perl"), "perl is not installed")
    owner = MeshOwner("id", "my-mesh")
    with RootDir(tmp_path) as root:
        install_exemption(root, owner.name)
    exempt = [owner.service("postgres@athens", each) for each in ("db", "db_b", "init.job")]
    others = ["ssh.service", "my-mesh.service", "snap.lxd.daemon.service"]
    command = ["perl", "-e", LOAD, *exempt, "dbus.service", *others]
    assert (
        subprocess.check_output(command, input=(tmp_path / EXEMPTION).read_text(), text=True).split()
        == others
    )
