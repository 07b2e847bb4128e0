"""Empty and repeated placeholder passwords of database servers."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from gitmesh.composefile.reconcile.merge_edits import format_record, previous_draft
from tests.composefile.drafts import (
    AnyImageRegistry,
    compose_text,
    draft_compose,
    ledger_messages,
    template_mesh,
)

TWO_ACCOUNTS = "POSTGRES_PASSWORD: changePassword, APP_USER: shop, APP_PASSWORD: changePassword"


def with_database(folder, client, server, image="postgres:17"):
    database = f"image: {image}, x-gitmesh: container, environment: {{{server}}}"
    return draft_compose(folder, compose_text(f"environment: {{{client}}}", db=database))


def variables(done, service):
    container = done.module["containers"][service]
    found = container.get("env", {}) | container.get("env-file", {}).get("env", {})
    return {
        name.removesuffix("_FILE"): each["file"] if isinstance(each, dict) else each
        for name, each in found.items()
    }


def test_an_empty_password_is_generated_for_the_server_and_its_client(tmp_path):
    client = "DB_HOST: db, DB_PASSWORD: '', DSN: 'postgres://postgres:@db/a', SMTP_PASSWORD: ''"
    done, secret = with_database(tmp_path, client, "POSTGRES_PASSWORD: ''"), "${postgres-password:value}"
    assert done.module["requires"]["postgres-password"] == {"module": "secret", "takes": "first-start"}
    assert variables(done, "db") == {"POSTGRES_PASSWORD": secret}
    assert variables(done, "web") == {
        "DB_HOST": "db",
        "DB_PASSWORD": secret,
        "DSN": f"postgres://postgres:{secret}@db/a",
        "SMTP_PASSWORD": "",
    }


@pytest.mark.parametrize("placeholder", ["''", "changePassword"])
def test_root_and_the_application_get_different_passwords(tmp_path, placeholder):
    login = f"MYSQL_USER: shop, MYSQL_PASSWORD: {placeholder}"
    done = with_database(
        tmp_path, f"MYSQL_HOST: db, {login}", f"MYSQL_ROOT_PASSWORD: {placeholder}, {login}", "mariadb:11"
    )
    server = variables(done, "db")
    assert (
        variables(done, "web")["MYSQL_PASSWORD"] == server["MYSQL_PASSWORD"] != server["MYSQL_ROOT_PASSWORD"]
    )


def test_a_deliberately_passwordless_server_is_unchanged(tmp_path):
    done = with_database(tmp_path, "", "POSTGRES_PASSWORD: '', POSTGRES_HOST_AUTH_METHOD: trust")
    assert variables(done, "db")["POSTGRES_PASSWORD"] == ""


@pytest.mark.parametrize(
    ("client", "server", "is_shared"),
    [
        ("APP_PASSWORD: changePassword", "POSTGRES_PASSWORD: changePassword", False),
        ("DB_HOST: db, APP_PASSWORD: changePassword", "POSTGRES_PASSWORD: changePassword", True),
        ("DB_HOST: db, DB_USER: shop, DB_PASSWORD: changePassword", TWO_ACCOUNTS, False),
        ("DB_HOST: db, DB_USER: postgres, DB_PASSWORD: changePassword", TWO_ACCOUNTS, True),
        ("DSN: 'postgres://shop:changePassword@db/a'", TWO_ACCOUNTS, False),
        ("DSN: 'postgres://postgres:changePassword@db/a'", TWO_ACCOUNTS, True),
    ],
)
def test_only_a_possible_superuser_login_shares_the_secret(tmp_path, client, server, is_shared):
    done = with_database(tmp_path, client, server)
    assert (variables(done, "db")["POSTGRES_PASSWORD"] in str(variables(done, "web"))) is is_shared
    assert ("db.environment.POSTGRES_PASSWORD" in ledger_messages(done, Disposition.ASKS)) is is_shared


@pytest.mark.parametrize("user", ["postgres", "shop"])
def test_a_repeated_import_keeps_the_passwords_that_the_database_has_stored(tmp_path, user):
    client = "DB_HOST: db, DB_PASSWORD: changePassword, DB_USER: "
    first = with_database(tmp_path, client + user, TWO_ACCOUNTS)
    with_database(tmp_path, client + "shop", TWO_ACCOUNTS)
    again = draft_module(
        load([tmp_path / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        before=first.as_previous,
    )
    assert variables(again, "db") == variables(first, "db")


def test_a_generated_password_is_drafted_again_by_a_repeated_import(tmp_path):
    first = with_database(tmp_path, "DB_HOST: db, DB_PASSWORD: ''", "POSTGRES_PASSWORD: ''")
    before = previous_draft(format_record(first))
    again = draft_module(
        load([tmp_path / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        before=before,
    )
    assert format_record(again) == format_record(first)
