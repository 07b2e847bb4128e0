"""The options that a container or requirement may set without any further setting."""

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from tests.core.commit_sequence import resolve_next
from tests.template import refusals_of, template

MODULE = f"module: tool\ncontainers:\n  tool:\n    image: docker.io/library/tool:1@sha256:{'a' * 64}\n"


@pytest.mark.parametrize(
    "option",
    [
        *("tty: true", "workdir: /srv", "maintained: {'1': '2030-01-31'}", "sidecar: true", "shm: 64M"),
        "keep-capabilities: [SETUID]",
        "user: '1'\njobs:\n  tidy:\n    at: daily\n    like: tool\n    keep-capabilities: [SETUID]",
    ],
)
def test_option_needs_no_grant(option):
    files = {"modules/tool/module.yaml": f"{MODULE}    {option}\n", "assignments/athens/tool.yaml": "{}\n"}
    assert resolve_next(EMPTY, files)[1] == set()


@pytest.mark.parametrize(
    ("ask", "codes"),
    [
        ("exclusive: true", set()),
        ("exclusive: false", {Code.FIELD_UNREAD}),
    ],
)
def test_exclusive_redis_database_needs_no_prefix(ask, codes):
    files = template()
    files["assignments/athens/tool.yaml"] = b""
    files["modules/tool/module.yaml"] = (
        f"{MODULE}    env: {{URL_FILE: {{file: '${{queue:url}}'}}}}\n"
        f"requires:\n  queue: {{module: redis, {ask}}}\n"
    ).encode()
    assert {each.code for each in refusals_of(files) if "tool" in each.subject} == codes
