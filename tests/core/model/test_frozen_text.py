"""Text that releases 0.1.0 and 0.2.0 wrote or parse. Never update these literals to match the source."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from gitmesh.assess.reported_facts import with_facts
from gitmesh.core.data.command_guard import GUARDED, guarded_by
from gitmesh.core.model import frozen_text as text
from gitmesh.core.model.condition import Condition, ConditionFacts, Reason, pull_failure
from gitmesh.trust.documents import ApplyFailure
from gitmesh.trust.errors import VerificationError, VerificationReason


def facts_of(
    message: str, reason: Reason = Reason.PROVIDER_REFUSED, subject: str = "gitea@athens"
) -> ConditionFacts:
    return with_facts(Condition(subject, reason, message)).facts


DATA_LOST = (
    "restore it by gitmesh restore gitea@athens.database DUMP, "
    "or let it begin anew: gitmesh assign gitea athens --fresh database"
)
RELEASED: dict[str, Callable[[str], bool]] = {
    "makes and seals no secrets: the mailbox has a newer backup than this store, which is not saved over it: "
    "gitmesh vault recover --key RECOVERY.age": text.needs_vault_recovery,
    "has trouble with vault: it did not run: root: expired (expired)": lambda each: (
        facts_of(each).is_vault_error
    ),
    "; what `gitmesh reveal postgres@sparta.admin` shows has to be its password": lambda each: (
        facts_of(each).is_admin_rejected
    ),
    DATA_LOST: lambda each: facts_of(each).is_data_lost,
    "app of app@athens.database was purged and is there again, with its data": text.is_unrecorded_resource,
    "app may sign in there, and no assignment has it: "
    "remove it if nobody needs it or its data": text.is_unrecorded_resource,
    "Error: /srv/a: empty since 2026-01-01 00:00 UTC, and `data` of app is expected: "
    "mount or restore it; what else helps is said by: gitmesh pull": text.is_guard_refusal,
    "Error: /srv/a: being restored: "
    "it starts once nothing was written there for 30 seconds": text.is_guard_refusal,
    "Error: /srv/a: its restore seems to have broken off: run it again;": text.is_guard_refusal,
}


@pytest.mark.parametrize("message", RELEASED)
def test_released_message_matches_only_its_own_parser(message: str) -> None:
    assert {parse for parse in RELEASED.values() if parse(message)} == {RELEASED[message]}


def test_commands_are_found_in_released_messages() -> None:
    restore = "gitmesh restore gitea@athens.database DUMP"
    assert facts_of(DATA_LOST).restore_command == restore
    assert not facts_of(DATA_LOST, subject="wiki@athens").restore_command
    assert text.has_command_for_node(DATA_LOST, "athens")
    assert not text.has_command_for_node(DATA_LOST, "sparta")


def test_conditions_and_failures_round_trip() -> None:
    unreachable, detail = "can't reach db@sparta: no answer at 10.7.0.12:5432", "no answer at 10.7.0.12:5432"
    assert text.format_unreachable("db@sparta", detail) == unreachable
    assert facts_of(unreachable, Reason.PORT_UNREACHABLE).detail == detail
    failure = "db@sparta has trouble with it: timeout"
    assert text.format_provider_failure("db@sparta", "has trouble with it: timeout") == failure
    assert ApplyFailure("app@athens.database", failure).provider == "db@sparta"
    assert pull_failure("athens", "vault", "x").message == "has trouble with vault: x"
    assert text.parse_pause("is paused until 2026-01-01 00:00 UTC") == "paused until 2026-01-01 00:00 UTC"


def test_verification_code_round_trips() -> None:
    stale = "root: expired (expired)"
    assert str(VerificationError(VerificationReason.EXPIRED, "expired", document="root")) == stale
    assert text.has_verification_code(stale, VerificationReason.EXPIRED)
    assert not text.has_verification_code(stale, VerificationReason.ROOT)


def test_released_remarks_are_parsed() -> None:
    assert text.parse_purged("o12 is purged: take it out of purges.yaml") == "o12"
    assert text.parse_purged("o12 is not purged") is None
    assert text.split_remark("app@athens: owner not set: /srv") == ("app@athens", "owner not set: /srv")


def test_guarded_command_keeps_its_signed_bytes() -> None:
    signed = (
        'if ssh root@athens "test -e /var/lib/gitmesh/awaited/b5bea41b"; then true; '
        "else echo 'not done: the node does not wait for this now' >&2; false; fi"
    )
    assert guarded_by("athens", "true") == signed
    assert GUARDED.findall(f"any words: {signed}; more words") == [("b5bea41b", "true")]


def test_stored_fingerprint_keys_are_parsed() -> None:
    parts = ("secret app@athens.key", "login app@athens.db", "content /etc/app.ini")
    assert list(map(text.parse_secret_part, parts)) == ["app@athens.key", "app@athens.db", None]
    assert list(map(text.file_part_for, parts)) == [None, None, "file /etc/app.ini"]


def test_first_deployed_marker_survives_a_squash() -> None:
    assert text.find_first_deployed("Merge\n\n* First deployed: 0123456789ab\n") == ["0123456789ab"]
    assert text.find_first_deployed('Revert "First deployed: 0123456789ab"') == []


def test_stored_marks_keep_their_released_values() -> None:
    released = {
        "VALUE_HELD": "it keeps the value that it has",
        "RSYNC": "rsync -aHAX --numeric-ids",
        "ANSWER_PART": "answer ",
        "EXPECT_AWAITED": "awaited ",
        "EXPECT_MOUNTED": "mounted at ",
        "UNIT_NOTICE": "gitmesh writes and repairs this; see `man gitmesh`",
        "UNIT_NOTICE_0_1": "gitmesh writes this file, and repairs it where it was edited",
        "UNIT_DESCRIPTION_PREFIX": "gitmesh: ",
        "LEFT_UNIT_HEADER": "# Left by gitmesh, and yours now.\n",
        "WIREGUARD_HEADER": "# Written by gitmesh: each pull puts it back.\n",
        "ACCOUNTS_BEGIN": "# gitmesh: accounts of nodes, written by `gitmesh pull`; "
        "what stands between is not kept",
        "ACCOUNTS_END": "# gitmesh: end of the accounts of nodes",
        "ROLE_COMMENT_PREFIX": "gitmesh: ",
        "VHOST_DESCRIPTION": "made by gitmesh",
    }
    assert {name: getattr(text, name) for name in released} == released
