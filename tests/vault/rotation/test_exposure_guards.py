"""A revocation misses no secret, and nothing that was merged before it reaches the revoked party."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.keys import forced_rotations
from gitmesh.app.keys.forced_rotations import Exposure, classify_exposure, manual_steps
from gitmesh.app.secrets import rotate
from gitmesh.deploy import revocations
from tests.stubs import stub

LOGIN, TOKEN = "shop@athens.sql", "shop@athens.token"


def secret(id_, **fields):
    defaults = {"of": None, "handed": None, "applier": None, "rotation": "slots", "kind": "made", "takes": ""}
    return SimpleNamespace(id=id_, contract="secret", **defaults | fields)


def resolution(*secrets, **requests):
    mesh = Mock(**{"rotations": {}, "abandon": (), "registries": {}, "handed": ["unread"]} | requests)
    record = Mock(known_as=str, orphans={})
    return Mock(mesh=mesh, record=record, secrets={each.id: each for each in secrets})


def history(whole_store=False, **generations):
    received = {id_: Mock(generation=each, handed=None) for id_, each in generations.items()}
    return Mock(received=received, whole_store=whole_store, gap="")


@pytest.mark.parametrize(
    ("received", "requested", "is_abandoned", "is_current", "next_generation"),
    [
        (2, 2, False, False, 3),
        (2, 0, False, False, 3),  # the request was reverted
        (2, 3, False, False, None),
        (2, 3, True, False, 4),
        (2, 3, False, True, 4),  # the node may receive that one before its revocation is deployed
    ],
)
def test_the_next_generation_is_one_that_the_node_cannot_know(
    received, requested, is_abandoned, is_current, next_generation
):
    mesh = resolution(
        secret("sql", applier="postgres"), rotations={"sql": requested}, abandon=["sql"] * is_abandoned
    )
    exposure = classify_exposure(mesh, history(sql=received), ["sql"] * is_current)
    assert (exposure.rotatable.get("sql"), exposure.cut_off) == (next_generation, {"sql"})


def test_a_hash_exposes_its_source():
    mesh = resolution(secret("password"), secret("hash", of="password"), secret("other"))
    assert classify_exposure(mesh, history(), ["hash"]).rotatable == {"password": 1}


def test_each_secret_that_cannot_be_rotated_gets_a_manual_step():
    secrets = (
        secret("api", rotation="never", kind="issued"),
        secret("key", rotation="never"),
        secret("smtp", handed="mail"),
    )
    exposure = classify_exposure(resolution(*secrets), history(whole_store=True, api=0, key=0, smtp=0))
    assert exposure == Exposure(issued=["api"], read_once=["key"], handed=["mail"], unused=["unread"])
    exposure.orphaned, exposure.history_gap = ["orphan"], "shallow"
    assert {each.split()[-1] for each in manual_steps(exposure)} == {
        "api",
        "key",
        "mail",
        "unread",
        "orphan",
        "shallow",
    }


def test_an_unreadable_history_is_reported_and_an_invalid_mesh_is_refused(monkeypatch):
    monkeypatch.setattr(forced_rotations, "open_origin", Mock(side_effect=CommandError("offline")))
    stub(monkeypatch, forced_rotations, verified_roots=[])
    mesh = resolution(
        secret(LOGIN), secret(TOKEN), reveals={LOGIN: "ssh-ed25519 ADA laptop", TOKEN: "ssh-ed25519 BOB"}
    )
    checkout = Mock(mesh=mesh.mesh, resolve=lambda: (mesh, []))
    exposure = forced_rotations.received_by_person(checkout, ["ssh-ed25519 ADA desktop"])
    assert (exposure.rotatable, exposure.history_gap) == ({LOGIN: 1}, "offline")

    checkout.resolve = lambda: (mesh, [Mock()])
    with pytest.raises(RefusedError):
        forced_rotations.received_by_node(checkout, "athens")
    assert forced_rotations.stolen_key_advice(checkout, ["ssh-ed25519 ADA"])


def test_what_a_revoked_vault_may_have_generated_is_rotated_again(monkeypatch):
    mesh = resolution(rotations={"earlier": 2, "later": 2, "first": 1, "abandoned": 2}, abandon=["abandoned"])
    stub(monkeypatch, forced_rotations, _read_secret_history=history(earlier=2, later=1))
    exposure = forced_rotations.received_by_old_vault(Mock(mesh=mesh.mesh, resolve=lambda: (mesh, [])))
    assert exposure.rotatable == {"later": 3, "first": 2}


@pytest.mark.parametrize(
    ("listed", "is_rewritten"), [([], True), (["sparta"], True), (["athens", "sparta"], False)]
)
def test_a_forced_rotation_awaits_no_copy_and_cannot_stay_abandoned(monkeypatch, listed, is_rewritten):
    calls = stub(monkeypatch, forced_rotations, assignment_nodes=("athens", "sparta"), request_changes={})
    checkout = Mock(mesh=Mock(cut_off={LOGIN: listed}))
    forced_rotations.request_rotations(checkout, Exposure({LOGIN: 2}, cut_off={LOGIN}))
    cut_off = {("cut-off", LOGIN): ["athens", "sparta"]} if is_rewritten else {}
    assert calls.request_changes.call_args.args[2] == {(LOGIN,): 2, ("abandon", LOGIN): None, **cut_off}


@pytest.mark.parametrize(
    "fields",
    [
        {"handed": "mail"},
        {"handed": "key", "takes": "never"},
        {"rotation": "never"},
        {"rotation": "never", "takes": "never"},
    ],
)
def test_one_secret_that_the_vault_cannot_replace_refuses_the_whole_rotation(fields):
    secrets = {TOKEN: secret(TOKEN), LOGIN: secret(LOGIN, **fields)}
    with pytest.raises(CommandError, match=LOGIN):
        rotate._check_rotatable(secrets, secrets)


@pytest.mark.parametrize(("on_main", "expected"), [(0, 6), (7, 8)])
def test_a_rotation_skips_every_generation_that_was_ever_deployed(monkeypatch, on_main, expected):
    stub(
        monkeypatch,
        rotate,
        versions=[f"{LOGIN}: 2", f"{LOGIN}: 5\n{TOKEN}: 9", f"{LOGIN}: soon", f"{LOGIN}: 1", ""],
    )
    monkeypatch.setattr(rotate, "read", lambda path, text, read=rotate.read: read(path, text.encode()))
    assert rotate._next_generations(Mock(mesh=Mock(rotations={LOGIN: on_main})), [LOGIN]) == {LOGIN: expected}


def state(status="active", key="old", approvers=("ssh ADA",), files=None):
    made = Mock(head=None, tree=Mock(files=files or {}))
    made.mesh.nodes = {"athens": Mock(state=status, keys=Mock(sign=key))}
    made.trusted.root.roles.approver.keys, made.trusted.root.recovery.age = approvers, ()
    made.trusted.root.roles.vault.node = "delphi"
    return made


@pytest.fixture
def slices(monkeypatch):
    """Lets a deployment be written as the secrets of each node."""
    monkeypatch.setattr(revocations, "_unverified_secrets", lambda files, node: files.get(node, {}))


@pytest.mark.usefixtures("slices")
@pytest.mark.parametrize(
    ("main", "is_revoked"), [(state(), False), (state("revoked"), True), (state(key="new"), True)]
)
@pytest.mark.parametrize(
    ("generations", "has_more"),
    [({LOGIN: 1}, False), ({}, False), ({LOGIN: 2}, True), ({LOGIN: 1, TOKEN: 1}, True)],
)
def test_an_earlier_commit_gives_nothing_new_to_a_node_that_main_revokes(
    main, is_revoked, generations, has_more
):
    before = {"athens": {LOGIN: Mock(generation=1)}}
    after = {"athens": {id_: Mock(generation=each) for id_, each in generations.items()}}
    assert bool(revocations.describe_revoked_recipient(main, state(), before, after)) == (
        is_revoked and has_more
    )


@pytest.mark.usefixtures("slices")
def test_an_earlier_commit_does_not_make_a_revoked_node_the_vault(monkeypatch):
    stub(monkeypatch, revocations, unpublished_vault=Mock(node="athens"))
    assert revocations.describe_revoked_recipient(state("revoked"), state(), {}, {})


@pytest.mark.usefixtures("slices")
@pytest.mark.parametrize(
    ("main", "is_withheld"),
    [
        (state(), False),
        (state(approvers=()), True),
        (state(files={revocations.PENDING_ROOT_PATH: b"new"}), True),
    ],
)
def test_an_earlier_commit_reveals_nothing_to_a_key_that_main_removes(monkeypatch, main, is_withheld):
    stub(monkeypatch, revocations, read_pending_root=state(approvers=()).trusted)
    files = {"delphi": {LOGIN: Mock(reveal="ssh ADA laptop")}}
    assert bool(revocations.describe_revoked_recipient(main, state(), {}, files)) == is_withheld
    assert not revocations.describe_revoked_recipient(main, state(), files, files)


REVOKED, REPLACED = {"state": "revoked"}, {"state": "revoked", "enrol": "token"}


@pytest.mark.parametrize(
    ("newest_first", "moves", "is_revoked"),
    [
        ([{}], True, False),
        ([{}, REVOKED, {}], False, True),
        ([REPLACED, {}], True, True),
        ([REPLACED, {}], False, False),
        ([{}, REPLACED], True, False),
    ],
)
def test_a_new_vault_is_refused_if_its_machine_was_revoked_after_the_root_named_it(
    monkeypatch, newest_first, moves, is_revoked
):
    main, vault = Mock(), Mock(node="athens")
    main.head.trusted.root.roles.vault.node = "delphi" if moves else "athens"
    chain = [Mock(root=Mock(version=2, roles=Mock(vault=vault)))]
    stub(
        monkeypatch, revocations, unpublished_vault=vault, root_chain=chain, _node_file_versions=newest_first
    )
    assert revocations.is_new_vault_revoked(main) == is_revoked
