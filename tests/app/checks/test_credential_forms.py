"""Which values are clear credentials, which are doubtful, and which are harmless."""

import re

import pytest

from gitmesh.app.checks.credential_forms import find_credentials
from gitmesh.app.checks.plaintext_passwords import find_exposures
from gitmesh.catalogue.bundled import release_files
from gitmesh.credentials.masking import looks_secret, mask_credentials
from gitmesh.repo.load.commit import load
from tests.random_secrets import ALPHANUMERIC, WITH_PUNCTUATION, WITH_SYMBOLS, random_secrets

RANDOM = "q7Zx2Lw9Vb4Nk8Rt3Hy6Jm1P"
HEX = "9f86d081884c7d659a2feaa0c55ad015"
CLEAR = [
    ("DB_PASSWORD", "sunshine"),
    ("DB_PASSWORD", "Tulip7$Unflower24!"),
    ("DB_PASSWORD", "!Tulip77"),
    ("DB_PASSWORD", f"/{RANDOM}"),
    ("DB_PASSWORD", "$GDlR5N8yGb2UBKM%BkV"),
    ("DB_PASSWORD", "[xF1*cH0o&#@E4Xq7v"),
    ("DB_PASSWORD", "/xF1*cH0o&#@E4Xq7v"),
    ("DB_PASSWORD", "xF1*cH0o$EK&4Xq7v"),
    ("API_TOKEN", "qZxLwVbNkRtHyJmP"),
    ("HASH_PASSWORD", "Tulip7x"),
    ("", f"migrate --password ${RANDOM}"),
    ("", f"notify discord://{RANDOM}@123456789012345678"),
    ("SMTP_PASS", "hunter2"),
    ("JWT_SECRET", RANDOM),
    ("SECRET_KEY_BASE", HEX * 4),
    ("SUPABASE_SERVICE_ROLE_KEY", f"eyJ{RANDOM}.eyJ{RANDOM}.{RANDOM}"),
    ("STORE", f"AccountName=shop;AccountKey={RANDOM}==;"),
    ("NO_REPLY_PASSWORD", "Tulip7x"),
    ("ELASTIC_SEARCH_PASSWORD", "sunshine"),
    ("EMAIL_VERIFICATION_SECRET", RANDOM),
    ("SEARCH_ADMIN_KEY", RANDOM),
    ("PUSHER_APP_SECRET", HEX),
    ("PROXY_PASS", "Tulip7x"),
    ("API_KEY", "3f2b1c9e-7a41-4c1d-9b53-0e8f6a2d7c14"),
    ("NOTIFY", f"gotify://alarm.lan/{RANDOM}"),
    ("", "celery flower --basic_auth=ada:Tulip7x"),
    ("OPENAI_API_KEY", f"sk-{RANDOM}"),
    ("STRIPE", f"sk_live_{RANDOM}"),
    ("REPOSITORY", f"ghp_{RANDOM}"),
    ("STORE", "Host=db;Password=Tulip7x"),
    ("TLS", f"-----BEGIN PRIVATE KEY-----\n{RANDOM * 2}\n-----END PRIVATE KEY-----"),
    ("", "celery -b amqp://app:Tulip7x@host/app worker"),
    ("", "migrate --password=Tulip7x"),
    ("", "migrate --password sunshine"),
    ("", "migrate --db-password 'Tulip7x'"),
    ("", f"agent --token {RANDOM}"),
    ("", "sh -c PGPASSWORD=Tulip7x psql"),
    ("", "java -Dspring.datasource.password=Tulip7x -jar a.jar"),
    ("", "mysql -u root -pTulip7x"),
    ("", "redis-cli -a Tulip7x ping"),
    ("", "curl -u ada:Tulip7x https://example.org"),
    ("", f"curl -H 'Authorization: Bearer {RANDOM}' localhost"),
]
DOUBTFUL = [
    ("CACHE_KEY", "v42"),
    ("CACHE_KEY", RANDOM),
    ("STRIPE_PUBLISHABLE_KEY", f"pk_live_{RANDOM}"),
    ("RECAPTCHA_SITE_KEY", RANDOM),
    ("MAPBOX_TOKEN", f"pk.{RANDOM}"),
    ("TLS_SECRET", "wildcard-certificate"),
    ("FORGOT_PASSWORD", "disabled"),
    ("PROXY_PASS", "backend:8080"),
    ("PROXY_PASS", "127.0.0.1:3000"),
    ("FASTCGI_PASS", "unix:/run/php/php8.2-fpm.sock"),
    ("TLS_SECRET", "app-s3-2024q1"),
    ("DB_SECRET", "projects/123456789/secrets/db/versions/1"),
    ("ENCRYPTION_KEY", "alias/s3-prod-2024"),
    ("SESSION_KEY", "_shop2_session"),
    ("PUSHER_APP_KEY", HEX),
    ("MIXPANEL_TOKEN", HEX),
    ("GPG_SIGNING_KEY", HEX.upper()),
    ("LOGIN_WITH_PASSWORD", "optional"),
    ("", "podman build --secret id=npmrc,src=.npmrc ."),
    ("", "mariadb-dump --skip-password shop1"),
    ("DB_PASSWORD", "changeme"),
    ("DB_PASSWORD", "REDACTED"),
    ("HASH_PASSWORD", "argon2id"),
    ("AUTH_PASSWORD", "scram-sha-256"),
    ("AUTH_PASSWORD", "caching_sha2_password"),
    ("JWT_SECRET", "HS256"),
    ("RESTART_TOKEN", "1799075946123"),
    ("RESTART_TOKEN", "2027-01-04T15:19:06Z"),
    ("", "manage rehash --hash-password=argon2id"),
    ("", "manage rehash --hash-password pbkdf2_sha256"),
    ("", "notify discord://token@channel"),
    ("", "notify telegram://token@telegram?channels=channel-1[,channel-2,...]"),
    ("", "notify pushbullet://api-token[/device/#channel/email]"),
    ("", "celery -b amqp://guest:guest@broker"),
    ("", "migrate --password=PASSWORD"),
    ("", "sh -c SECRET_KEY=dummy ./manage.py migrate"),
    ("", "curl https://hc-ping.com/5f2b1c9e-7a41-4c1d-9b53-0e8f6a2d7c14"),
]
HARMLESS = [
    ("SSH_KEY", f"ssh-ed25519 AAAA{RANDOM} ada"),
    ("DB_PASSWORD_FILE", "/run/secrets/db"),
    ("SIGNING_KEY", "/Users/Ada/Library/Keychains/shop2"),
    ("ALLOW_EMPTY_PASSWORD", "yes"),
    ("", "migrate --password=${database:password} --url postgres://${database:user}:${database:password}@db"),
    ("", 'sh -c migrate --password "$PASSWORD" --url redis://:$password@cache'),
    ("", "sh -c mysql -p$(cat /run/key) --password=`cat /run/key`"),
    ("", "migrate --password-file secrets/db1 --password-stdin --no-password shop"),
    ("", """sh -c 'serve postgres://app:'"$PASSWORD"'@db'"""),
    ("", "migrate --password '' shop2024"),
    ("", "render --password={{ .Password }} --secret=<secret> amqp://app:%s@host"),
    ("", "openssl rsa -passin env:KEY_PASSWORD --key server.key"),
    ("", "manage.py changepassword admin"),
]


@pytest.mark.parametrize(("name", "text"), CLEAR)
def test_clear_credential_is_found_and_plans_mask_it(name, text):
    clear = [each.value for each in find_credentials(name, text) if each.is_clear]
    assert clear
    assert looks_secret(name, text) or not any(each in mask_credentials(text) for each in clear)


@pytest.mark.parametrize(("name", "text"), DOUBTFUL)
def test_doubtful_value_is_not_clear(name, text):
    assert {each.is_clear for each in find_credentials(name, text)} == {False}


@pytest.mark.parametrize(("name", "text"), HARMLESS)
def test_harmless_value_is_not_reported(name, text):
    assert not find_credentials(name, text)


@pytest.mark.parametrize(
    "value",
    [
        *("$NAME", "$S3_DB_PW_V2_2024", "$myDbPasswordV2", "$env:PgPwdV2_Prod", "${DB_PW:-$PgPw2}"),
        *("{{ x }}", "{{.Env.DbPwV2x}}", "<password>", "<MyS3KeyV2IdX>", "[YourPassword2]", "%DbPwV2PrdX1%"),
        *("$ENV{DbPw2Xy}", "$cfg['DbPw'][$i]", "@DB_PW_v2X1@", "__DbPwV2X1z__"),
        *("$pgDbPwV2xPrd", "[A-Za-z0-9!@#$%^&*]{8,64}"),
        *("$(cat /run/pw)", "$__file{/run/secrets/dbPwV2}", f"${{REFERENCE}}{RANDOM}", f"/tmp/tmp.{RANDOM}"),
        *(f"$argon2id$v=19$m=65536,t=3,p=4${RANDOM}${RANDOM}", f"$$2y$$10$${RANDOM}", f"{{SSHA}}{RANDOM}"),
    ],
)
def test_reference_hash_or_pattern_is_not_refused(value):
    found = (*find_credentials("DB_PASSWORD", value), *find_credentials("", f"run --password={value}"))
    assert not any(each.is_clear for each in found)


@pytest.mark.parametrize("name", ["DB_PASSWORD", "API_TOKEN"])
@pytest.mark.parametrize(
    "alphabet", [ALPHANUMERIC, WITH_SYMBOLS, WITH_PUNCTUATION], ids=["plain", "symbols", "punctuation"]
)
def test_generated_passwords_are_clear(alphabet, name):
    passwords = random_secrets(alphabet, 20, 1000)
    missed = [each for each in passwords if not any(one.is_clear for one in find_credentials(name, each))]
    assert len(missed) <= len(passwords) / 100


def test_password_of_letters_is_clear_in_a_files_url():
    text = "broker = amqp://app:sunshine@host\n# or amqp://user:password@host\npassword = typed\n"
    found = find_credentials("", text, is_file=True)
    assert [(each.value, each.is_clear) for each in found] == [("sunshine", True)]


def test_bundled_modules_cause_no_warning():
    unpinned, digest = re.compile(rb"(?m)^( +image: [^\s@]+)(?=\s)"), b"@sha256:" + b"1" * 64
    files = {path: unpinned.sub(rb"\1" + digest, blob) for path, blob in release_files().items()}
    mesh, _ = load(files)
    assert len(mesh.modules) == sum(path.endswith("/module.yaml") for path in files)
    assert not find_exposures(mesh)
