"""A server that resembles a cloud image of Ubuntu 26.04, assembled from the packages of Debian unstable.

It has none of Ubuntu's own builds or patches.
"""

from __future__ import annotations

from pathlib import Path

from tests.lab.cache import CACHE, built_once, cache_key
from tests.lab.debian import _PYTHONS, bare_debian
from tests.lab.enclosure import run_on_host
from tests.lab.machine import Machine

USER, GUARDED_USER = "ubuntu", "guarded"
"""Both can log in and use sudo, but the second needs a password for it."""
PYTHON = "3.14"
_PACKAGES = (
    *("systemd-sysv", "libpam-systemd", "dbus", "openssh-server", "python3", "linux-image-cloud-amd64"),
    *("sudo", "sudo-rs", "rust-coreutils", "apparmor", "needrestart", "iptables-persistent"),
    *("runc", "crun"),  # for systemd-nspawn and for QEMU
)
# mmdebstrap ignores the host's apt settings, and the index of a mirror's snapshot expires after a week.
_BOOTSTRAP = """\
mmdebstrap --quiet --variant=minbase --include="$2" \\
    --aptopt="$(apt-config dump Acquire::Check-Valid-Until; echo '// as on the host')" sid "$1" "$3"
"""
# AppArmor resolves symbolic links, so each utility is a hard link.
_LIKE_UBUNTU = f"""\
set -e
for each in $(ls /usr/lib/cargo/bin/coreutils); do
    if dpkg --listfiles coreutils | grep -qxF "/usr/bin/$each"; then
        /usr/bin/coreutils ln -f /usr/bin/coreutils "/usr/bin/$each"
    fi
done
ln -sf sudo-rs /usr/bin/sudo
echo '$nrconf{{restart}} = "a";' > /etc/needrestart/conf.d/automatic.conf
for user in {USER} {GUARDED_USER}; do
    useradd --create-home --shell /bin/bash --groups sudo $user
    cp -r /root/.ssh /home/$user && chown -R $user: /home/$user
done
echo '{USER} ALL=(ALL) NOPASSWD:ALL' > /etc/sudoers.d/90-cloud-init-users
chmod 440 /etc/sudoers.d/90-cloud-init-users
sed -i 's/^/command="echo Log in as {USER}; echo; exit 142" /' /root/.ssh/authorized_keys
"""
# Debian's profiles only complain. Those of missing programs are slow to compile under emulation.
_ENFORCE = """\
set -e
for each in $(find /etc/apparmor.d -maxdepth 1 -type f); do
    command -v "${each##*/}" || rm "$each"
done
sed -i 's/complain,//; s/flags=(complain)//' $(find /etc/apparmor.d -maxdepth 1 -type f)
"""


def ubuntu_like_debian() -> Path:
    """Return a cached root filesystem without podman. `make_like_ubuntu` completes it."""
    mirror = (bare_debian("trixie") / "etc/apt/sources.list").read_text().split()[1]
    release = f"sid-{cache_key(*_PACKAGES)}"

    def build(root: Path) -> None:
        run_on_host(["sh", "-c", _BOOTSTRAP, "sh", str(root), ",".join(_PACKAGES), mirror], within=1800)

    built_once(CACHE / release / "root", build)
    _PYTHONS[release] = PYTHON
    return bare_debian(release)  # finds that root, and downloads what `start` will install


def make_like_ubuntu(machine: Machine) -> None:
    """Select Ubuntu's defaults where Debian's differ, and replace root's login with a cloud image's user."""
    machine.shell(_LIKE_UBUNTU)


def enforce_apparmor(machine: Machine) -> None:
    """Make the profiles of all installed programs enforce, from the next boot with a kernel."""
    machine.shell(_ENFORCE)
