"""Missing or malformed keys are reported or skipped, and never crash the import."""

import json
from contextlib import suppress

import pytest

from gitmesh.composefile.common.value import ComposeSyntaxError
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import draft_compose

SERVICE = {
    "image": "example/app:1",
    "ports": [{"target": 80, "published": "8080", "protocol": "tcp", "host_ip": "127.0.0.1"}],
    "volumes": [
        {"type": "bind", "source": "./files", "target": "/files"},
        {"type": "volume", "source": "data", "target": "/data"},
        {"type": "tmpfs", "target": "/run/app", "tmpfs": {"size": "1m"}},
    ],
    "env_file": [{"path": "app.env", "required": False}],
    "devices": [{"source": "/dev/dri", "target": "/dev/dri"}],
    "configs": [{"source": "page", "target": "/page"}],
    "secrets": [{"source": "key"}],
    "healthcheck": {"test": ["CMD", "true"], "retries": 2},
    "ulimits": {"nofile": {"soft": 1, "hard": 2}},
    "depends_on": {"other": {"condition": "service_started"}},
}
AROUND = {"volumes": {"data": {}}, "configs": {"page": {"content": "a"}}, "secrets": {"key": {"file": "key"}}}
OTHER = {"other": {"image": "example/other:1"}}
WHOLE = {"services": {"app": SERVICE, **OTHER}, **AROUND}
EXTENDING = {"services": {"app": {"extends": {"file": "base.yaml", "service": "app"}}, **OTHER}, **AROUND}
INCLUDING = {"include": [{"path": ["base.yaml"], "project_directory": ".", "env_file": ["app.env"]}]}


def malformed_variants(value):
    """Yield copies of `value` with each nested entry removed or given another type."""
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        without = value.copy()
        del without[key]
        yield without
        for other in (None, [{}], *malformed_variants(value[key])):
            changed = value.copy()
            changed[key] = other
            yield changed


@pytest.mark.integration
@pytest.mark.parametrize(
    "pairs",
    [
        pytest.param(((each, {}) for each in malformed_variants(WHOLE)), id="alone"),
        pytest.param(
            ((EXTENDING, each) for each in malformed_variants({"services": {"app": SERVICE}})), id="extended"
        ),
        pytest.param(
            ((each, WHOLE) for each in (*malformed_variants(EXTENDING), *malformed_variants(INCLUDING))),
            id="referring",
        ),
    ],
)
@pytest.mark.system(except_for=["alone"])
def test_malformed_keys_cause_no_traceback(tmp_path, pairs):
    for compose, base in pairs:
        with suppress(ComposeSyntaxError):
            draft_compose(
                tmp_path, json.dumps(compose), base__yaml=json.dumps(base), app__env="A=b\n", key="k"
            )


@pytest.mark.parametrize(
    ("compose", "line", "answer"),
    [
        ("services:\n  app:\n    image: a\n    ports:\n      - published: 80\n", 5, "`target: 80`"),
        ("services: {app: {image: a}}\ninclude:\n  - project_directory: .\n", 3, "`path: FILE`"),
    ],
)
def test_missing_key_that_the_schema_allows_is_reported(tmp_path, compose, line, answer):
    (tmp_path / "compose.yaml").write_text(compose)
    (problem,) = load([tmp_path / "compose.yaml"]).problems
    assert (problem.at.line, answer in problem.fix) == (line, True)
