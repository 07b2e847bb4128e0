"""Uninstall gitmesh from a machine, keeping all data and every key except the node's own (E5).

It works from the files present, so it can finish an interrupted or manual removal.
"""

from __future__ import annotations

import re
import stat
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext, suppress

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.frozen_text import LEFT_UNIT_HEADER, UNIT_DESCRIPTION_PREFIX, UNIT_HEADER
from gitmesh.core.model.paths import contains_any_path
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.data.fence import remove_drop_ins
from gitmesh.host.node import wireguard
from gitmesh.host.node.home import BACKUP_CACHE, BACKUP_UNITS, ETC, HOME, SERVICE, TIMER, DamagedStateError
from gitmesh.host.node.log_idle import LOG_TARGETS, LOG_UNIT_PREFIX
from gitmesh.host.node.man_page import PAGE
from gitmesh.host.node.markers import CONTENT
from gitmesh.host.node.needrestart import EXEMPTION
from gitmesh.host.node.programs import has_systemd, remove_disposable_containers, run, systemctl
from gitmesh.host.node.runtime_table import has_podman
from gitmesh.host.node.settings import read_settings
from gitmesh.host.node.state import StateStore
from gitmesh.host.operate.final_report import send_final_report
from gitmesh.host.pull.reporting.git_disk import hosted_repositories
from gitmesh.host.pull.reporting.metrics import metrics_file
from gitmesh.host.runtimes import init_job_rerun, job_condition, job_results, start_guard
from gitmesh.host.runtimes.base import FILES, SECRETS
from gitmesh.host.runtimes.dual_stack import release_forwarding
from gitmesh.host.runtimes.guard.install import remove_guard
from gitmesh.host.runtimes.podman.images import remove_all_images
from gitmesh.host.runtimes.podman.installed_units import unit_files, unit_name_of_file
from gitmesh.host.runtimes.podman.leftover_secrets import remove_podman_secrets
from gitmesh.host.runtimes.podman.manual_changes import LEAVE_JOURNAL_TAG
from gitmesh.host.runtimes.relay_unit import install_relay
from gitmesh.host.runtimes.units import BOOT_SERVICE, ETC_UNITS, UNITS
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.errors import VerificationError
from gitmesh.vault.backup import RECOVERED, REPLACED

_RUN = "run/gitmesh"
_NODE_FILES = (
    "keys",
    "ssh_config",
    *(f"controller/{each}" for each in ("ssh_config", "git-origin", "git-mailbox")),
    "known_hosts",
    "credentials",
    "enrol.token",
    "settings.yaml",
    "policy.yaml",
    "node.yaml",
)
"""The node's files in `ETC`, in removal order. Any other file may be the only copy of a mesh key."""
_OWN_UNITS = (f"timers.target.wants/{TIMER}", TIMER, SERVICE, BOOT_SERVICE)
_DEFAULT_DATA_ROOT = "/var/lib/mesh"
_SERVICE_FILES = (
    FILES,
    CONTENT,
    start_guard.SCRIPT,
    job_results.SCRIPT,
    job_condition.SCRIPT,
    init_job_rerun.SCRIPT,
)
"""The files that units need in addition to their secrets."""


class Footprint(Struct, frozen=True):
    """The gitmesh unit paths on a machine, with their assignment and mesh ids.

    `retained` describes each absolute path that uninstalling keeps. `declaration` is the last accepted
    declaration.
    """

    units: tuple[str, ...]
    assignments: tuple[str, ...]
    meshes: tuple[str, ...]
    retained: Mapping[str, str]
    declaration: Declaration | None
    is_installed: bool


def handover_folder(mesh: str) -> str:
    """Return the root-relative folder for the files of services that keep running after uninstalling."""
    return f"var/lib/{mesh}-services"


def find_footprint(root: RootDir) -> Footprint:
    """Scan the machine for files to remove and data to keep. Raises OSError."""
    units = tuple(unit_files(root))
    heads = [found for each in units if (found := UNIT_HEADER.match(root.read(each).decode()))]
    declaration = None
    with suppress(DamagedStateError, VerificationError, KeyError):
        accepted = StateStore(root).accepted() or {}
        declaration = read_declaration(accepted["declaration.json"], accepted)
    own = (
        *(f"{ETC}/{each}" for each in _NODE_FILES),
        *(f"{ETC_UNITS}/{each}" for each in _OWN_UNITS),
        _RUN,
        PAGE,
        EXEMPTION,
        *wireguard.managed_files(root),
    )
    retained = {path: what for path, what in _retained_paths(root, declaration) if root.exists(path)}
    return Footprint(
        units=units,
        assignments=tuple(sorted({each["assignment"] for each in heads})),
        meshes=tuple(sorted({each["mesh"] for each in heads})),
        retained=dict(sorted(retained.items())),
        declaration=declaration,
        is_installed=bool(units or any(map(root.exists, own)) or list(_removable_state(root, retained))),
    )


def _retained_paths(root: RootDir, declaration: Declaration | None) -> Iterator[tuple[str, str]]:
    """Yield (path, description) for each path to keep. Later descriptions are more specific."""
    usual = _DEFAULT_DATA_ROOT if declaration is None else declaration.root.rstrip("/")
    for module in root.entries(usual):
        with suppress(NotADirectoryError):
            yield from (
                (f"{usual}/{module}/{each}", f"left by {module}")
                for each in root.entries(f"{usual}/{module}")
            )
    with suppress(DamagedStateError):
        for id_, applied in StateStore(root).applied().assignments.items():
            whole = (name for name in applied.directories if "/" not in name)
            yield from ((applied.directories[name].location, f"{name} of {id_}") for name in whole)
    yield from (
        (each, "the mesh repository") for each in (hosted_repositories(declaration) if declaration else ())
    )
    if declaration is not None:
        yield f"/{handover_folder(declaration.name)}", "files and secrets of services that were kept running"
    for each in (RECOVERED, REPLACED):
        yield f"/{each}", "a vault store"
    for each in set(root.entries(ETC)).difference(_NODE_FILES):
        yield f"/{ETC}/{each}", "a mesh key, possibly the only copy"


def _removable_state(root: RootDir, retained: Mapping[str, str]) -> Iterator[str]:
    """Return the entries of `HOME` to remove, except those that contain a retained data directory."""
    paths = (f"/{HOME}/{each}" for each in root.entries(HOME))
    return (each for each in paths if not contains_any_path(each, retained))


def uninstall(
    root: RootDir,
    footprint: Footprint,
    kept_in: str,
    progress: Callable[[str], None],
    warn: Callable[[str], None],
    *,
    keep_tunnel: bool = False,
) -> None:
    """Stop the services and remove gitmesh's files. Raises OSError and `ContainerError`.

    If `kept_in` names a folder, the services continue as standalone units with their files there.
    `keep_tunnel` leaves WireGuard up until a reboot, for a caller that is connected through it.
    """
    live = has_systemd(root.path)
    if live:
        run("systemctl", "disable", "--now", TIMER)
    with (
        exclusive_lock(root.path / HOME, lambda _: progress("waiting for a running pull to finish"))
        if root.exists(HOME)
        else nullcontext()
    ):
        # This comes first, because the mailbox may depend on a service or the WireGuard interface.
        progress("sending the final report")
        if why := send_final_report(root, int(time.time())):
            warn(f"could not report that this node left, which is expected if it was revoked: {why}")
        remove_disposable_containers(root.path)
        _end_continuous_backups(root, warn)
        units = tuple(unit_files(root))
        started = sorted({unit_name_of_file(each) for each in units} - {""})
        # Restart only running units, so that manually stopped units stay stopped.
        running = [each for each in started if live and kept_in and _needs_restart(each)]
        if kept_in:
            _copy_service_files(root, kept_in)
        if live:
            progress("stopping the services")
            # Stop the pull too: one that awaits or has just released the lock would recreate its files.
            run(
                "systemctl",
                "stop",
                SERVICE,
                *started,
                BOOT_SERVICE,
                "gitmesh-image-*",
                "gitmesh-git-*",
                "gitmesh-transfer-*",
                "gitmesh-follow-up-*",
            )
            run("systemctl", "disable", SERVICE)  # removes the link for the pull at boot
            run(
                "systemd-cat",
                f"--identifier={LEAVE_JOURNAL_TAG}",
                "echo",
                "uninstalling gitmesh from this machine",
            )
        if has_podman(root.path) and not kept_in:
            progress("removing containers, networks, volumes and images")
            _remove_podman_objects(footprint.meshes)
            remove_podman_secrets()
            remove_all_images(root)
        for path in units:
            _make_standalone(root, path, kept_in) if kept_in else root.remove(path)
        remove_drop_ins(root, () if kept_in else started)
        for path in filter(root.exists, map(init_job_rerun.restart_count_file, started)):
            root.remove(path)
        if not kept_in:
            release_forwarding(root)
            remove_guard(root)
        install_relay(root, ())
        if kept_in:
            wireguard.stop_managing(root)
        else:
            (wireguard.keep_until_reboot if keep_tunnel else wireguard.take_down)(root)
        _remove_gitmesh_files(root, footprint.retained)
    if live:
        systemctl("daemon-reload")
        run("systemctl", "reset-failed", *started, "gitmesh*")
    if running:
        progress("starting the services as standalone units")
        systemctl("start", *running, missing_is_fine=True)


def _end_continuous_backups(root: RootDir, warn: Callable[[str], None]) -> None:
    """Drop the replication slots while their servers still run, because nothing would advance them."""
    if not root.entries(LOG_TARGETS):
        return
    from gitmesh.host.backup.wal.server import release_all_slots  # lazy: it loads the database driver

    if has_systemd(root.path):
        run("systemctl", "stop", f"{LOG_UNIT_PREFIX}*.timer", f"{LOG_UNIT_PREFIX}*.service", *BACKUP_UNITS)
    for each in release_all_slots(root):
        warn(each)


def _needs_restart(unit: str) -> bool:
    """Return whether `unit` is an active container or timer. Those start jobs, networks and volumes."""
    own = unit.endswith(".timer") or re.fullmatch(r"[^.]+\.[^.]+\.[^.]+\.service", unit)
    return bool(own) and run("systemctl", "is-active", unit).stdout.strip() in ("active", "activating")


def _remove_podman_objects(meshes: tuple[str, ...]) -> None:
    """Delete all containers, networks and volumes of the given meshes."""
    for mesh in meshes:
        for kind, more in (("container", ("--all",)), ("network", ()), ("volume", ())):
            names = run(
                "podman", kind, "ls", *more, "--quiet", f"--filter=label=gitmesh.mesh={mesh}"
            ).stdout.split()
            if names:
                run("podman", kind, "rm", *(["--force"] if kind == "container" else []), *names)


def _copy_service_files(root: RootDir, kept_in: str) -> None:
    root.make_directory(kept_in, 0o700)
    for path in (*_SERVICE_FILES, SECRETS):
        _copy_tree_with_owners(root, path, f"{kept_in}/{path.rpartition('/')[2]}")
    script = f"{kept_in}/{job_results.SCRIPT.rpartition('/')[2]}"
    root.write(script, _relocate_paths(job_results.TEXT, kept_in).encode())


def _copy_tree_with_owners(root: RootDir, source: str, target: str) -> None:
    found = root.stat(source)
    if found is None:
        return
    like = (stat.S_IMODE(found.st_mode), (found.st_uid, found.st_gid))
    if stat.S_ISDIR(found.st_mode):
        root.make_directory(target, *like)
        for each in root.entries(source):
            _copy_tree_with_owners(root, f"{source}/{each}", f"{target}/{each}")
    else:
        root.write(target, root.read(source), *like)


def _relocate_paths(text: str, kept_in: str) -> str:
    return text.replace(f"/{SECRETS}/", f"/{kept_in}/secrets/").replace(f"/{HOME}/", f"/{kept_in}/")


def _make_standalone(root: RootDir, path: str, kept_in: str) -> None:
    """Rewrite a unit so that it neither depends on gitmesh nor looks managed by it.

    The controller's job runs gitmesh itself and is removed instead.
    """
    found, text = root.stat(path), root.read(path).decode()
    head, _, body = text.partition("\n")
    if found is not None and " gitmesh-controller@" not in head:
        body = re.sub(
            rf"^(Documentation=.*|(Wants|After)={re.escape(BOOT_SERVICE)})\n", "", body, flags=re.MULTILINE
        )
        body = body.replace(f"Description={UNIT_DESCRIPTION_PREFIX}", "Description=")
        body = body.replace("gitmesh.mesh=", "gitmesh.left=")
        own = path.replace(UNITS, ETC_UNITS)
        # Keep an administrator's mask or replacement unit.
        if own == path or not root.exists(own):
            root.write(
                own,
                (LEFT_UNIT_HEADER + _relocate_paths(body, kept_in)).encode(),
                stat.S_IMODE(found.st_mode),
            )
        if own == path:
            return
    root.remove(path)


def _remove_gitmesh_files(root: RootDir, retained: Mapping[str, str]) -> None:
    """Remove gitmesh's units, state and configuration, with the enrolment files last."""
    with suppress(DamagedStateError):
        if (metrics := metrics_file(root.path, read_settings(root.path))) is not None:
            metrics.unlink(missing_ok=True)
    if root.exists(BACKUP_CACHE) and has_systemd(root.path):
        run("systemctl", "stop", *BACKUP_UNITS)
    if (root.path / SECRETS).is_mount():
        run("umount", "--lazy", root.shown(SECRETS))
    paths = (
        *(f"{ETC_UNITS}/{each}" for each in _OWN_UNITS),
        PAGE,
        EXEMPTION,
        _RUN,
        BACKUP_CACHE,
        *_removable_state(root, retained),
    )
    for path in (*paths, *(f"{ETC}/{each}" for each in _NODE_FILES)):
        found = root.stat(path)
        if found is not None:
            (root.remove_tree if stat.S_ISDIR(found.st_mode) else root.remove)(path)
    for folder in (HOME, ETC):
        root.remove_directory(folder)
