"""Log lines lose their secrets, keep the names of what failed, and cannot stall a pull."""

import json
import signal
import string
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from gitmesh.app.checks.credential_forms import find_credentials, is_public_key
from gitmesh.core.model.error_excerpt import error_summary, output_excerpt
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.fill.redact import MASK, redact_lines, without_secrets
from gitmesh.trust.secret import Secret
from tests.random_secrets import ALPHANUMERIC, random_secrets

pytestmark = pytest.mark.rule("C10")
PASSWORD = 'p&ss<w0rd>/"é\\x+one=two'
JSON_ESCAPES = {
    "go": {"&": r"\u0026", "<": r"\u003c", ">": r"\u003e"},
    "php": {"/": r"\/", "é": r"\u00e9"},
    "dotnet": {"&": r"\u0026", "<": r"\u003C", ">": r"\u003E", "+": r"\u002B", "é": r"\u00E9"},
    "node": {},
}


@pytest.mark.parametrize("escapes", JSON_ESCAPES.values(), ids=JSON_ESCAPES)
def test_known_secret_is_masked_in_any_json_spelling(escapes):
    line = json.dumps({"msg": f"refused {PASSWORD}"}, ensure_ascii=False).translate(str.maketrans(escapes))
    expected = json.dumps({"msg": f"refused {MASK}"})
    assert redact_lines([line], [Secret(PASSWORD)]) == (expected,)
    values = Values({"a@b.c": SecretValue("a", 1, Secret(PASSWORD))})
    assert without_secrets(line, SimpleNamespace(values=values, applying={}, untried={})) == expected


def test_escapes_stay_unless_they_hide_a_secret():
    lines = [r"got \u003cnil\u003e", r"got p\u0026ss\u000a\u001b\ud800"]
    assert redact_lines(lines, [Secret("p&ss")]) == (lines[0], rf"got {MASK}\u000a\u001b\ud800")


@pytest.mark.parametrize(
    "line",
    [
        "### MIGRATION 1704372000000_add-orders-table (UP) ###",
        "db/migrate/20240101120000_add_index_to_users.rb:3:in 'change'",
        "Migration name: 20240101120000_add_api_key",
        "2019_12_14_000001_create_personal_access_tokens_table 12ms FAIL",
        "Applying shop.0042_auto_20240101_1200... FAILED",
        "Applying auth.0012_alter_user_first_name_max_length...",
        'Migration "AddOauth2Clients1704372000000" failed',
        "Migration Version20240101120000 failed",
        "Script V12__add_user_id_fk_to_s3_objects.sql failed",
        "cannot resolve shop-worker-2-production",
        "KeyError: 'OAUTH2_CLIENT_SECRET'",
        "KeyError: 'SMTP_URL'",
        "KeyError: price",
        "KeyError: 'price'",
        "KeyError: 'unit_price'",
        "KeyError: 'userId'",
        "KeyError: 0",
        "KeyError: key not found: :price",
        'key not found: "AWS_S3_BUCKET_NAME_V2" (KeyError)',
        'KeyError: key not found: "OAUTH2_CLIENT_SECRET" (KeyError)',
    ],
)
def test_identifier_made_of_words_is_kept(line):
    assert redact_lines([line], []) == (line,)


@pytest.mark.parametrize(
    "template",
    [
        "OAUTH2_CLIENT_SECRET={}",
        "curl -u ann:{} localhost",
        "postgres://app:{}@db",
        "Authorization: Bearer {}",
    ],
)
def test_words_in_the_place_of_a_credential_are_masked(template):
    assert "summer" not in redact_lines([template.format("long_summer_holiday_2024")], [])[0]


@pytest.mark.parametrize(
    "token",
    [
        "3f2b1c9e-7a41-4c1d-9b53-0e8f6a2d7c14",
        "decade-20481234-facade-1234",
        "Correct-Horse7-Battery-Staple",
        "hupvEw-fodne1-qabjyg",
        "correct-horse-battery-staple-42",
        "wifi=Correct-Horse7-Battery-Staple",
        "production_access_48203957182649",
        "production_access_a8Xk2P9q",
    ],
)
def test_token_that_resembles_words_is_masked(token):
    assert redact_lines([f"refused {token}"], []) == (f"refused {MASK}",)


@pytest.mark.parametrize("template", ["refused {}", "refused shop_production_{}", "KeyError: '{}'"])
@pytest.mark.parametrize(
    "alphabet",
    [ALPHANUMERIC, f"{ALPHANUMERIC}_-", "0123456789abcdef", string.ascii_uppercase + "234567"],
    ids=["base62", "base64url", "hex", "base32"],
)
def test_random_tokens_are_masked(alphabet, template):
    tokens = [each for each in random_secrets(alphabet, 20, 200) if set(each) & set(string.digits)]
    masked = "\n".join(redact_lines(map(template.format, tokens), []))
    assert [each for each in tokens if each in masked] == []


@pytest.mark.parametrize(
    "line", ["KeyError: hunter2", "KeyError: 'qzvk wmtr xbnd'", "KeyError: 'aXkQzPwLmN'"]
)
def test_key_that_is_no_name_is_masked(line):
    assert MASK in redact_lines([line], [])[0]


def test_known_secret_is_masked_although_it_looks_like_a_name():
    assert "swordfish" not in redact_lines(["KeyError: 'swordfish'"], [Secret("swordfish")])[0]


@contextmanager
def processor_limit(seconds):
    """Interrupt a search that backtracks. Unlike elapsed time, this does not depend on the machine's load."""
    before = signal.signal(signal.SIGVTALRM, lambda *_: pytest.fail("the search does not end"))
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


STALLING = {
    "go-frame": "\t/app/main.go:12" + " a=0x10x2" * 40 + " end",
    "goroutine": "goroutine 1 " + "[" * 120_000,
    "dashes": "-" * 8000,
    "joined-words": "X" + "APIKEY" * 40 + ": a",
}


@pytest.mark.parametrize("line", STALLING.values(), ids=STALLING)
def test_no_log_line_stalls_a_pull(line):
    output = ["\tat main", *[line] * 20]
    with processor_limit(5):
        assert redact_lines([*error_summary(output), *output_excerpt(output)], [])


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("TOKEN", "://" * 80_000 + "\nend"),
        ("DB" * 2000 + "KEY", "a"),
    ],
    ids=["schemes", "joined-words"],
)
def test_no_value_stalls_a_check(name, text):
    with processor_limit(5):
        find_credentials(name, text)


def test_no_heading_stalls_the_search_for_public_keys():
    with processor_limit(5):
        assert not is_public_key("-----BEGIN " + "PUBLIC KEY " * 60_000)
