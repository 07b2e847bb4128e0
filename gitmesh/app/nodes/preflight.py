"""Preflight checks for `gitmesh start`: the machine, the domain, and files left by an earlier run."""

from __future__ import annotations

import json
import shlex
import shutil
import socket
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.keys.dns_credentials import LEGO
from gitmesh.app.keys.first_keys import CONTROLLER_KEY, ROOT_FILE, first_root_digest
from gitmesh.app.nodes.dns_challenge import (
    DNS_CHALLENGE_GUIDE,
    DnsAccount,
    is_private_address,
    rebind_hint,
)
from gitmesh.app.nodes.install import Obstacle, Survey, machine_obstacles
from gitmesh.app.nodes.proxy_setup import GUIDE
from gitmesh.app.nodes.ufw import UFW_IS_ENABLED
from gitmesh.app.remote.access import HERE, ssh_settings
from gitmesh.app.remote.ssh import PROGRAM
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.local_git import is_in_sync_with_origin
from gitmesh.core.model.behind_proxy import BEHIND_PROXY, DEFAULT_PORT, is_on_loopback
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import Mesh
from gitmesh.host.node.firewall import (
    SAVED_RULES,
    Traffic,
    allow_dns_commands,
    iptables_blockers,
    nft_blockers,
)
from gitmesh.host.node.home import ETC, TIMER, UNITS
from gitmesh.host.node.installation import NODE_FILE
from gitmesh.host.node.ipv6 import PRINT_PUBLIC_ADDRESS
from gitmesh.repo.git.run import without_credentials
from gitmesh.trust.documents import MOVED_REF

GIT_HOME = "/srv/git"
_LOGIN_HOME = '"$(getent passwd "${SUDO_USER:-root}" | cut -d: -f6)"'
LIST_SSH_KEYS = (
    f"grep -hsE '^(ssh|ecdsa|sk)-' {_LOGIN_HOME}/.ssh/authorized_keys | sed '/dotty_ssh[[:space:]]*$/d'"
)
"""A command that lists the login user's SSH keys that may gain permanent push access.

It omits restricted keys, and the keys of DigitalOcean's web console, whose expiry is only in their comment.
"""
UNDO_ARCHIVE = f"/{ETC}/undone.tar"
"""The archive in which `--undo` saves the node's keys and state."""
_LOCAL_SUFFIXES = (".home.arpa", ".internal", ".local")
"""Suffixes of names for which Caddy uses its own certificate authority."""
_WEB_PORTS = (80, 443)
PLATFORMS_DOC = "`gitmesh help node-settings tested-platforms`"
_TESTED_PLATFORMS = ("debian 12 on x86_64", "debian 13 on x86_64", "debian 13 on aarch64")
_UNINSTALL_DOC = "`gitmesh help manage-nodes uninstall-gitmesh`"
_RESTORE_DOC = "`gitmesh help disaster-recovery restore-the-first-node`"

NETWORK_SURVEY = f"""{PRINT_PUBLIC_ADDRESS}
iptables --wait --list-rules | sed 's/^/ipv4-rule /'
ip6tables --wait --list-rules | sed 's/^/ipv6-rule /'
nft --json --terse list ruleset | sed 's/^/nft-ruleset /'; echo
! grep -qsxF '*filter' {SAVED_RULES} || echo 'saved-rules there'"""
_EXTRA_SURVEY = r"""echo "hostname $(uname -n)"
for each in $(hostname -I); do echo "address $each"; done
sed -n 's/^ *[0-9]*: [0-9A-F]*:\([0-9A-F]*\) [0-9A-F:]* 0A .*/listens \1/p' /proc/net/tcp /proc/net/tcp6
getent passwd git | cut -d: -f6 | sed 's/^/git-home /'
{plain_keys} | sed 's/.*/key plain/'
tar -xOf {undone} {node_file} | sed -n 's/^root_sha256: /undone /p' | tr -d "'\""
test -e /{controller_key} && echo "keys there"
runuser -u git -- git -C {repo} rev-parse -q --verify refs/heads/main | sed 's/^/main /'
for each in {git_home}/*.git; do
    runuser -u git -- git -C "$each" show-ref -q {moved}; test $? = 1 -a -d "$each" && echo "hosts $each"
done
test -d {repo}/gitmesh && test ! -e /{timer} && echo "restored files"
ls /var/lib/mesh | sed 's/^/data /'
{network}
{ufw_is_enabled} && echo "ufw active"
ufw status | sed -n 's/  *LIMIT .*//p' | sed 's/^/ufw-limits /'
for each in docker firewalld nftables; do systemctl -q is-active $each && echo "beside $each"; done
"""


class FirstMachine(Struct, frozen=True, kw_only=True):
    """The settings of a new mesh and its first node.

    `host` is the SSH destination from this machine; other machines use `public` and `port`. `folder` is the
    local mesh repository, and `keys` the folder for the root key and the recovery key.
    """

    domain: str
    name: str
    node: str
    host: str
    public: str
    port: str
    address: str | None
    email: str
    folder: Path
    keys: Path
    behind_proxy: tuple[str, ...] = ()
    proxy_port: int | None = None
    dns_account: DnsAccount | None = None
    isolation: Isolation = Isolation.REPORT

    @property
    def proxy_setting(self) -> str:
        """Return the line of mesh.yaml that lists the proxy's addresses."""
        return f"{BEHIND_PROXY}: {json.dumps(self.behind_proxy)}"

    @property
    def repo(self) -> str:
        """Return the path of the bare repository on the machine."""
        return bare_repo(self.name)

    @property
    def origin(self) -> str:
        """Return the URL from which nodes pull."""
        host = f"[{self.public}]" if ":" in self.public else self.public
        return f"ssh://git@{host}{'' if self.port == '22' else f':{self.port}'}{self.repo}"

    @property
    def is_local(self) -> bool:
        """Return whether the domain is a local name, which public authorities do not certify."""
        return f".{self.domain}".endswith(_LOCAL_SUFFIXES)

    def existing_mesh(self) -> Mesh | None:
        """Load the mesh in `folder`, or return None if the folder has no mesh.yaml."""
        return open_mesh(self.folder).mesh if (self.folder / "mesh.yaml").is_file() else None

    def uses_dns_challenge(self) -> bool:
        """Return whether this run adds lego, or the existing mesh has it."""
        mesh = self.existing_mesh()
        return self.dns_account is not None or bool(mesh and f"{LEGO}@{self.node}" in mesh.assignments)

    def previous_domain(self) -> str | None:
        """Return the existing mesh's domain if it differs from `domain`, otherwise None."""
        mesh = self.existing_mesh()
        return None if mesh is None or mesh.domain == canonical_hostname(self.domain) else mesh.written_domain

    def outdated_email_file(self) -> str:
        """Return Caddy's assignment file if its ACME email is the previous domain's default, or else ""."""
        mesh = self.existing_mesh()
        edge = mesh.assignments.get(f"caddy@{self.node}") if mesh else None
        is_made = edge is not None and edge.values.get("acme") == f"hostmaster@{self.previous_domain()}"
        return f"assignments/{self.node}/caddy.yaml" if is_made else ""


def bare_repo(name: str) -> str:
    """Return the path of the named mesh's bare repository on its first node."""
    return f"{GIT_HOME}/{name}.git"


def survey_first_node(host: str, name: str) -> Survey:
    """Survey `host`, including any existing state of the mesh `name`. Raises `CommandError`."""
    more = _EXTRA_SURVEY.format(
        plain_keys=LIST_SSH_KEYS,
        ufw_is_enabled=UFW_IS_ENABLED,
        network=NETWORK_SURVEY,
        node_file=NODE_FILE,
        git_home=GIT_HOME,
        moved=MOVED_REF,
        undone=UNDO_ARCHIVE,
        timer=f"{UNITS}/{TIMER}",
        controller_key=CONTROLLER_KEY,
        repo=shlex.quote(bare_repo(name)),
    )
    return Survey.of(host, more)


def is_restored(survey: Survey) -> bool:
    """Return whether a backup of a node's keys and repository is on a machine that has never pulled."""
    return bool(survey.one("restored") and survey.one("root") and not survey.one("undone"))


def ssh_address(survey: Survey) -> tuple[str, str]:
    """Return the machine's host name or address and its SSH port, from the user's SSH configuration."""
    if survey.host == HERE:
        return survey.one("address"), "22"
    settings = ssh_settings(survey.host)
    return settings.get("hostname", survey.host.rpartition("@")[2]), settings.get("port", "22")


def find_obstacles(first: FirstMachine, survey: Survey, dns: bool) -> Iterator[Obstacle]:
    """Yield every problem that prevents setup. If `dns` is set, include a domain that resolves elsewhere."""
    yield from machine_obstacles(survey)
    alternative = "to keep a reverse proxy that runs there, pass --behind-proxy 127.0.0.1"
    yield from port_conflicts(survey, first.proxy_port, alternative)
    yield from machine_conflicts(survey)
    yield from _local_state_conflicts(first, is_node=survey.is_node())
    yield from _remote_state_conflicts(first, survey)
    if shutil.which("git") is None and first.host != HERE:
        yield Obstacle(
            "git is not installed on this computer", "apt-get install git; on a Mac: xcode-select --install"
        )
    if survey.is_node() and first.existing_mesh() is None:
        return  # refused above, and the DNS records may be right for the running mesh
    resolved = _resolve_host(f"any-name.{first.domain}") if dns and not first.behind_proxy else set()
    if resolved and not resolved & {*_resolve_host(first.public), *survey.all("address")}:
        yield Obstacle(
            f"*.{first.domain} resolves to {', '.join(sorted(resolved))} instead of {first.public}",
            "change the DNS record; behind a router, pass --no-dns-check; behind a proxy, --behind-proxy",
        )


def free_proxy_port(survey: Survey) -> int:
    return next(port for port in count(DEFAULT_PORT) if not _is_port_taken(survey, port))


def _is_port_taken(survey: Survey, port: int) -> bool:
    return f"{port:04X}" in survey.all("listens")


def port_conflicts(survey: Survey, proxy_port: int | None, alternative: str) -> Iterator[Obstacle]:
    """Yield an obstacle for each busy port that Caddy needs. `alternative` applies to ports 80 and 443."""
    for port in (proxy_port,) if proxy_port else _WEB_PORTS:
        if _is_port_taken(survey, port) and not survey.one("root"):
            fix = f"find the process and stop it: ss -ltnp sport {port}"
            if not proxy_port:
                fix += f"\n  or, {alternative} (see {GUIDE})"
            yield Obstacle(f"port {port} is already in use", fix)


def machine_conflicts(survey: Survey) -> Iterator[Obstacle]:
    """Yield obstacles for a conflicting git account or gitmesh, and missing SSH keys."""
    if (home := survey.one("git-home")) not in ("", GIT_HOME):
        yield Obstacle(
            f"the machine already has a `git` account, with home directory {home}",
            "set it up manually (see `gitmesh help manual-setup`)",
        )
    if survey.one("user") != "0":
        return
    if not survey.needs_gitmesh() and survey.release() != __version__:
        problem = (
            f"{PROGRAM} on the machine does not run gitmesh {__version__} for every user: "
            f"{survey.one('gitmesh')}"
        )
        yield Obstacle(problem, f"on the machine: rm {PROGRAM}")
    yield from key_obstacles(survey)


def key_obstacles(survey: Survey) -> Iterator[Obstacle]:
    if survey.host != HERE and not survey.one("key"):
        problem = (
            "the login user's authorized_keys has no permanent key without options, "
            "so no key would get push access"
        )
        yield Obstacle(problem, shlex.join(["ssh-copy-id", "-f", survey.host]))


def _local_state_conflicts(first: FirstMachine, *, is_node: bool) -> Iterator[Obstacle]:
    """Yield obstacles for local mesh and key folders that do not match the requested mesh."""
    mesh, other = first.existing_mesh(), "pass a different --folder"
    if mesh is None:
        if not is_unused(first.folder):
            yield Obstacle(f"{first.folder} exists and is not an empty directory", other)
        if not is_node and first.keys.is_dir() and any(first.keys.iterdir()):
            problem = f"{first.keys} contains the keys of an earlier mesh, which is not in {first.folder}"
            yield Obstacle(
                problem,
                f"pass that mesh's --folder, or for a new mesh run: {_move_aside_command(str(first.keys))}",
            )
    elif mesh.origin != first.origin:
        if mesh.forge:
            other += f", or to upgrade this node, run: gitmesh node add {first.node} --on {first.host}"
        yield Obstacle(f"{first.folder} already contains the mesh for {mesh.domain} at {mesh.origin}", other)
    elif first.node not in mesh.nodes:
        way = "pass this machine's current node name with --node"  # a backup may predate a rename
        yield Obstacle(f"{first.folder} has no node `{first.node}`", way)
    elif set(first.behind_proxy) != set(mesh.behind_proxy):
        way = f"set `{first.proxy_setting}` in its mesh.yaml, and deploy that change"
        yield Obstacle(f"--behind-proxy differs from the existing mesh in {first.folder}", way)
    elif first.isolation is not mesh.isolation:
        way = f"set `isolation: {first.isolation}` in its mesh.yaml, and deploy that change"
        yield Obstacle(f"--isolation differs from the existing mesh in {first.folder}", way)


def _remote_state_conflicts(first: FirstMachine, survey: Survey) -> Iterator[Obstacle]:
    """Yield obstacles for state on the machine that does not match the local mesh repository."""
    ours = first_root_digest(first.folder) if (first.folder / ROOT_FILE).exists() else ""
    if ours and ours == (survey.one("root") or survey.one("undone")):
        edited = filter(None, ("mesh.yaml", first.outdated_email_file()))
        if (
            first.previous_domain()
            and survey.one("main")
            and not is_in_sync_with_origin(first.folder, *edited)
        ):
            problem = f"cannot change the domain while {first.folder} differs from origin's main"
            yield Obstacle(problem, "run `git status` in that directory, then commit, pull and push")
        return
    if survey.one("root"):
        origin = survey.one("origin").replace("@127.0.0.1:", f"@{first.public}:")
        yield Obstacle(
            f"the machine is already a node of the mesh at {origin}, which is not in {first.folder}",
            f"{_clone_advice(first, survey)}\n"
            f"  or pass the --folder of your clone; to discard that mesh, see {_UNINSTALL_DOC}",
        )
        return
    mesh = first.existing_mesh()
    if mesh is not None and first.node in mesh.nodes and mesh.nodes[first.node].keys is not None:
        problem = f"the mesh in {first.folder} is already set up, and this machine is not its node"
        yield Obstacle(
            problem, f"to restore the node, see {_RESTORE_DOC}; for a new mesh, pass a different --folder"
        )
    # If the local mesh has no trust root yet, the keys may be from its own interrupted run.
    keys = survey.one("undone") or (survey.one("keys") and mesh is None)
    left = {first.repo: survey.one("main"), "/var/lib/mesh": survey.one("data"), f"/{ETC}": keys}
    if paths := [path for path, found in left.items() if found]:
        back = "to resume that mesh, pass its --folder; " if survey.one("undone") else ""
        yield Obstacle(
            f"an earlier mesh left its data or its keys in {', '.join(paths)}",
            f"{back}for a new mesh, run on the machine: {' && '.join(map(_move_aside_command, paths))}",
        )


def _clone_advice(first: FirstMachine, survey: Survey) -> str:
    """Return the command that gets a clone of the machine's mesh."""
    origin, name = survey.one("origin"), mesh_name(survey)
    if not origin.endswith(bare_repo(name)):
        return shlex.join(["git", "clone", without_credentials(origin)])
    is_git_host = bare_repo(name) in survey.all("hosts") or not urlsplit(origin).hostname
    host = first.host if is_git_host else f"root@{urlsplit(origin).hostname}"
    start = ["gitmesh", "start", first.domain, host, "--name", name]
    if not is_unused(first.folder):
        start += ["--folder", "NEW_FOLDER"]
    return f"{shlex.join(start)}  # in a terminal, offers to authorise your SSH key and clone it"


def is_unused(folder: Path) -> bool:
    return not folder.exists() or (folder.is_dir() and not any(folder.iterdir()))


def can_clone(first: FirstMachine, survey: Survey) -> bool:
    """Return whether the machine runs and hosts the requested mesh, for which the folder is free."""
    is_origin = survey.one("main") and survey.one("origin").endswith(first.repo)
    return bool(
        survey.is_node() and is_origin and first.repo in survey.all("hosts") and is_unused(first.folder)
    )


def _move_aside_command(path: str) -> str:
    return f'mv {shlex.quote(path)} {shlex.quote(path)}."$(date +%s)"'


def mesh_name(survey: Survey) -> str:
    """Return the name of the machine's mesh, taken from its origin URL. Empty if it is not a node."""
    return survey.one("origin").rpartition("/")[2].removesuffix(".git")


def setup_warnings(first: FirstMachine, survey: Survey) -> Iterator[str]:
    """Yield problems that do not prevent setup but may make the sites unreachable."""
    platform = f"{survey.one('system') or 'this system'} on {survey.one('arch')}"
    if platform not in _TESTED_PLATFORMS:
        yield f"gitmesh has not been tested with {platform}: see {PLATFORMS_DOC}"
    if not _resolve_host(f"any-name.{first.domain}"):
        where = "in your router or in /etc/hosts" if first.is_local else "at your DNS provider"
        where += "" if first.is_local else rebind_hint(first.public)
        target = "your proxy" if first.behind_proxy else first.public
        yield (f"*.{first.domain} does not resolve yet: point it, or each site's name, to {target} {where}")
    if not first.behind_proxy:
        yield from _ipv6_warnings(first, survey)
        yield from _certificate_warnings(first)
    if (old := first.previous_domain()) and (mesh := first.existing_mesh()):
        yield f"the mesh's domain changes from {old} to {first.domain}; its name stays `{first.name}`"
        for id_, assignment in mesh.assignments.items():
            for key, value in assignment.values.items():
                if key.endswith(".name") and isinstance(value, str) and value.endswith(f".{old}"):
                    rename = ["gitmesh", "set", id_, f"{key}={value.removesuffix(old)}{first.domain}"]
                    yield (
                        f"{value} keeps its name; to rename it, run this command, then commit and push: "
                        f"{shlex.join(rename)}"
                    )
    if first.behind_proxy and not is_on_loopback(first.behind_proxy):
        yield f"the proxy's connections to port {first.proxy_port} are unencrypted: use a trusted network"
    if first.is_local and not first.behind_proxy:
        yield (
            "local domains use Caddy's own certificate authority: browsers warn of an unknown issuer until "
            "you trust that authority"
        )
    # Until a container publishes a port, ufw drops the probe just as a provider's firewall would.
    can_probe = first.host != HERE and (survey.is_node() or not survey.one("ufw"))
    for port in () if first.behind_proxy else _WEB_PORTS:
        if can_probe and not _is_port_reachable(first.public, port):
            yield f"port {port} of {first.public} is unreachable from this computer: open it in the firewall"
    for rule in survey.all("ufw-limits"):
        if rule in (first.port, f"{first.port}/tcp", "OpenSSH"):
            yield (
                "ufw limits the rate of SSH connections, which makes git fail intermittently: "
                f"run `ufw allow {rule}` on the machine"
            )
    yield from firewall_warnings(survey)
    if firewalls := survey.all("beside"):
        yield (
            f"{', '.join(firewalls)} may block container ports: run `gitmesh doctor` on the node after setup"
        )


def firewall_warnings(survey: Survey) -> Iterator[str]:
    """Yield the fix for each firewall that blocks containers, given the facts of `NETWORK_SURVEY`."""
    listed, ruleset = "\n".join(survey.all("ipv4-rule")), survey.one("nft-ruleset")
    is_saved = bool(survey.one("saved-rules"))
    in_iptables = iptables_blockers(listed, tuple(Traffic), doubts=True, is_saved=is_saved)
    for each in (*in_iptables, *nft_blockers(ruleset, doubts=True)):
        if each.firewall != "ufw":  # setup offers to add its rules
            verb = "blocks" if each.traffic else "may block"
            yield f"{each.firewall} {verb} container traffic; on the machine, run:\n  {each.command}"
    for command in allow_dns_commands(listed, ruleset, is_saved=is_saved):
        yield f"the firewall may block container DNS; on the machine, run:\n  {command}"


def _certificate_warnings(first: FirstMachine) -> Iterator[str]:
    """Yield advice for names under a public domain that would get no certificate."""
    addresses = _resolve_host(f"any-name.{first.domain}") or _resolve_host(first.public)
    if first.uses_dns_challenge():
        if old := first.previous_domain():
            yield (
                f"the new certificate will not cover names under {old}; to keep them, first deploy: "
                f"gitmesh set {LEGO}@{first.node} extra-names='*.{canonical_hostname(old)}'"
            )
    elif not first.is_local and any(map(is_private_address, addresses)):
        yield (
            "certificate authorities cannot reach a private address: unless your router forwards ports 80 "
            f"and 443, pass --dns-provider (see {DNS_CHALLENGE_GUIDE})"
        )


def _ipv6_warnings(first: FirstMachine, survey: Survey) -> Iterator[str]:
    """Yield advice if the domain's AAAA record does not match what the machine will serve."""
    name, address = f"*.{first.domain}", survey.one("ipv6")
    # macOS may return an A record as a mapped address.
    records = {each for each in _resolve_host(f"any-name.{first.domain}") if "." not in each}
    mesh = first.existing_mesh()
    node = mesh.nodes.get(first.node) if mesh else None
    is_disabled = node is not None and node.keys is not None and not node.ipv6
    if foreign := sorted(records - {*survey.all("address"), *survey.all("ipv6")}):
        fix = f"change it to {address}" if address and not is_disabled else "delete it"
        yield (
            f"{name} has an AAAA record for {foreign[0]}, which is not this machine's address: unless "
            f"a CDN or router forwards it, {fix}, because browsers and certificate authorities prefer IPv6"
        )
    elif records and is_disabled:
        yield f"{name} has an AAAA record: to serve it, set `ipv6: true` in nodes/{first.node}.yaml"
    elif address and not records and not survey.is_node():
        if should_enable_ipv6(survey, first.public, first.domain):
            yield f"public ports will also be open on IPv6: the AAAA address for {name} is {address}"
        else:
            yield f"to open public ports on {address} too, set `ipv6: true` in nodes/{first.node}.yaml later"


def should_enable_ipv6(survey: Survey, public: str | None, domain: str | None) -> bool:
    """Return whether a new node is meant to serve IPv6, given the facts of `NETWORK_SURVEY`.

    An AAAA record decides. Without one, a machine in a private network may rely on NAT to stay hidden.
    """
    if not survey.one("ipv6"):
        return False
    if domain and _resolve_host(f"any-name.{domain}") & set(survey.all("ipv6")):
        return True
    addresses = _resolve_host(public) if public else set()
    is_public = bool(addresses) and not any(map(is_private_address, addresses))
    listed = "\n".join(survey.all("ipv6-rule"))
    blockers = (
        *iptables_blockers(listed, (Traffic.INBOUND,), doubts=True, ipv6=True),
        *nft_blockers(survey.one("nft-ruleset"), doubts=True, families=("ip6", "inet")),
    )
    return is_public and all(each.firewall.startswith("ufw") for each in blockers)


def _resolve_host(name: str) -> set[str]:
    """Return the IP addresses of a host name, or an empty set if it does not resolve."""
    with suppress(OSError, UnicodeError):
        return {str(each[4][0]) for each in socket.getaddrinfo(name, None)}
    return set()


def _is_port_reachable(host: str, port: int) -> bool:
    """Return whether a connection succeeds or is refused. A firewall would drop it silently."""
    try:
        socket.create_connection((host, port), timeout=4).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


def check_undo(survey: Survey, name: str) -> None:
    """Raise `CommandError` if the user is not root or the machine belongs to a mesh other than `name`."""
    if survey.one("user") != "0":
        raise CommandError("you are not the root user on the machine; nothing was changed")
    if survey.one("origin") and not survey.one("origin").endswith(bare_repo(name)):
        message = f"the machine is a node of another mesh, at {survey.one('origin')}; nothing was changed"
        raise CommandError(message, "check HOST, or pass that mesh's --name")
