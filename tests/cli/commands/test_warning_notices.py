"""A warning is one message and one resolution, with the alerts job and with the cron recipe."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.assess.notices import NOTICE_TIMING
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.node_warning import NodeWarning, WarningKind
from tests.cli.commands import test_alerts_job
from tests.cli.commands.test_notify import run_notify
from tests.cli.commands.test_status import ReportMailbox

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
watch = test_alerts_job.watch

DISK, WARNED = NodeWarning(WarningKind.DISK, "/"), "sparta disk-full-soon /"
FULL = Condition("sparta", Reason.DISK_FULL, "has a full disk at /", Severity.FAILED)


@pytest.mark.parametrize("sender", ["job", "cron"])
@pytest.mark.system(except_for=["job"])
def test_disk_warning_is_resolved_only_when_the_disk_has_room(watch, sender):
    world, mail = watch.world, ReportMailbox(watch.world)
    if sender == "cron":
        world.edit("mesh.yaml", ["notify"], watch.hook.url)
        watch.deploy()

    def notices_after(warnings, *conditions):
        """Return the new and the resolved keys, once the report has lasted long enough to resolve any."""
        report = replace(mail.report("sparta"), waiting=(), issued=world.now)
        mail.send("sparta", replace(report, warnings=warnings, conditions=conditions))
        for later in (60, NOTICE_TIMING.over // 2, NOTICE_TIMING.over // 2):
            watch.run(later) if sender == "job" else run_notify(world, later)
        heard = watch.messages()
        new = [key for keys, _ in heard for key in keys if key != "test: "]
        return new, sorted(key for _, keys in heard for key in keys)

    assert notices_after((DISK,)) == ([WARNED], [])
    (failure,), resolved = notices_after((DISK,), FULL)
    assert resolved == []
    assert notices_after((DISK,)) == ([], [failure])
    assert notices_after(None) == ([], [WARNED])
