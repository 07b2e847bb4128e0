"""Generated keys have the length and alphabet of the original."""

import pytest

from tests.composefile.drafts import draft_compose, refusals_for

LONG = "Xk29dLq0PzW81mNv" * 6
FERNET = "Xk29dLq0PzW81mNv-B37sTr4YhU6_eGa5CjF0oIi9Kw="
FORMS = [
    (LONG, {"length": 96}, ""),
    ("django-insecure-" + "x(k2@d" * 8, {"length": 64}, ""),
    (FERNET, {"form": "base64url", "length": 43}, "="),
    ("3fa9" * 16, {"form": "hex", "length": 64}, ""),
    ("tulip-seven", {}, ""),
]


def form_of(done):
    (secret,) = (each for each in done.module["requires"].values() if each.get("module") == "secret")
    return {key: secret[key] for key in ("form", "length") if key in secret}


@pytest.mark.parametrize(("value", "form", "padding"), FORMS)
def test_variable_keeps_its_key_format(tmp_path, value, form, padding):
    done = draft_compose(
        tmp_path, f"services: {{app: {{image: a/b:1, environment: {{APP_SECRET: '{value}'}}}}}}"
    )
    assert form_of(done) == form
    assert done.module["containers"]["app"]["env-file"]["env"] == {
        "APP_SECRET": "${app-secret:value}" + padding
    }
    assert refusals_for(done, values={"web.name": "app.example.org"}) == []


@pytest.mark.parametrize(("value", "form", "padding"), FORMS)
def test_secret_file_keeps_its_key_format(tmp_path, value, form, padding):
    text = "services: {app: {image: a/b:1, secrets: [token]}}\nsecrets: {token: {file: ./token.txt}}"
    done = draft_compose(tmp_path, text, token__txt=f"{value}\n")
    assert form_of(done) == form
    assert f"'${{token:value}}{padding}'" in str(done.module["containers"])
    assert refusals_for(done, values={"web.name": "app.example.org"}) == []


def secret_of(folder, name, value):
    done = draft_compose(folder, f"services: {{app: {{image: a/b:1, environment: {{{name}: '{value}'}}}}}}")
    (secret,) = (each for each in done.module["requires"].values() if each.get("module") == "secret")
    return secret


@pytest.mark.parametrize(
    "value",
    [
        "def00000" + "3fa9" * 32,
        "eyJhbGciOiJIUzI1NiJ9.eyJyb2xlIjoiYSJ9.Xk29dLq0PzW81mNv",
        "AGE-SECRET-KEY-1" + "X29DLQ0P" * 7,
        "glpat-Xk29dLq0PzW81mNvB37s",
    ],
)
def test_key_with_a_header_or_signature_is_not_generated(tmp_path, value):
    handed = {"module": "secret", "source": "operator", "takes": "never"}
    assert secret_of(tmp_path, "SECRET_KEY", value) == handed


@pytest.mark.parametrize(
    ("variables", "takes"),
    [
        ("ADMIN_PASSWORD: 'a@b-tulip', DATABASE_URL: 'http://u:a%40b-tulip@app/'", "first-start"),
        ("SMTP_PASSWORD: tulip-seven", None),
        ("OPENAI_API_KEY: tulip-seven", None),
        ("DB_HOST: db.example.net, DB_PASSWORD: tulip-seven", None),
    ],
)
def test_only_internal_supplied_secrets_get_a_rotation_mode(tmp_path, variables, takes):
    done = draft_compose(tmp_path, f"services: {{app: {{image: a/b:1, environment: {{{variables}}}}}}}")
    handed = [each for each in done.module["requires"].values() if each.get("source") == "operator"]
    assert {each.get("takes") for each in handed} == {takes}


@pytest.mark.parametrize(
    ("name", "takes"),
    [
        ("CREDENTIAL_AES_256_KEY", "never"),
        ("FERNET_KEY", "never"),
        ("PASSWORD_SECRET", "never"),
        ("SYSTEM_SECRETS", "never"),
        ("DATA_SECRETKEY", "never"),
        ("JWTSECRET", None),
        ("SESSION_SECRET", None),
        ("JWT_SIGNING_KEY", None),
        ("DB_PASSWORD", "first-start"),
        ("ELASTIC_PASS", "first-start"),
    ],
)
def test_rotation_mode_follows_the_key_name(tmp_path, name, takes):
    assert secret_of(tmp_path, name, "tulip-seven").get("takes") == takes


@pytest.mark.parametrize(("name", "length"), [("MASTERKEY", 32), ("COOKIE_SECRET", 32), ("PASSWORD", None)])
def test_possible_cipher_key_keeps_its_length(tmp_path, name, length):
    assert secret_of(tmp_path, name, LONG[:32]).get("length") == length
