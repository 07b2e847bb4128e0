"""Enable backups: commit the settings and the credential, then wait for the first restore points."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path

from msgspec import Struct

from gitmesh.app.backup.probe import NO_CREDENTIAL
from gitmesh.app.backup.storage import AskSecret, check_sftp_path, find_host_key, read_credential
from gitmesh.app.backup.storage_check import check_storage
from gitmesh.app.edits.save_edits import edit_errors, exposed_input_warnings, stop_if_dry_run
from gitmesh.app.errors import CommandError, DeclinedError, RefusedError
from gitmesh.app.keys.hand import hand_secret
from gitmesh.app.log import warn
from gitmesh.app.publish.base import prepare_clone
from gitmesh.app.publish.publisher import MeshChange, publish
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting.await_deployment import await_deployment, describe_wait
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.git_advice import switch_to_main_command
from gitmesh.app.workspace.local_git import has_uncommitted
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.verdict import Outcome
from gitmesh.core.model.backup import CREDENTIAL, BackupSettings
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.schedule import TIME_LIST_HINT, misread_time_list
from gitmesh.host.backup.restic import storage_host
from gitmesh.repo.yaml.edit import drop, put_in_block
from gitmesh.text.safe import safe

DEFAULT_WINDOW = "7d"
_NEW_CREDENTIAL_SECONDS = 180
"""How long a failure from before this command may persist: the vault and the node must both pull."""


class EnableRequest(Struct, frozen=True, kw_only=True):
    """The storage `url`, the file with its credential, and other `settings` of the `backup` section."""

    folder: Path
    url: str
    key_file: Path | None
    settings: Mapping[str, Json]
    confirm: Callable[[str], bool] | None = None
    """Asks a yes/no question, if there is a terminal."""


def commit_settings(request: EnableRequest, ask: AskSecret | None) -> list[str]:
    """Commit changed settings and push them, or open a pull request. Return the remaining commands."""
    clone = OperatorClone(request.folder)
    base = prepare_clone(clone, pull_request=True)
    if has_uncommitted(request.folder, "mesh.yaml"):
        raise CommandError("mesh.yaml has uncommitted changes\ncommit or discard them first")
    checkout = open_mesh(request.folder, base.commit)
    title = "Change the backup settings" if checkout.mesh.backup else "Enable backups"
    if (proposal := publish(base, MeshChange(title, _changed_files(checkout, request, ask)))) is None:
        return []
    warn(proposal.describe())
    return [f"{switch_to_main_command(request.folder)}  # once the pull request is merged"]


def _changed_files(
    checkout: Checkout, request: EnableRequest, ask: AskSecret | None
) -> dict[str, bytes | None]:
    require_upgraded(checkout)
    mesh, url = checkout.mesh, request.url
    is_new = mesh.backup is None or mesh.backup.url != url
    for node in mesh.nodes.values():
        if storage_host(url) in (
            node.address,
            node.public,
            f"{node.name}.{mesh.name}.internal",
            "localhost",
            "127.0.0.1",
        ):
            raise RefusedError(
                f"the storage would be lost with the node {node.name}\nuse storage outside the mesh"
            )
    settings = {"url": url, **request.settings}
    if is_new:
        check_sftp_path(url)
    if mesh.backup and storage_host(mesh.backup.url) != storage_host(url):
        settings = {"s3-region": "", "s3-lookup": "", **settings}
    if (
        settings.get("append-only")
        and "continuous" not in settings
        and mesh.backup
        and mesh.backup.continuous
    ):
        warn("warning: this turns off continuous backups, whose log append-only storage could never remove")
        settings["continuous"] = ""
    if misreading := misread_time_list(settings.get("schedule", "")):
        warn(f"warning: {misreading}; {TIME_LIST_HINT}")
    if "host-key" not in settings and (is_new or not (mesh.backup and mesh.backup.host_key)):
        settings["host-key"] = find_host_key(url)
    blob = checkout.files["mesh.yaml"]
    with edit_errors("mesh.yaml"):
        for key, value in settings.items():
            blob = put_in_block(blob, "backup", key, value, None) if value else drop(blob, ["backup", key])
    changes: dict[str, bytes | None] = {"mesh.yaml": blob}
    credential = cache(lambda: read_credential(url, request.key_file, ask))
    has_new_credential = is_new or request.key_file or CREDENTIAL not in mesh.handed
    if has_new_credential:
        changes |= hand_secret(checkout, CREDENTIAL, credential, new=True).changes
    else:
        warn("keeping the stored credential; to replace it, pass --storage-key FILE")
    for each in exposed_input_warnings(checkout, filter(None, [request.key_file])):
        warn(each)
    edited = checkout.with_files(changes)
    for refusal in edited.resolve()[1]:
        lines = [f"{refusal.subject}: {refusal.message}", *(each.text for each in refusal.answers[:1])]
        raise RefusedError(
            "\n".join([*lines, "nothing was written"]), next((each.command for each in refusal.answers), None)
        )
    before, after = mesh.backup, edited.mesh.backup
    assert after is not None
    # Only the first time, because a later run must not undo `--continuous off`.
    if before is None and "continuous" not in settings and not (after.continuous or after.append_only):
        changes["mesh.yaml"] = _with_default_window(edited)
    stop_if_dry_run(checkout, changes, ["the storage is untested, because the test writes to it"])
    is_tested = True
    if has_new_credential or before is None or _s3_options(before) != _s3_options(after):
        is_tested = check_storage(checkout, after, credential())
    elif before.host_key != after.host_key and url.startswith("sftp:"):
        is_tested = check_storage(checkout, after, NO_CREDENTIAL)
    if before and not is_tested and request.confirm and not request.confirm("Replace the current settings?"):
        raise DeclinedError("the mesh is unchanged")
    return {path: each for path, each in changes.items() if checkout.files.get(path) != each}


def _with_default_window(checkout: Checkout) -> bytes:
    """Return mesh.yaml with continuous backups, which also cover later servers, unless they are refused."""
    with edit_errors("mesh.yaml"):
        blob = put_in_block(checkout.files["mesh.yaml"], "backup", "continuous", DEFAULT_WINDOW, None)
    for refusal in checkout.with_files({"mesh.yaml": blob}).resolve()[1]:
        warn(safe(f"note: continuous backups stay off: {refusal.message}"))
        return checkout.files["mesh.yaml"]
    return blob


def _s3_options(settings: BackupSettings) -> tuple[str, str]:
    return settings.s3_region, settings.s3_lookup


def await_first_points(folder: Path, minutes: int, progress: Callable[[str], None]) -> MeshStatus | None:
    """Wait for every first restore point and base. Return None if the deployment needs an approval first."""
    status = collect_status(folder)
    expected = Expectation(
        first_backups=True,
        names=[each.node for each in status.nodes if each.approved],
        concerning=(),
        known_failures={each for node in status.nodes for each in node.conditions},
        fixed_by=status.now + _NEW_CREDENTIAL_SECONDS,
    )
    verdict = await_deployment(open_mesh(folder), expected, minutes, progress, Polling(needs_reports=True))
    if verdict.outcome is Outcome.AWAITS_APPROVAL:
        return None
    if verdict.is_done:
        return verdict.status
    if failures := verdict.gaps_of(GapKind.BACKUP_FAILED):
        raise CommandError(
            f"{failures[0].subject} {failures[0].detail}\nbackups stay enabled, and the node retries\n"
            "to change the URL or the credential:",
            "gitmesh backup enable URL --storage-key FILE",
        )
    after = f" after {minutes} min" if verdict.outcome is Outcome.TIMED_OUT else ""
    message = f"the first backups are incomplete{after}; backups stay enabled"
    raise CommandError(f"{message}\n\n{describe_wait(verdict, folder)}", "gitmesh status")
