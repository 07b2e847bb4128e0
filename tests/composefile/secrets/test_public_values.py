"""Values that look random but are public, and the cost of searching long values."""

import ast
import time
from pathlib import Path

import pytest

from gitmesh.composefile.common.value import ComposeLine, ComposeValue
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.core.model.reference import references
from gitmesh.credentials.embedded import holds_password
from tests.composefile.drafts import draft_compose, run_import, without_markers

COMMIT = "9fceb02d0ae598e95dc970b74767f19372d61af8"
KEY = "pk-Zx81Qw7Lm3Vb9Tr5Ky2N"


def secrets_of(draft):
    return [name for name, each in draft.module["requires"].items() if each.get("module") == "secret"]


@pytest.mark.parametrize("value", [COMMIT, COMMIT[:7], f"sha-{COMMIT}"])
@pytest.mark.parametrize(
    ("name", "tag"), [("APP_VERSION", "1"), ("GIT_SHA", "1"), ("APP_REVISION", "1"), ("APP", "${APP}")]
)
def test_commit_stays_in_the_module(tmp_path, name, tag, value):
    compose = f"""
services:
  web:
    image: a/b:{tag}
    command: [sh, -c, 'git checkout ${{{name}}}; exec app-${{{name}}}']
    environment: {{BUILT_FROM: '${{{name}}}'}}
"""
    done = draft_compose(tmp_path, compose, __env=f"{name}={value}\n")
    web = done.module["containers"]["web"]
    assert not done.leaked_secret_at and not secrets_of(done)
    assert web["command"][-1] == f"git checkout {value}; exec app-{value}"
    assert web["env"] == {"BUILT_FROM": value}


@pytest.mark.parametrize(
    "names", [["COMMIT_TOKEN"], ["SECRET_REF"], ["ADMIN_HASH"], ["APP_VERSION", "DB_PASSWORD"]]
)
def test_secret_that_resembles_a_commit_stays_secret(tmp_path, names):
    variables = "".join(f"{name}={COMMIT}\n" for name in names)
    done = draft_compose(tmp_path, "services: {web: {image: a/b:1, env_file: .env}}", __env=variables)
    assert COMMIT not in repr(done)


def test_leak_names_both_places_and_its_fix_works(tmp_path):
    compose = f"""
services:
  web:
    image: a/b:1
    environment: {{API_KEY: '${{SITE_KEY}}', PASSWORD: Tulip4Ever9x}}
    working_dir: /srv/{KEY}
    volumes: ['./keys.yml:/etc/keys.yml:ro']
"""
    draft_compose(tmp_path, compose, __env=f"SITE_KEY={KEY}\n", keys__yml=f"api_key: {KEY}\n{KEY}: all\n")
    refused = run_import(tmp_path)
    fix = "x-gitmesh: {public: [SITE_KEY]}"
    assert refused.exit_code == 1 and KEY not in refused.output
    assert all(each in refused.output for each in ("compose.yaml:5", "containers.web.work", fix))

    done = draft_compose(tmp_path, compose + fix)
    assert not done.leaked_secret_at and secrets_of(done) == ["password"]
    assert done.module["containers"]["web"]["env"] == {"API_KEY": KEY}
    assert list(done.files.values()) == [(tmp_path / "keys.yml").read_bytes()]


@pytest.mark.system
@pytest.mark.parametrize("unit", ["a", "10.0.0.1:80,"])
def test_search_cost_grows_linearly(unit):
    def cost(length):
        began = time.process_time()
        assert not holds_password(unit * (length // len(unit)))
        return time.process_time() - began

    assert cost(100_000) < 40 * cost(10_000)  # quadratic growth gives a factor of 100


@pytest.mark.parametrize("offset", [0, 4085, 20_000])
def test_password_is_found_anywhere_in_a_long_value(offset):
    assert holds_password(f"{'a' * offset} redis://app:tulip@db {'a' * 5000}")


def test_check_and_import_recognise_the_same_values():
    """`holds_password` repeats the importer's conditions, so compare both on every text of these tests."""
    trees = [ast.parse(each.read_text()) for each in Path(__file__).parent.glob("test_*.py")]
    constants = (each.value for tree in trees for each in ast.walk(tree) if isinstance(each, ast.Constant))
    texts = {without_markers(each) for each in constants if isinstance(each, str)}
    texts |= {part for text in texts for part in (*text.splitlines(), text.partition("=")[2])}
    values = (ComposeValue(each, ComposeLine("", 1)) for each in texts)
    replaced = {
        each.text for each in values if any(references(Secrets().replace_all(each, variable="value")))
    }
    assert len(replaced) > 50 and set(filter(holds_password, texts)) == replaced
