"""Restarts and their causes in the journal. `booted/test_health_rollback.py` reads a real one."""

from gitmesh.core.model.frozen_text import EXIT_PREFIX
from gitmesh.core.model.restarts import Ending
from gitmesh.host.runtimes import last_run
from gitmesh.host.runtimes.podman import restart_log
from gitmesh.host.runtimes.podman.restart_log import restarts_from_journal


def systemd(message_id, at=0, **fields):
    times = dict.fromkeys(("__REALTIME_TIMESTAMP", "__MONOTONIC_TIMESTAMP"), str(at * 1_000_000))
    return {"_PID": "1", "MESSAGE_ID": message_id, **times, **fields}


def exits(status, at=0):
    return systemd(last_run._EXITED, at, COMMAND="ExecStart", EXIT_CODE="exited", EXIT_STATUS=str(status))


def restarted(number):
    return [systemd(last_run.RESTARTED, N_RESTARTS=str(number)), START]


START = systemd(last_run.STARTING)
KILLED = [{"_TRANSPORT": "stdout", "MESSAGE": f"{EXIT_PREFIX}137 (SIGKILL)"}, systemd(last_run.SUCCEEDED)]
NO_MEMORY = systemd(last_run._NO_MEMORY)


def found(*entries):
    return [(each.number, each.ending) for each in restarts_from_journal(entries)]


def test_only_a_recent_memory_kill_explains_an_exit():
    entries = [START, NO_MEMORY, *KILLED, *restarted(1), NO_MEMORY, exits(1, at=900), *restarted(2)]
    assert found(*entries) == [(1, Ending(137, out_of_memory=True)), (2, Ending(1))]


def test_a_requested_start_resets_the_count_although_systemd_continues():
    entries = [START, exits(1), *restarted(1), exits(1), START]
    assert found(*entries) == []
    assert found(*entries, exits(2), *restarted(2)) == [(1, Ending(2))]


def test_a_start_that_podman_refused_is_no_restart():
    refused = {"_TRANSPORT": "stdout", "MESSAGE": "Error: address already in use"}
    assert found(START, refused, exits(126), *restarted(1), exits(3), *restarted(2)) == [(1, Ending(3))]


def test_the_count_continues_beyond_the_entries_that_are_read():
    entries = [entry for number in range(1, 501) for entry in (exits(1), *restarted(number))]
    for shift in range(3):
        window = entries[-restart_log._MAX_ENTRIES - shift : len(entries) - shift]
        assert found(*window)[-1] == (499 if shift == 2 else 500, Ending(1))


def test_a_crash_counts_although_the_start_has_left_the_journal():
    assert found(exits(2), *restarted(1)) == [(1, Ending(2))]
