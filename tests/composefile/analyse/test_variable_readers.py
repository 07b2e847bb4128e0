"""A secret variable becomes a file only if the image's entrypoint is its sole reader."""

import subprocess

import pytest

from tests.composefile.drafts import draft_compose, refusals_for

NAME = {"web.name": "a.example.org"}

DB = "services:\n  db:\n    image: mysql:8\n    environment: {MYSQL_ROOT_PASSWORD: %s}\n    %s\n"


@pytest.mark.parametrize(
    "more",
    [
        "entrypoint: [/backup]",
        "entrypoint: []",
        "command: [backup, --all]",
        "command: ['--init-connect=$${MYSQL_ROOT_PASSWORD}']",
        "healthcheck: {test: 'mysql -p$$MYSQL_ROOT_PASSWORD'}",
        "volumes: ['./up.sh:/up.sh:ro']",
        "volumes: ['/mnt/tools:/tools:ro']\n    healthcheck: {test: [CMD, /tools/up]}",
        "configs: [up]\nconfigs: {up: {content: 'echo $$MYSQL_ROOT_PASSWORD'}}",
    ],
)
def test_variable_with_other_readers_stays_a_variable(folder, more):
    done = draft_compose(folder, DB % ("GMCANARY1", more), up__sh='mysql -p"$MYSQL_ROOT_PASSWORD"\n')
    db = done.module["containers"]["db"]
    assert "MYSQL_ROOT_PASSWORD_FILE" not in db.get("env", {})
    assert list(db["env-file"]["env"]) == ["MYSQL_ROOT_PASSWORD"]


@pytest.mark.parametrize("more", ["", "command: [--skip-log-bin]", "healthcheck: {test: mysqladmin ping}"])
def test_variable_read_only_by_the_image_becomes_a_file(folder, more):
    done = draft_compose(folder, DB % ("GMCANARY1", more))
    assert list(done.module["containers"]["db"]["env"]) == ["MYSQL_ROOT_PASSWORD_FILE"]


def test_health_check_gets_a_value_unfit_for_an_env_file(folder):
    text = """\
services:
  app:
    image: a/b:1
    entrypoint: [serve]
    environment: {SMTP_PASSWORD: 'GMCANARY"1'}
    healthcheck: {test: 'printf %s "$$SMTP_PASSWORD"'}
"""
    done = draft_compose(folder, text)
    (folder / "value").write_text('GMCANARY"1')
    command = done.module["containers"]["app"]["health"]["command"]
    assert subprocess.check_output(["env", f"SMTP_PASSWORD_FILE={folder}/value", *command]) == b'GMCANARY"1'
    assert [each for each in refusals_for(done, values=NAME) if not each.startswith("handed-missing")] == []


@pytest.mark.parametrize(
    ("image", "name", "test"),
    [
        ("mariadb", "MYSQL_PASSWORD", "[CMD, mysqladmin, ping, -pGMCANARY1]"),
        ("mysql", "MYSQL_ROOT_PASSWORD", "'mysqladmin ping -p${GIVEN}'"),
        ("postgres", "POSTGRES_PASSWORD", "'PGPASSWORD=GMCANARY1 psql -c select'"),
    ],
)
def test_variable_and_its_file_variant_are_never_both_set(folder, image, name, test):
    """Entrypoints exit if both are set."""
    keys = f"image: {image}, environment: {{{name}: GMCANARY1}}, healthcheck: {{test: {test}}}"
    done = draft_compose(folder, f"services: {{db: {{{keys}}}}}", __env="GIVEN=GMCANARY1")
    db = done.module["containers"]["db"]
    [variable] = db["env-file"]["env"]
    assert variable in db["health"]["command"][-1] and f"{variable}_FILE" not in db["env"]
