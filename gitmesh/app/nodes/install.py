"""Inspect a machine, check that it can be a node, and install gitmesh on it."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha256

from msgspec import Struct

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.own_wheel import WHEEL, build_requirements, build_wheel
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_steps
from gitmesh.app.remote.ssh import PROGRAM, run_as_root
from gitmesh.core.model.format_versions import release_numbers
from gitmesh.host.node.installation import NODE_FILE

VENV = "/usr/local/lib/gitmesh"
"""The folder with a virtual environment for each installed build. Before 0.7.0, it was itself the only one.
"""
_INSTALLED_DIGEST = "installed.sha256"
"""An environment's file with the wheel's digest. Two builds can share a version number."""
PACKAGES = (
    *("ca-certificates", "git", "openssh-client", "openssh-server", "python3-venv", "dbus", "iproute2"),
    *("podman", "netavark", "aardvark-dns", "catatonit", "iptables", "wireguard-tools", "rsync"),
    "restic",
    "skopeo",  # for workstations that lack it
    "nftables",  # netavark on Debian 13 needs this to start containers, but only recommends it
)
_OPTIONAL_PACKAGES = {"skopeo"}
"""A node runs without these, so a broken apt does not block its upgrade."""
USERSPACE_WIREGUARD = "wireguard-go"
_MIN_VERSIONS = {"podman": (4, 3), "python3-venv": (3, 11)}
_SUITABLE_SYSTEMS = "Debian 12, Ubuntu 24.04 or a later release"
_MIN_FREE_KIB = 2 << 20
"""The space needed in /var/lib for packages and the first images."""
_MAX_CLOCK_SKEW_SECONDS = 120

# This script changes nothing and needs only a shell, so it also runs on unsupported machines.
_SURVEY_SCRIPT = rf"""set +e
echo "user $(id -u)"
(. /etc/os-release && echo "system $ID $VERSION_ID")
echo "arch $(uname -m)"
echo "bits $(getconf LONG_BIT)"
echo "selinux $(cat /sys/fs/selinux/enforce)"
cut -f2 /proc/net/route | grep -qx 00000000 && echo "default-route ipv4"
grep -v ' lo$' /proc/net/ipv6_route | grep -q '^0* 00 ' && echo "default-route ipv6"
command -v apt-get > /dev/null || echo "package-manager other"
test -d /run/systemd/system && echo "systemd runs"
df -Pk /var/lib | sed -n '2s/^[^ ]* *[0-9]* *[0-9]* *\([0-9]*\).*/free \1/p'
test -e {PROGRAM} && echo "gitmesh $(runuser -u nobody -- {PROGRAM} --version 2>&1 | tail -n 1)"
link=$(readlink {PROGRAM} | grep '^{VENV}/') && echo "wheel $(cat ${{link%/bin/*}}/{_INSTALLED_DIGEST})"
sed -n 's/^node: /node /p; s/^root_sha256: /root /p; s/^origin: /origin /p' /{NODE_FILE} | tr -d "'\""
wanted='{" ".join(PACKAGES)}' lacks=
test -d /sys/module/wireguard || modprobe -nq wireguard || wanted="$wanted {USERSPACE_WIREGUARD}"
for each in $wanted; do
    version=$(dpkg-query -Wf '${{Status}} ${{Version}}' $each | sed -n 's/.* ok installed //p')
    test -n "$version" && echo "version-$each $version" || {{ echo "lacks $each"; lacks="$lacks $each"; }}
done
if [ -n "$lacks" ] && lists=$(mktemp -d -p /var/tmp); then
    set -- -o Dir::State::lists="$lists" -o Dir::Cache="$lists" -o Acquire::Languages=none \
        -o Acquire::IndexTargets::deb-src::Sources::DefaultEnabled=false
    apt-get -qq update --error-on=any "$@" \
        -o Acquire::Retries=0 -o Acquire::http::Timeout=15 2>&1 | sed -n 's/^E: /apt /p'
    ls "$lists" | grep -q Release || grep -qrsE '^[^#]*(file|copy):' /etc/apt/sources.list* ||
        echo "apt no sources are configured"
    offers=$(apt-cache "$@" show --no-all-versions $lacks)
    for each in $lacks; do
        version=$(printf '%s\n' "$offers" | sed -n "/^Package: $each$/,/^$/s/^Version: //p")
        test -n "$version" && echo "version-$each $version" || echo "unavailable $each"
    done
    rm -r "$lists"
fi
"""
_AWAIT_CLOUD_INIT = "timeout 600 cloud-init status --wait > /dev/null 2>&1 || true\n"
"""At the first boot, cloud-init may still change apt's sources and install packages."""
# DPkg::Lock::Timeout does not cover the locks on apt's lists and downloads.
_DEFINE_APT = """\
apt_get() {
  for _ in $(seq 120); do
    output=$(LC_ALL=C apt-get -qq "$@" 2>&1) && return
    case $output in *'Could not get lock'*) sleep 5 ;; *) break ;; esac
  done
  echo "$output"; return 1
}
"""
# Jobs, hooks and workers may start at any moment, so no environment changes while it is in use (decision 21).
# The lock is needed because this script outlives an interrupted SSH connection.
_INSTALL_BESIDE = f"""\
exec 9< {VENV}; flock 9
new=$(mktemp -d {VENV}/build-XXXXXX); chmod 755 "$new"; cd "$new"
mv ../{WHEEL} .; cat > requirements.txt
is_used() {{
  readlink {PROGRAM} | grep -qF "$1/bin/" ||
    grep -qrsF "$1/bin/" /etc/systemd/system /run/systemd/system /run/systemd/transient
}}
for old in {VENV}/build-*; do test "$old" = "$new" || is_used "$old" || rm -rf "$old"; done
is_used {VENV} || find {VENV} -mindepth 1 -maxdepth 1 ! -name 'build-*' -exec rm -rf {{}} +
python3 -m venv "$new"
bin/pip install --quiet --no-input -r requirements.txt
sha256sum {WHEEL} | cut -c-64 > {_INSTALLED_DIGEST}
sync -f .; ln -sf "$new/bin/gitmesh" {PROGRAM}.new; mv -T {PROGRAM}.new {PROGRAM}"""


class Obstacle(Struct, frozen=True):
    """A failed preflight check and its fix."""

    problem: str
    fix: str


def parse_facts(output: str) -> dict[str, list[str]]:
    """Return the values of a script's `NAME VALUE` lines, by name."""
    facts: dict[str, list[str]] = {}
    for line in output.splitlines():
        name, _, value = line.partition(" ")
        facts.setdefault(name, []).append(value.strip())
    return facts


class Survey(Struct, frozen=True):
    """The output lines of the survey script on a machine, grouped by their first word.

    `clock_skew` is the number of seconds by which the machine's clock is ahead of the local clock.
    """

    route: Route
    facts: Mapping[str, Sequence[str]]
    clock_skew: int = 0

    @classmethod
    def of(cls, host: Route | str, extra_script: str = "") -> Survey:
        """Survey `host`, running `extra_script` for additional facts. Raises `CommandError`."""
        step = ShellStep(host, f'{_SURVEY_SCRIPT}{extra_script}\necho "time $(date +%s)"')
        route, output = step.route, step.run()
        facts = parse_facts(output)
        if not facts.get("time", [""])[-1].isdecimal():
            raise CommandError(
                f"{route.host} did not provide a shell: {output.strip()[:200]}", route.command_line
            )
        return cls(route, facts, int(facts["time"][-1]) - int(time.time()))

    @property
    def host(self) -> str:
        return self.route.host

    def all(self, name: str) -> Sequence[str]:
        """Return every value of the fact `name`."""
        return self.facts.get(name, ())

    def one(self, name: str) -> str:
        """Return the first value of the fact `name`, or an empty string."""
        return next(iter(self.all(name)), "")

    def release(self) -> str:
        """Return the machine's gitmesh version, or an empty string if gitmesh does not run there."""
        found = re.fullmatch(r"gitmesh (\d+\.\d+\.\d+)", self.one("gitmesh"))
        return found[1] if found else ""

    def is_node(self) -> bool:
        """Return whether the machine is enrolled, as opposed to fresh or holding an unpacked backup."""
        return bool(self.one("root")) and not self.one("restored")

    def needs_apt(self) -> bool:
        """Return whether apt must work: the machine is not a node yet, or lacks a required package."""
        return not self.is_node() or bool(set(self.all("lacks")) - _OPTIONAL_PACKAGES)

    def needs_gitmesh(self) -> bool:
        """Return whether gitmesh is missing, or the copy in `VENV` is broken or differs from this one.

        A manual installation in another location is never replaced.
        """
        if not self.all("gitmesh"):
            return True
        if not self.all("wheel") or (self.host == HERE and sys.prefix.startswith(VENV)):
            return False
        return not self.release() or self.one("wheel") != sha256(build_wheel()).hexdigest()


def machine_obstacles(survey: Survey) -> Iterator[Obstacle]:
    """Yield the reasons why the machine cannot become a node."""
    if survey.one("user") != "0":
        # pipx installs outside sudo's PATH.
        fix = 'run this command as root: sudo "$(command -v gitmesh)" …'
        yield Obstacle("you are not the root user on the machine", fix)
    if not survey.is_node():  # a node that works despite these limits must stay upgradable
        yield from _platform_obstacles(survey)
    if not survey.one("systemd"):
        yield Obstacle(
            "the machine does not run systemd", "use a physical or virtual machine, not a container"
        )
    free = int(survey.one("free")) if survey.one("free").isdecimal() else _MIN_FREE_KIB
    if free < _MIN_FREE_KIB and not survey.one("root"):  # an existing node has its packages and images
        yield Obstacle(
            f"/var/lib has {free >> 10} MiB free, but needs {_MIN_FREE_KIB >> 10} MiB", "du -xhd2 /var"
        )
    if abs(survey.clock_skew) > _MAX_CLOCK_SKEW_SECONDS:
        how = f"{abs(survey.clock_skew)} s {'ahead of' if survey.clock_skew > 0 else 'behind'}"
        yield Obstacle(
            f"the machine's clock is {how} the local clock",
            "on the machine with the wrong time: timedatectl set-ntp true",
        )
    if survey.release() and release_numbers(survey.release()) > release_numbers(__version__):
        problem = f"the machine has gitmesh {survey.release()}, which is newer than the local {__version__}"
        yield Obstacle(
            problem, "upgrade locally, from a clone of that gitmesh version: pipx install --force ."
        )
    if survey.needs_apt():
        yield from _apt_obstacles(survey)


def _apt_obstacles(survey: Survey) -> Iterator[Obstacle]:
    if survey.one("package-manager"):
        yield Obstacle(
            f"the machine runs {survey.one('system') or 'an unknown system'}, which has no apt",
            f"use {_SUITABLE_SYSTEMS}, or set it up manually (see `gitmesh help manual-setup`)",
        )
    elif survey.one("apt") and survey.one("user") == "0":
        problem = f"the machine cannot reach its package repositories: {survey.one('apt')}"
        yield Obstacle(
            problem, "fix its network or apt sources until this command succeeds there: apt-get update"
        )
    elif unavailable := survey.all("unavailable"):
        yield Obstacle(
            f"the machine's apt sources do not offer {', '.join(unavailable)}",
            f"use {_SUITABLE_SYSTEMS}; on Ubuntu, also run: add-apt-repository universe",
        )


def _platform_obstacles(survey: Survey) -> Iterator[Obstacle]:
    """Yield the capabilities and package versions that the machine lacks, whatever its distribution."""
    if survey.one("bits") == "32":
        yield Obstacle(
            "the machine runs a 32-bit system, for which gitmesh's dependencies are not built",
            "install a 64-bit system (amd64 or arm64)",
        )
    if set(survey.all("default-route")) == {"ipv6"}:
        yield Obstacle(
            "the machine has no IPv4 default route, which containers need for outgoing connections",
            "add an IPv4 address at your provider; a private address behind NAT is enough",
        )
    if survey.one("selinux") == "1":
        yield Obstacle(
            "SELinux is enforcing, and would deny containers access to their files",
            "use a system without SELinux, or set SELINUX=permissive in /etc/selinux/config and reboot",
        )
    for package, (major, minor) in _MIN_VERSIONS.items():
        version = re.search(r"(\d+)\.(\d+)", survey.one(f"version-{package}"))
        if version and (int(version[1]), int(version[2])) < (major, minor):
            yield Obstacle(
                f"the machine's {package} {version[0]} is too old; {major}.{minor} or later is required",
                f"upgrade the machine to {_SUITABLE_SYSTEMS}",
            )


def refuse_obstacles(obstacles: Sequence[Obstacle]) -> None:
    """Raise a `CommandError` that lists all obstacles, if there are any."""
    if obstacles:
        lines = [f"- {each.problem}\n  try: {each.fix}" for each in obstacles]
        raise CommandError("\n".join(["preflight checks failed; nothing was changed:", *lines]))


def installation_steps(survey: Survey) -> Iterator[ShellStep]:
    """Yield the steps that install missing packages and, if needed, this version of gitmesh.

    The machine's own pip downloads the locked dependencies, so the wheels match its Python.
    """
    host = survey.route
    missing = [each for each in (*PACKAGES, USERSPACE_WIREGUARD) if each in survey.all("lacks")]
    if missing and (survey.needs_apt() or survey.needs_gitmesh()):
        on_failure = "" if survey.needs_apt() else " || true"
        wait = "" if survey.host == HERE else _AWAIT_CLOUD_INIT  # cloud-init may be running this command
        yield ShellStep(
            host,
            # On Ubuntu, needrestart restarts services without asking.
            "export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1\n"
            f"{wait}{_DEFINE_APT}apt_get update{on_failure}\n"
            "dpkg --configure --pending || true\n"  # finish an interrupted install
            "apt_get -o Dpkg::Options::=--force-confold "
            f"install --no-install-recommends {' '.join(missing)}{on_failure}",
            purpose="Install system packages. This can take a few minutes.",
        )
    if not survey.needs_gitmesh():
        return
    yield ShellStep(
        host,
        f"mkdir -p {VENV}\ncat > {VENV}/{WHEEL}",
        build_wheel,
        "Copy this version of gitmesh to the machine and install it.",
    )
    yield ShellStep(host, _INSTALL_BESIDE, lambda: build_requirements(WHEEL, build_wheel()))


def install_if_missing(host: str, on_step: StepCallback) -> None:
    """Install the Debian packages and gitmesh on the SSH host, unless it already has gitmesh.

    Raises `CommandError`. If a preflight check fails, nothing is changed.
    """
    # Enrolling a machine that has gitmesh also works with an SSH password.
    if run_as_root(Route(host), ["sh", "-c", "command -v gitmesh"], options=()).returncode == 0:
        return
    survey = Survey.of(host)
    refuse_obstacles(list(machine_obstacles(survey)))
    run_steps(installation_steps(survey), on_step)


def upgrade_host(survey: Survey, on_step: StepCallback) -> None:
    """Install this gitmesh version and its systemd units on the surveyed host. Raises `CommandError`."""
    if survey.all("gitmesh") and not survey.all("wheel"):
        message = f"{PROGRAM} on the node was installed manually; nothing was changed"
        raise CommandError(
            message, f"upgrade it manually, or run `rm {PROGRAM}` on the node and repeat this command"
        )
    refuse_obstacles(list(machine_obstacles(survey)))
    run_steps([*installation_steps(survey), ShellStep(survey.route, "gitmesh enrol --timer")], on_step)
