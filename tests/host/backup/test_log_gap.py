"""A lost slot is reported even if a new base follows at once."""

import time
from types import SimpleNamespace

import pytest

from gitmesh.core.model.backup import DAY
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.wal import SLOT
from gitmesh.host.backup.wal.state import load_progress
from gitmesh.host.pull.backups.log_status import gap_conditions
from tests.host.backup.logged_server import logged  # noqa: F401 - a fixture

pytestmark = [pytest.mark.integration, pytest.mark.real]


def test_lost_slot_is_a_failure_after_the_new_base(logged):  # noqa: F811 - a fixture
    def reasons(later=0):
        job = SimpleNamespace(server="postgres@sparta", progress=load_progress(logged.root, logged.target))
        return [each.reason for each in gap_conditions(job, int(time.time()) + later)]

    logged.take_base()
    assert reasons() == []
    logged.sql(f"SELECT pg_drop_replication_slot('{SLOT}')")
    logged.tick()
    logged.take_base()
    assert (reasons(), reasons(DAY)) == ([Reason.BACKUP_GAP], [])
