"""Check the new machine, clone the mesh from its backup, and plan the recovery."""

from __future__ import annotations

import getpass
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.checks.stages import describe_refusal
from gitmesh.app.edits.data_outcomes import DatabaseChoice
from gitmesh.app.edits.lost_data import LostService, plan_lost_services
from gitmesh.app.edits.lost_logs import LostLogs
from gitmesh.app.edits.lost_moves import moves_to_call_off, unarrived_data, without_moves
from gitmesh.app.edits.point_choice import FallbackConsent, choose_point
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.next_root import load_signer
from gitmesh.app.log import warn
from gitmesh.app.nodes.argument_formats import check_formats
from gitmesh.app.nodes.install import (
    Obstacle,
    Survey,
    installation_steps,
    machine_obstacles,
    refuse_obstacles,
)
from gitmesh.app.nodes.preflight import (
    machine_conflicts,
    port_conflicts,
    ssh_address,
    survey_first_node,
)
from gitmesh.app.publish.base import update_main
from gitmesh.app.recover.backups import BackupReader
from gitmesh.app.recover.journal import JOURNAL, SAVED_BUNDLE, RecoveryPlan
from gitmesh.app.recover.validation import (
    feasible_services,
    old_copy_notes,
    skip_foreign_files,
    with_architecture,
)
from gitmesh.app.remote.access import HERE
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_steps
from gitmesh.app.roles.old_nodes import is_gone
from gitmesh.app.roles.seats import CONTROLLER, GIT
from gitmesh.app.status.published import fetch_with_reports, reported_outcomes, reported_transfers
from gitmesh.app.workspace.arguments import check_node_exists
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.backup import Point
from gitmesh.core.model.behind_proxy import proxy_port
from gitmesh.core.model.ids import node_of
from gitmesh.deploy.remote_state import newest_root
from gitmesh.host.backup.mesh_repository import OUTAGES
from gitmesh.host.backup.restic import BackupError, BackupStorage
from gitmesh.repo.conversions.releases import names_old_release
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, read_key
from gitmesh.trust.sshsig import raw_key
from gitmesh.vault.mailbox import BACKUP
from gitmesh.vault.mesh_archive import BUNDLE
from gitmesh.vault.sops import SopsReadError

_RESTIC_GUIDE = "`gitmesh help disaster-recovery recover-with-plain-restic`"


class RecoverOptions(Struct, frozen=True, kw_only=True):
    """The options of `gitmesh recover`."""

    url: str
    host: str
    keys: Sequence[Path]
    recovery_key: Path
    lost: Sequence[str] = ()
    public: str | None = None
    address: str | None = None
    folder: Path | None = None
    root_sha256: str = ""
    consent: FallbackConsent = lambda *_: False
    choice: DatabaseChoice = DatabaseChoice()
    allows_fallback: bool = False
    """Whether restore points may stand in for a log that cannot be read."""

    def __post_init__(self) -> None:
        if self.host == HERE:
            raise UsageError(
                "HOST must be USER@ADDRESS\nrun this on your own computer, which has the root key"
            )
        check_formats({"HOST": self.host, "--public": self.public, "--address": self.address})


def find_unfinished(options: RecoverOptions) -> tuple[Path, RecoveryPlan] | None:
    """Return the clone and plan of an interrupted recovery onto the same machine, if there is one."""
    for folder in [options.folder] if options.folder else [Path(), *sorted(Path().iterdir())]:
        with suppress(OSError):
            plan = msgspec.json.decode((folder / JOURNAL).read_bytes(), type=RecoveryPlan)
            if (plan.url, plan.host) != (options.url, options.host):
                continue
            if set(options.lost) - {plan.node, plan.origin_name} != set(plan.lost):
                raise UsageError(
                    f"the recovery in {folder} was started with other --lost nodes\n"
                    "finish it with the original options, then use `gitmesh node replace` for further nodes"
                )
            if any(each.has_later_database and options.choice.is_named(each.id) for each in plan.services):
                raise UsageError(
                    f"the recovery in {folder} was confirmed without this --latest-database\n"
                    "finish it with the original options; a database that it replaces is kept as an orphan"
                )
            return folder.resolve(), plan
    return None


def prepare_recovery(
    options: RecoverOptions,
    storage: BackupStorage,
    on_step: StepCallback,
    confirm: Callable[[Path, RecoveryPlan], None],
) -> tuple[Path, RecoveryPlan]:
    """Install gitmesh on the machine, and return a new clone and its plan unless `confirm` raises."""
    read_key(options.recovery_key, AgeKey)
    root_keys = [load_signer(each).public_text for each in options.keys]
    if options.folder and options.folder.exists():
        raise UsageError(f"{options.folder} already exists\npass a new --folder")
    survey = survey_first_node(options.host, "")
    obstacles = [*machine_obstacles(survey), *machine_conflicts(survey)]
    is_intact = survey.is_node() and bool(options.lost)
    if is_intact:
        obstacles += _release_obstacles(survey)
    if not is_intact and any(map(survey.one, ("root", "keys", "data", "undone"))):
        fix = (
            "use a fresh machine, or the vault's node with --lost; to continue a recovery, pass its --folder"
        )
        obstacles.append(Obstacle("the machine already has the keys or data of a mesh", fix))
    refuse_obstacles(obstacles)
    if not is_intact:
        run_steps(installation_steps(survey), on_step)
    reader = BackupReader(storage, options.recovery_key, options.host)
    parent = options.folder.parent if options.folder else Path()
    with tempfile.TemporaryDirectory(prefix=".gitmesh-", dir=parent) as scratch:
        clone = Path(scratch, "clone").resolve()
        try:
            taken = reader.fetch_mesh(clone.with_name(BUNDLE), options.root_sha256, root_keys).issued
            checkout = _clone_backup(clone, options.lost, is_intact=is_intact)
            _check_root_keys(root_keys, checkout)
            if is_intact:
                _check_runs_vault(survey, checkout)
            else:
                _check_ports(survey, checkout)
            ssh, machine = ssh_address(survey), survey.one("arch")
            plan = _plan(options, checkout, reader, taken, ssh, is_intact=is_intact, machine=machine)
        except (BackupError, SopsReadError) as error:
            raise CommandError(f"cannot read the backups from {options.host}: {error}") from None
        folder = options.folder or next(
            each for each in _folder_names(checkout.mesh.name) if not each.exists()
        )
        confirm(folder, plan)
        plan.save(clone)
        return clone.rename(folder).resolve(), plan


def prepare_takeover(
    options: RecoverOptions, confirm: Callable[[Path, RecoveryPlan], None]
) -> tuple[Path, RecoveryPlan]:
    """Plan in an existing clone how the vault's node replaces a lost controller. This reads no backup."""
    clone = OperatorClone(Path(options.url))
    if clone.branch() != "main" or clone.git("status", "--porcelain"):
        raise CommandError("the clone must be on main, without changes or untracked files", "git status")
    update_main(clone)
    checkout = open_mesh(clone.folder)
    if checkout.mesh.backup:
        raise UsageError(f"this mesh has backups\npass their URL instead: {checkout.mesh.backup.url}")
    if {_origin_name(checkout), _git_node(checkout)} & {*options.lost}:
        raise RefusedError("without backups, restore git first\nsee `gitmesh help restore-git-host`")
    _check_root_keys([load_signer(each).public_text for each in options.keys], checkout)
    survey = survey_first_node(options.host, "")
    if not (survey.is_node() and options.lost):
        raise UsageError(
            "without backups, pass the vault's running node as HOST and the controller's node with --lost\n"
            "if the vault is lost too, see `gitmesh help disaster-recovery replace-the-genesis-node`"
        )
    refuse_obstacles(list(_release_obstacles(survey)))
    _check_runs_vault(survey, checkout)
    plan = _plan(options, checkout, None, 0, ssh_address(survey), is_intact=True)
    confirm(clone.folder, plan)
    plan.save(clone.folder)
    return clone.folder, plan


def _release_obstacles(survey: Survey) -> Iterator[Obstacle]:
    if survey.release() != __version__:
        fix = f"in an old clone: gitmesh node add {survey.one('node')} --on {survey.host}"
        yield Obstacle(f"the node does not run gitmesh {__version__}", fix)


def _check_root_keys(keys: Sequence[str], checkout: Checkout) -> None:
    if not set(map(raw_key, keys)) <= set(map(raw_key, newest_root(checkout.files).root.roles.root.keys)):
        raise UsageError("--key is not a current root key of the mesh")


def _check_runs_vault(survey: Survey, checkout: Checkout) -> None:
    """Raise `RefusedError` unless the machine has the vault's keys. A replaced machine has only its name."""
    vault = newest_root(checkout.files).root.roles.vault
    print_keys = ShellStep(survey.host, "gitmesh vault keys --format json")
    if survey.one("node") != vault.node or vault.sign not in print_keys.run():
        raise RefusedError(
            f"{survey.host} is a node, but does not have this mesh's vault\n"
            f"pass the machine of {vault.node}, or a fresh machine if {vault.node} is lost"
        )


def _check_takeover(plan: RecoveryPlan, checkout: Checkout) -> None:
    """Raise `RefusedError` if the vault's surviving node has no role to take over, or cannot host git."""
    if not plan.is_controller:
        raise RefusedError(
            "git, the controller and the vault have all survived", "gitmesh node replace --help"
        )
    keys = checkout.mesh.nodes[plan.node].keys
    if plan.hosts_git and not (keys and keys.git):
        raise RefusedError(
            f"{plan.node} has no SSH key for git, so it cannot use the built-in git host\n"
            f"restore the repository elsewhere; see {_RESTIC_GUIDE}"
        )


def _check_ports(survey: Survey, checkout: Checkout) -> None:
    """Raise `CommandError` if Caddy's ports are taken. Only the mesh in the backup tells which they are."""
    alternative = "to keep a reverse proxy, stop it during the recovery and set `behind-proxy` afterwards"
    for each in port_conflicts(survey, proxy_port(checkout.mesh), alternative):
        raise CommandError(f"{each.problem}; gitmesh is installed, but nothing was restored", each.fix)


def _folder_names(mesh: str) -> Iterator[Path]:
    yield Path(mesh)
    yield from (Path(f"{mesh}-{number}") for number in range(2, 1000))


def _clone_backup(folder: Path, lost: Sequence[str], *, is_intact: bool = False) -> Checkout:
    """Clone the bundle beside `folder`. If the git host survived, also fetch its newer commits."""
    OperatorClone(folder.parent).git(
        "clone", "--quiet", "--origin=origin", "--branch=main", BUNDLE, folder.name
    )
    folder.with_name(BUNDLE).rename(folder / SAVED_BUNDLE)
    clone, checkout = OperatorClone(folder), open_mesh(folder)
    clone.git("fetch", "--quiet", SAVED_BUNDLE, f"{BACKUP}:{BACKUP}")
    for key, default in {"name": getpass.getuser(), "email": f"hostmaster@{checkout.mesh.domain}"}.items():
        if clone.run_git("config", f"user.{key}").returncode:  # as in the clone that `start` creates
            clone.git("config", f"user.{key}", default)
    clone.git("remote", "set-url", "origin", checkout.mesh.origin)
    host = _git_node(checkout) or _origin_name(checkout)
    if _origin_name(checkout) in lost:
        if not clone.run_git("ls-remote", "--exit-code", "origin", "refs/heads/main").returncode:
            raise RefusedError(f"origin still has the repository\nomit --lost {_origin_name(checkout)}")
    elif host not in lost and (is_intact or host != checkout.mesh.vault):
        name = _origin_name(checkout) if host == checkout.mesh.vault else host
        try:
            update_main(clone)
        except CommandError as error:  # its suggested command needs this clone, which is discarded
            raise CommandError(
                f"{error.message}\ncheck your access to the git host; if it is permanently lost, "
                f"pass --lost {name} to restore git from the backup"
            ) from None
    return open_mesh(folder)


def _plan(
    options: RecoverOptions,
    checkout: Checkout,
    reader: BackupReader | None,
    taken: int,
    ssh: tuple[str, str],
    *,
    is_intact: bool = False,
    machine: str = "",
) -> RecoveryPlan:
    mesh, node = checkout.mesh, newest_root(checkout.files).root.roles.vault.node
    origin, resolution = _origin_name(checkout), checkout.resolve()[0]
    lost = tuple(sorted(set(options.lost) - {node, origin}))
    if is_intact and node in options.lost:
        raise UsageError(f"{options.host} is {node}, so that node is not lost\nomit --lost {node}")
    gone = lost if is_intact else (*lost, node)
    hosts_git = origin in options.lost or _git_node(checkout) in gone
    if checkout.refused and not hosts_git:
        problem = describe_refusal(checkout.refused[0])
        raise RefusedError(f"main is invalid, so nothing was recovered\n{problem}\npush a fix from any clone")
    active = {name: each.keys for name, each in mesh.nodes.items() if each.keys and each.state != "revoked"}
    survivors = tuple(sorted(active.keys() - {node, *lost}))
    for seat in (GIT, CONTROLLER) if hosts_git else ():
        if (holder := node_of(resolution.record.holders.get(seat, ""))) in survivors:
            raise RefusedError(
                f"the new git host needs the seat `{seat}`, which cannot leave the active node {holder}\n"
                f"shut it down and pass --lost {holder}, or see {_RESTIC_GUIDE}"
            )
    if not (is_intact or mesh.nodes[node].wireguard or options.address):
        raise UsageError(
            "the mesh uses your own private network\npass the new machine's address with --address"
        )
    for name in (*lost, node):
        check_node_exists(mesh, name)
    unverified = tuple(name for name in gone if not is_gone(checkout, name, options.host))
    clone = OperatorClone(checkout.folder)
    store = read_files(clone.folder / ".git", clone.git("rev-parse", BACKUP)) if reader else {}

    reported = outcomes = None
    if not hosts_git:
        with suppress(CommandError, RepoError, VerificationError):
            published = fetch_with_reports(checkout.folder, None)
            outcomes = reported_outcomes(published)
            if checkout.record.transfers:  # the controller will apply the reported receipts
                reported, checkout = reported_transfers(published), checkout.fetched()
        if checkout.record.transfers and reported is None:
            warn(
                "warning: the nodes' reports cannot be read, so unfinished moves may lose more data than "
                "necessary; to try again, decline the plan and repeat the command"
            )
    logs = LostLogs(
        gone=gone,
        read=partial(reader.last_log, store, checkout.record) if reader else lambda _: None,
        allows_fallback=options.allows_fallback,
        reported=reported,
        outcomes=outcomes,
    )
    returned = moves_to_call_off(checkout, gone, partial(logs.of_service, checkout), reported)
    reverted = without_moves(checkout, gone, returned)
    unarrived, unreadable = unarrived_data(reverted, gone), dict[str, str]()

    @cache
    def newest_point(id_: str) -> Point | None:
        if reader is None:
            return None
        try:
            return choose_point(reverted, id_, reader.points(store, reverted.record, id_), options.consent)
        except BackupError as error:
            if error.cause in OUTAGES:
                raise
            unreadable[id_] = f"its backups cannot be read: {error}"
            return None

    plan_services = partial(
        plan_lost_services,
        reverted,
        node,
        lost,
        newest_point,
        is_intact=is_intact,
        find_logs=partial(logs.of_service, reverted),
    )
    services = [
        replace(each, refused=unreadable[each.id], missing=())
        if each.missing and each.id in unreadable
        else each
        for each in plan_services(left_behind=unarrived)
    ]
    if_arrived = {each.id: each for each in plan_services()} if unarrived else {}
    added = []
    if hosts_git and CONTROLLER not in resolution.holders:  # a replaced node treats even new data as lost
        controller = f"gitmesh-controller@{node}"
        added.append(LostService(id=controller, target=controller, fresh=("home",)))
    keys = mesh.nodes[node].keys
    plan = RecoveryPlan(
        url=options.url,
        host=options.host,
        public=options.public or ssh[0],
        port=ssh[1],
        address=options.address,
        node=node,
        epoch=keys.epoch if keys else 0,
        taken=taken,
        hosts_git=hosts_git,
        is_controller=hosts_git or node_of(resolution.holders.get(CONTROLLER, "")) in gone,
        lost=lost,
        survivors=survivors,
        services=(*services, *added),
        returned=returned,
        if_arrived={id_: if_arrived.get(id_) for id_, _ in sorted(unarrived)},
        origin_name=origin,
        proxy_port=proxy_port(mesh),
        unverified=unverified,
        is_intact=is_intact,
        old_controller_keys=tuple(newest_root(checkout.files).root.roles.deployer.keys),
        lost_orphans_below=checkout.record.next_orphan,
        upgrades=names_old_release(mesh),
    )
    if is_intact:
        _check_takeover(plan, checkout)
    plan = skip_foreign_files(checkout, _with_chosen_databases(plan, options.choice), machine)
    checkout = with_architecture(checkout, plan.node, machine)
    plan = replace(plan, services=feasible_services(checkout, plan))
    return replace(plan, old_copies=old_copy_notes(checkout, plan))


def _with_chosen_databases(plan: RecoveryPlan, choice: DatabaseChoice) -> RecoveryPlan:
    choice.check_names(plan.services)
    # A database that was moving may turn out to have arrived on a surviving node.
    arrived = {id_: each for id_, each in plan.if_arrived.items() if each and each.rewinds_surviving_database}
    accepted = choice.accepted_offers([arrived.get(each.id, each) for each in plan.services])

    def as_chosen(service: LostService) -> LostService:
        is_chosen = service.id in accepted or choice.is_named(service.id)
        return service.with_latest_database() if is_chosen else service

    if_arrived = {id_: each and as_chosen(each) for id_, each in plan.if_arrived.items()}
    return replace(plan, services=tuple(map(as_chosen, plan.services)), if_arrived=if_arrived)


def _origin_name(checkout: Checkout) -> str:
    """Return the `--lost` value for a git host outside the mesh. It is never the name of a node."""
    return checkout.mesh.origin if "origin" in checkout.mesh.nodes else "origin"


def _git_node(checkout: Checkout) -> str:
    """Return the node that hosts origin, or "". The seat may still be held after a migration to a forge."""
    return "" if checkout.mesh.forge else node_of(checkout.resolve()[0].holders.get(GIT, ""))
