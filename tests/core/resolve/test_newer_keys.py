"""The table of keys and releases decides which container options a mesh may use."""

import pytest

from gitmesh.core.model.format_keys import KEY_RELEASES, KeyScope
from gitmesh.core.model.format_versions import FIRST_RELEASE, V0_2, V0_3, V0_4, V0_5
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.repo.yaml.edit import put
from tests.core.commit_sequence import resolve_next
from tests.core.resolve.support import base_at
from tests.formats import CURRENT_RELEASE
from tests.template import refusals_of, template

MODULE = f"module: tool\ncontainers:\n  tool:\n    image: docker.io/library/tool:1@sha256:{'a' * 64}\n"


def refusals(option: str, release: str) -> set[Code]:
    files = {
        **base_at(release),
        "modules/tool/module.yaml": f"{MODULE}    {option}\n",
        "assignments/athens/tool.yaml": "{}\n",
    }
    return resolve_next(EMPTY, files)[1]


@pytest.mark.parametrize(
    ("option", "before", "since"),
    [
        ("tty: true", FIRST_RELEASE, V0_2),
        ("workdir: /srv", V0_2, V0_3),
        ("maintained: {'1': '2030-01-31'}", V0_4, V0_5),
        ("sidecar: true", V0_4, V0_5),
    ],
)
def test_option_needs_its_release(option, before, since):
    assert refusals(option, before) == {Code.RELEASE_NEEDED}
    assert refusals(option, since) == set()


def test_option_that_is_switched_off_needs_no_release():
    assert refusals("tty: false", FIRST_RELEASE) == set()


def test_table_entry_is_enough_to_protect_older_nodes(monkeypatch):
    monkeypatch.setitem(KEY_RELEASES[KeyScope.CONTAINER], "shm", V0_4)
    assert refusals("shm: 64M", V0_3) == {Code.RELEASE_NEEDED}
    assert refusals("shm: 64M", V0_4) == set()


@pytest.mark.parametrize("job", ["", "user: '1'\njobs:\n  tidy:\n    at: daily\n    like: tool\n    "])
def test_dropping_capabilities_needs_its_release_but_no_grant(job):
    assert refusals(f"{job}keep-capabilities: []", V0_3) == {Code.RELEASE_NEEDED}
    assert refusals(f"{job}keep-capabilities: [SETUID]", V0_4) == set()


@pytest.mark.parametrize(
    ("ask", "release", "codes"),
    [
        ("exclusive: true", CURRENT_RELEASE, set()),
        ("exclusive: true", V0_5, {Code.RELEASE_NEEDED}),
        ("exclusive: false", CURRENT_RELEASE, {Code.FIELD_UNREAD}),
    ],
)
def test_exclusive_redis_database_needs_its_release_but_no_prefix(ask, release, codes):
    files = template()
    files["mesh.yaml"] = put(files["mesh.yaml"], ["gitmesh"], release)
    files["assignments/athens/tool.yaml"] = b""
    files["modules/tool/module.yaml"] = (
        f"{MODULE}    env: {{URL_FILE: {{file: '${{queue:url}}'}}}}\n"
        f"requires:\n  queue: {{module: redis, {ask}}}\n"
    ).encode()
    assert {each.code for each in refusals_of(files) if "tool" in each.subject} == codes
