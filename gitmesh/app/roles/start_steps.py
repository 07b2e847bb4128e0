"""The shell steps that `gitmesh start` runs to set up the first node, or to undo the setup."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, ROOT_FILE
from gitmesh.app.nodes.dns_challenge import certificate_step
from gitmesh.app.nodes.install import VENV, Survey, installation_steps
from gitmesh.app.nodes.preflight import (
    GIT_HOME,
    LIST_SSH_KEYS,
    UNDO_ARCHIVE,
    FirstMachine,
    bare_repo,
    is_restored,
)
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import PROGRAM
from gitmesh.app.roles.domain_change import ChangeDomainStep
from gitmesh.assets import asset
from gitmesh.core.model.behind_proxy import DEFAULT_PORT, HTTP
from gitmesh.core.model.declaration import AccountSpec
from gitmesh.core.model.frozen_text import ACCOUNTS_BEGIN, ACCOUNTS_END
from gitmesh.core.model.isolation import Isolation
from gitmesh.host.adapters.git import HOOKS, account_line
from gitmesh.host.node.home import ETC, HOME, SERVICE
from gitmesh.host.node.installation import NODE_FILE
from gitmesh.host.node.markers import CONTENT
from gitmesh.host.node.outbox import ON_DISK
from gitmesh.host.node.state import PROGRAM_INPUTS, SERVED
from gitmesh.repo.git.run import RECEIVER

_AS_GIT = "runuser -u git --"
_CREATE_GIT_USER = f"id git || useradd --system --create-home --home-dir {GIT_HOME} --shell /bin/sh git"
_AUTHORIZED_KEYS = f"{GIT_HOME}/.ssh/authorized_keys"
_OPERATOR_KEY_OPTIONS = r'restrict,command="exec git-shell -c \"$SSH_ORIGINAL_COMMAND\""'
_GIT_SSH_KEY = f"/{ETC}/controller/git"
"""The SSH key that gives the root user access to git, for the controller job that renews deployments."""
AUTHORIZE_OPERATORS = (
    f"({LIST_SSH_KEYS}; grep -s . {_GIT_SSH_KEY}.pub) | while read -r key; do\n"
    f"  grep -qsF \"$key\" {_AUTHORIZED_KEYS} || printf '%s %s\\n' '{_OPERATOR_KEY_OPTIONS}' \"$key\"\n"
    f"done | {_AS_GIT} tee -a {_AUTHORIZED_KEYS}"
)
"""A script that gives push access to the login user's SSH keys and to the machine itself."""
_LOOPBACK = "127.0.0.1"
_KEY_COMMENT = "gitmesh-start"
SSH_CONFIG = "/etc/ssh/ssh_config.d/gitmesh.conf"
_HOOKS_KEY = f"{GIT_HOME}/deploy.key"
"""The hook's copy of the controller key. A key file is readable only by its owner."""
_RECOVERY_KEY = "/run/gitmesh-recovery.age"
"""A path in memory, so that the recovery key is never written to a server's disk."""
_ARCHIVED_STATE = (ON_DISK, f"{HOME}/trust", CONTENT, SERVED, PROGRAM_INPUTS)
"""The state needed to resume after `--undo`: which directories and databases had content, and the counters
without which the node's messages would look outdated and its disk would appear lost."""
_HOOKS = ("hooks/pre-receive", "hooks/post-receive", f"{HOOKS}/pre-receive")
_GIT_SETTINGS = {
    "gitmesh.program": PROGRAM,
    "receive.fsckObjects": "true",
    "receive.maxInputSize": "50m",
    **RECEIVER,
}


def start_steps(
    first: FirstMachine, survey: Survey, key_backup: Path | None, pin_images: ShellStep
) -> Iterator[ShellStep]:
    """Yield the setup steps that remain. `key_backup` is a folder for a second copy of the keys.

    Once main is pushed, the clone belongs to the operator, whose changes are never committed.
    """
    restored = is_restored(survey)
    pushed = restored or bool(survey.one("main"))
    yield from installation_steps(survey)
    if not pushed:
        yield from bare_repo_steps(first)
        yield from _mesh_repo_steps(first)
    elif survey.one("undone"):
        yield from _resume_steps(first)
    elif restored:
        yield from _restore_steps(first)
    else:
        yield from hook_steps(first.host, first.repo, "Update the git hooks to this version of gitmesh.")
    if first.previous_domain() is not None:
        yield ChangeDomainStep(place=first.folder, first=first, is_pushed=pushed)
    if key_backup is not None:
        keys, second = (shlex.quote(str(each)) for each in (first.keys, key_backup / f"{first.name}-keys"))
        yield ShellStep(
            Path(),
            f"test -e {second} || cp -Rp {keys} {second}\ndiff -rq {keys} {second}",
            purpose="Make a second copy of the keys.",
        )
    if not pushed:
        yield from _enrol_steps(first)
    yield loopback_step(first)
    if not pushed:
        yield pin_images
        yield from _assign_steps(first)
        commit = f"git diff --cached --quiet || git commit -qm 'Create the mesh on {first.node}'"
        yield ShellStep(
            first.folder, f"git add -A\n{commit}\ngit push -qu origin main", purpose="Commit and push."
        )
    # Deploy before the hook has its key, so that the first deployment runs once and shows its errors here.
    yield ShellStep(
        first.host,
        "gitmesh deploy --restored" if restored else "gitmesh deploy",
        purpose="Deploy: check main and sign each node's configuration.",
    )
    yield deploy_on_push_step(first)
    if restored and (recovery := first.keys / "recovery.age").is_file():
        yield recover_vault_step(first.host, recovery)
    if first.dns_account:
        yield certificate_step(first.dns_account, first.folder, first.node)


def deploy_on_push_step(first: FirstMachine) -> ShellStep:
    """Return the step that gives the controller key to the git hook, and then pulls."""
    return ShellStep(
        first.host,
        f"{_AS_GIT} sh -c 'umask 077 && cat > {_HOOKS_KEY}' < /{CONTROLLER_KEY}\n"
        f"{_AS_GIT} git -C {first.repo} config gitmesh.key {_HOOKS_KEY}\n"
        # Point the units at this installation. This makes `is_restored` false, so it must come last.
        "gitmesh enrol --timer\n"
        # The timer would pull within a minute anyway, and `gitmesh status` reports any failure.
        f"systemctl start {SERVICE} || true",
        purpose="Enable deployment on every push, and start the node's services.",
    )


def drop_controller_step(host: Route) -> ShellStep:
    """Return the step that deletes a replaced controller key, so that its node needs no push access."""
    return ShellStep(host, f"rm -f /{CONTROLLER_KEY} {_HOOKS_KEY}")


def push_checks_step(first: FirstMachine, *, enabled: bool) -> ShellStep:
    """Return the step that switches the checks which a copy of a whole repository may not pass."""
    config = f"{_AS_GIT} git -C {first.repo} config"
    check, limit = ("on", _GIT_SETTINGS["receive.maxInputSize"]) if enabled else ("off", "0")
    return ShellStep(first.host, f"{config} gitmesh.check {check}\n{config} receive.maxInputSize {limit}")


def copy_accounts_step(
    first: FirstMachine, old: Route, ssh_folder: str, nodes: Mapping[str, AccountSpec]
) -> ShellStep:
    """Return the step that admits the `nodes`, and everyone whom the git host `old` admits except itself."""
    without_nodes = f"/^{ACCOUNTS_BEGIN}/,/^{ACCOUNTS_END}/d"
    read = ShellStep(
        old, f"sed '{without_nodes}; / {_KEY_COMMENT}$/d' {shlex.quote(ssh_folder)}/authorized_keys"
    )
    lines = [account_line(first.repo, name, account) for name, account in nodes.items()]
    merge = (
        f'sed \'{without_nodes}\' "$0" > "$0.old"; awk \'!seen[$0]++\' - "$0.old" > "$0.new"; '
        'mv "$0.new" "$0"; rm "$0.old"'
    )
    return ShellStep(
        first.host,
        f"{_AS_GIT} sh -ec {shlex.quote(merge)} {_AUTHORIZED_KEYS}",
        lambda: "\n".join([ACCOUNTS_BEGIN, *lines, ACCOUNTS_END, read.run()]).encode(),
        "Give the same operators and nodes access as on the old git host.",
    )


def recover_vault_step(host: Route | str, recovery_key: Path) -> ShellStep:
    """Return the step that restores the vault's store, and lets it accept newer secrets from the nodes."""
    return ShellStep(
        host,
        f"umask 077; trap 'rm {_RECOVERY_KEY}' EXIT; cat > {_RECOVERY_KEY}\n"
        f"gitmesh vault recover --key {_RECOVERY_KEY}",
        recovery_key.read_bytes,
        "Use the recovery key to restore the vault's secrets.",
    )


def wait_step(first: FirstMachine) -> ShellStep:
    """Return the final step, which waits until all services are running.

    Only `sync` starts pulls, but it refuses to run if the operator has unpushed commits.
    """
    script = "git fetch -q\ngitmesh sync || gitmesh status --watch"
    return ShellStep(first.folder, script, purpose="Wait until all services are running.")


def bare_repo_steps(first: FirstMachine) -> Iterator[ShellStep]:
    """Yield steps that create the bare repository and let root push (docs/how-to/manual-setup.md)."""
    lines = [
        _CREATE_GIT_USER,
        f"{_AS_GIT} mkdir -p -m 700 {GIT_HOME}/.ssh",
        f"{_AS_GIT} git init -q --bare --object-format=sha1 -b main {first.repo}",
        f"{_AS_GIT} mkdir -p {first.repo}/{HOOKS}",
        *(f"{_AS_GIT} git -C {first.repo} config {key} {value}" for key, value in _GIT_SETTINGS.items()),
    ]
    purpose = "Create the git repository on the machine, with hooks that check and deploy each push."
    yield ShellStep(first.host, "\n".join(lines), purpose=purpose)
    yield from hook_steps(first.host, first.repo)
    yield ShellStep(
        first.host,
        f"install -d -m 700 /{ETC}/controller\n"
        f"test -e {_GIT_SSH_KEY}.pub || yes | ssh-keygen -q -t ed25519 -N '' -C {_KEY_COMMENT} -f "
        f"{_GIT_SSH_KEY}\n"
        f"cat > {SSH_CONFIG}\n"
        f"{AUTHORIZE_OPERATORS}",
        _ssh_config(first).encode,
        "Give push access to your SSH keys and to the machine itself.",
    )


def _ssh_config(first: FirstMachine) -> str:
    return (
        f"Match localuser root user git host {first.public},{_LOOPBACK}\n  IdentityFile {_GIT_SSH_KEY}\n"
        f"  UserKnownHostsFile /{ETC}/controller/known_hosts\n  StrictHostKeyChecking accept-new\n"
    )


def loopback_step(first: FirstMachine) -> ShellStep:
    """Return the step that points the enrolled git host at itself, if its sshd listens on loopback.

    NAT and firewalls often keep a machine from reaching its public address, and may forward another port.
    """
    url = f"ssh://git@{_LOOPBACK}:$port{first.repo}"
    return ShellStep(
        first.host,
        f"cat > {SSH_CONFIG}\n"
        f"for port in $(sshd -T | sed -n 's/^[Pp]ort //p') {first.port}; do\n"
        f"  ssh-keyscan -t ed25519 -p \"$port\" {_LOOPBACK} | cut -d' ' -f3 | grep -qFf - /etc/ssh/*.pub "
        "|| continue\n"
        f'  sed -Ei "s,^(origin|mailbox):.*{first.repo}.*,\\1: {url}," /{NODE_FILE}\n'
        "  break\n"
        "done",
        _ssh_config(first).encode,
        "Let the machine reach its own git repository without using its public address.",
    )


def hook_steps(host: Route | str, repo: str, purpose: str = "") -> Iterator[ShellStep]:
    """Yield the steps that install the git hooks, with `purpose` as their heading."""
    for hook in _HOOKS:
        source = asset("hooks") / Path(hook).name
        # An interrupted connection truncates the input, and an empty hook would accept every push.
        is_complete = f'test "$(wc -c < "$0.new")" = {source.stat().st_size}'
        put = f'cat > "$0.new" && {is_complete} && chmod 755 "$0.new" && mv "$0.new" "$0"'
        yield ShellStep(host, f"{_AS_GIT} sh -c '{put}' {repo}/{hook}", source.read_bytes, purpose)
        purpose = ""


def _mesh_repo_steps(first: FirstMachine) -> Iterator[ShellStep]:
    """Yield the steps that create the local mesh repository and its keys, if they are missing."""
    if first.existing_mesh() is None:
        # Use a temporary name until the repository is complete.
        new = f".{first.folder.name}.gitmesh-new"
        init = ["gitmesh", "init", new, "--name", first.name, "--domain", first.domain, "--forge", "bare"]
        init += ["--origin", first.origin, "--approve", "merge", "--node", first.node]
        init += ["--wireguard"] if first.address is None else ["--address", first.address]
        create = shlex.join(init)
        if first.behind_proxy:
            create += f"\necho {shlex.quote(first.proxy_setting)} >> {shlex.quote(new)}/mesh.yaml"
        if first.isolation is Isolation.ENFORCE:
            create += f"\necho 'isolation: enforce' >> {shlex.quote(new)}/mesh.yaml"
        folder = shlex.quote(f"./{first.folder.name}")
        yield ShellStep(
            first.folder.parent,
            f"rm -rf {shlex.quote(new)}\n{create}\n"
            f"test ! -e {folder} || rmdir {folder}\nmv {shlex.quote(new)} {folder}",
            purpose="Create the local mesh repository, which defines the nodes and their services.",
        )
    yield ShellStep(
        first.folder,
        "git init -q --object-format=sha1 -b main\n"
        f"git remote get-url origin || git remote add origin {shlex.quote(remote_url(first))}\n"
        f"{set_author_script(first)}",
    )
    if not (first.folder / ROOT_FILE).exists():
        genesis = ["gitmesh", "genesis", f"--on={first.host}", "--keys", str(first.keys)]
        yield ShellStep(
            first.folder,
            shlex.join(genesis),
            purpose="Generate the keys: the root key and recovery key on this computer, the others on the "
            "machine.",
        )


def set_author_script(first: FirstMachine) -> str:
    """Return the commands that let a clone commit on a computer without a git identity."""
    return (
        'git config user.name || git config user.name "$(id -un)"\n'
        f"git config user.email || git config user.email {shlex.quote(first.email)}"
    )


def remote_url(first: FirstMachine) -> str:
    """Return the clone's origin URL, with the SSH alias so that the user's SSH configuration applies."""
    name = _LOOPBACK if first.host == HERE else first.host.rpartition("@")[2]
    return first.origin if ":" in name else f"ssh://git@{name}{first.repo}"


def _enrol_steps(first: FirstMachine) -> Iterator[ShellStep]:
    """Yield the steps that enrol the machine as a node and give it access to git."""
    mesh = first.existing_mesh()
    if mesh is None or mesh.nodes[first.node].keys is None:
        add = ["gitmesh", "node", "add", first.node, "--public", first.public, f"--on={first.host}"]
        yield ShellStep(
            first.folder,
            shlex.join(add),
            purpose="Enrol the machine as a node. It gets a private address and pulls changes every minute.",
        )
    if first.host != HERE:
        yield authorize_node_step(first)


def authorize_node_step(first: FirstMachine) -> ShellStep:
    return ShellStep(first.host, f"{_AS_GIT} tee -a {_AUTHORIZED_KEYS}", lambda: _node_authorized_keys(first))


def _node_authorized_keys(first: FirstMachine) -> bytes:
    """Return the authorized_keys block for the node's first pull. Later pulls maintain the block."""
    mesh = first.existing_mesh()
    keys = None if mesh is None else mesh.nodes[first.node].keys
    assert keys is not None and keys.git is not None, "it has enrolled with an origin over ssh"
    line = account_line(first.repo, first.node, AccountSpec(keys.git, vault=True))
    return f"{ACCOUNTS_BEGIN}\n{line}\n{ACCOUNTS_END}\n".encode()


def _assign_steps(first: FirstMachine) -> Iterator[ShellStep]:
    """Yield the steps that assign gitmesh-git, PostgreSQL and Caddy, unless they are assigned."""
    port = () if first.proxy_port in (None, DEFAULT_PORT) else ("--place", f"{HTTP}={first.proxy_port}")
    for module, (role, *options) in {
        "gitmesh-git": (
            "the manager of the nodes' git accounts",
            "mesh-git",
            "--place",
            f"repo={first.repo}",
            "--place",
            f"ssh={GIT_HOME}/.ssh",
        ),
        "postgres": ("the mesh's database", "mesh-store"),
        "caddy": (
            "the router behind your proxy"
            if first.behind_proxy
            else "the public reverse proxy, which obtains TLS certificates",
            "mesh-edge",
            "--set",
            f"acme={first.email}",
            *port,
        ),
    }.items():
        if not (first.folder / "assignments" / first.node / f"{module}.yaml").exists():
            words = ["gitmesh", "assign", module, first.node, "--hold", *options]
            yield ShellStep(first.folder, shlex.join(words), purpose=f"Assign {module} as {role}.")


def _resume_steps(first: FirstMachine) -> Iterator[ShellStep]:
    """Yield the steps that reverse `--undo`, restoring the node's identity and reusing its data."""
    yield from bare_repo_steps(first)
    if first.host != HERE:
        yield authorize_node_step(first)
    yield ShellStep(
        first.host,
        f"tar -C / --skip-old-files -xf {UNDO_ARCHIVE}\ngitmesh enrol --timer\nrm {UNDO_ARCHIVE}",
        purpose="Restore the node keys that --undo archived.",
    )


def _restore_steps(first: FirstMachine) -> Iterator[ShellStep]:
    """Yield the steps that revive git from an unpacked backup (docs/how-to/restore-git-host.md)."""
    yield ShellStep(
        first.host,
        # The account has a different UID here. Pushes must not deploy until the first deployment is done.
        f"{_CREATE_GIT_USER}\nchown -R git: {GIT_HOME}\n"
        f"{_AS_GIT} git -C {first.repo} config --unset gitmesh.key || true",
        purpose="Set up the git repository from the backup.",
    )
    yield from bare_repo_steps(first)
    yield ShellStep(
        first.folder,
        # git rejects each push if the backup is newer.
        "git push -q origin origin/main:refs/heads/main || true\n"
        "git push -q --atomic origin origin/deploy:refs/heads/deploy origin/deploy:refs/gitmesh/whole "
        "|| true",
        purpose="Push the commits from this clone that are newer than the backup.",
    )


def undo_steps(survey: Survey, name: str) -> Iterator[ShellStep]:
    """Yield the steps that remove everything except data, packages and a manually installed gitmesh."""
    if survey.all("gitmesh"):
        yield ShellStep(
            survey.host,
            f"if test -e /{NODE_FILE} && test ! -e {UNDO_ARCHIVE}; then\n"
            f"  umask 077; tar -C / --ignore-failed-read -cf /{ETC}.tar {ETC} {' '.join(_ARCHIVED_STATE)}\n"
            f"  sync /{ETC}.tar; mv /{ETC}.tar {UNDO_ARCHIVE}; umask 022\n"
            "fi\ngitmesh leave --yes",
            purpose="Archive the node's keys and stop its services.",
        )
    repo = bare_repo(name)
    lines = [
        f"rm -f {SSH_CONFIG} {_GIT_SSH_KEY} {_GIT_SSH_KEY}.pub /{ETC}/controller/known_hosts {_HOOKS_KEY}",
        " ".join(["rm -f", *(f"{repo}/{each}" for each in _HOOKS)]),
        f"test ! -e {_AUTHORIZED_KEYS} || {_AS_GIT} "
        f"sed -i '/^{ACCOUNTS_BEGIN}/,/^{ACCOUNTS_END}/d; / {_KEY_COMMENT}$/d' {_AUTHORIZED_KEYS}",
        f"case $(readlink {PROGRAM}) in {VENV}/*) rm {PROGRAM} ;; esac",
        f"rm -rf {VENV}",
    ]
    yield ShellStep(
        survey.host, "\n".join(lines), purpose="Remove the hooks, the node's account, and gitmesh."
    )
