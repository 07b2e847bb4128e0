"""Values that users fill in: assorted keys, shared environment files, tabs and `~`."""

from __future__ import annotations

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.common.value import ComposeSyntaxError
from gitmesh.composefile.emit.module_yaml import format_document
from tests.composefile.drafts import compose_text, draft_compose, ledger_messages

SCRAMBLED = "GMCANARY!@4aQ7zP49xw4kTr656bn#tail"


def module_text(done):
    return b"".join((format_document(done.module), *done.files.values())).decode()


@pytest.mark.parametrize(
    "keys",
    [
        f"environment: {{OTHER: '{SCRAMBLED}'}}",
        f"command: [serve, '--sign={SCRAMBLED}']",
        "volumes: ['./c:/c:ro']",
    ],
)
def test_random_password_with_symbols_is_fully_replaced(folder, keys):
    text = module_text(draft_compose(folder, compose_text(keys), c=f'sign = "{SCRAMBLED}"\n'))
    assert "GMCANARY" not in text and "tail" not in text


@pytest.mark.parametrize("name", ["API_TOKENS", "ADMIN_PASSWORDS", "B_APIKEYS"])
def test_several_secrets_in_one_variable_are_handed_over(folder, name):
    done = draft_compose(
        folder, compose_text(f"environment: {{{name}: 'GMCANARYa,GMCANARYb', MAX_TOKENS: 4k}}")
    )
    assert "GMCANARY" not in module_text(done) and "MAX_TOKENS: 4k" in module_text(done)
    assert "source: operator" in module_text(done)


def test_a_file_of_users_and_passwords_is_known_by_its_form(folder):
    mounts = compose_text("volumes: ['./c:/people.txt:ro', './d:/peers.txt:ro']")
    done = draft_compose(folder, mounts, c="# who\nann:GMCANARYa\nbob:GMCANARYb\n", d="one:8080\ntwo:8080\n")
    assert "GMCANARY" not in module_text(done) and list(done.files) == ["d"]


@pytest.mark.parametrize(
    ("name", "is_handed"),
    [
        ("VAPID_PRIVATE_KEY", True),
        ("VAPID_PUBLIC_KEY", True),
        ("FILMBASE__APIKEY", True),
        ("WEATHER_API_TOKEN", True),
        ("API_KEY", False),
        ("ADMIN_API_KEY", False),
        ("WEB_API_KEY", False),
    ],
)
def test_key_pairs_and_external_keys_are_not_generated(folder, name, is_handed):
    both = compose_text("env_file: .env", other="image: c/d:1, env_file: .env")
    done = draft_compose(folder, both, __env=f"{name}=GMCANARY4aQ7zP49xw4k\n")
    assert ("source: operator" in module_text(done)) is is_handed


def test_key_set_in_two_services_is_generated(folder):
    told = "environment: {SEARCH_API_KEY: GMCANARY1}"
    assert "source: operator" not in module_text(
        draft_compose(folder, compose_text(told, other=f"image: c/d:1, {told}"))
    )


def test_shared_env_file_does_not_make_a_secret_internal(folder):
    both = compose_text("env_file: .env", other="image: c/d:1, env_file: .env")
    env = "SCRAPER_PASSWORD=GMCANARY1\nCAMERA=rtsp://a:GMCANARY2@192.0.2.1/\nOTP_SECRET=GMCANARY3\n"
    done = draft_compose(folder, both, __env=env)
    assert "uses the old value" in ledger_messages(done, Disposition.ASKS)["SCRAPER_PASSWORD"]
    assert done.module["requires"]["camera-password"]["source"] == "operator"
    assert done.module["requires"]["otp-secret"]["takes"] == "never"


def test_a_tab_that_indents_nothing_is_a_space(folder):
    text = (
        "services:\n  web:\t\n    image: a/b:1\t# x\n    environment:\n      A:\tb c\t\n      D: 'e'\t# f\n"
    )
    done = draft_compose(folder, text)
    assert done.module["containers"]["web"]["env"] == {"A": "b c", "D": "e"}
    assert not ledger_messages(done, Disposition.LEFT)


def test_merge_conflict_is_reported(folder):
    text = "services:\n  web:\n    image: a/b:1\n<<<<<<< HEAD\n    user: a\n=======\n    user: b\n>>>>>>> x\n"
    with pytest.raises(ComposeSyntaxError, match="merge"):
        draft_compose(folder, text)


def test_merge_conflict_is_reported_in_a_partial_import(folder):
    text = "services:\n  web: {image: a/b:1}\n  b:\n<<<<<<< HEAD\n    image: a/c:1\n=======\n>>>>>>> x\n"
    done = draft_compose(folder, text, __env="<<<<<<< HEAD\nA=1\n=======\nA=2\n>>>>>>> x\n")
    left = done.ledger.with_outcome(Disposition.LEFT)
    assert sorted(each.at.line for each in left) == [1, 3, 4, 5]
    assert all("finish the merge" in each.message for each in left)


@pytest.mark.parametrize("ports", ["'443:443'", "'443:443', '443:443/udp'", "'4443:443'", "'8443:8443'"])
def test_a_service_that_did_tls_itself_is_asked_about_its_redirect(folder, ports):
    done = draft_compose(folder, f"services: {{web: {{image: a/b:1, ports: ['80:80', {ports}]}}}}")
    asked = ledger_messages(done, Disposition.ASKS)["web.ports"]
    assert "redirect" in asked and "scheme: https" in asked
    assert (len(done.module["containers"]["web"]["publish"]) == 1) == ports.startswith("'443:")


def test_unsupported_limit_is_left_out(folder):
    done = draft_compose(folder, compose_text("ulimits: {memlock: {soft: -1, hard: -1}}"))
    assert "memlock" in ledger_messages(done, Disposition.LEFT)["web.ulimits"]


@pytest.mark.parametrize("source", ["~/app/saves", "${HOME}/app/saves"])
def test_a_folder_in_the_home_is_asked_about(folder, source):
    done = draft_compose(folder, compose_text(f"volumes: ['{source}:/saves']"))
    assert "--place saves=PATH" in [each.command for each in done.ledger.with_outcome(Disposition.ASKS)]


@pytest.mark.parametrize(
    ("mount", "kind"),
    [
        ("~/.docker/config.json:/config.json", "access"),
        ("${HOME}/app/.env:/app/.env", "access"),
        ("${SOCKET}:/var/run/docker.sock", "access"),
        ("~/.ssh:/root/.ssh:ro", "access"),
        ("~/.n8n:/home/node/.n8n", "directory"),
    ],
)
def test_unresolved_source_gets_its_kind_from_the_mount(folder, mount, kind):
    done = draft_compose(folder, compose_text(f"volumes: ['{mount}']"))
    (name,) = (key for key, each in done.module["requires"].items() if each.get("host") == kind)
    assert f"--place {name}=PATH" in [each.command for each in done.ledger.with_outcome(Disposition.ASKS)]


def test_names_of_classes_and_periods_are_settings(folder):
    env = "CLIENT_CLASS=a.b.Client\nLOCK_HANDLER=a.b.Lock\nRETENTION_PERIOD=31556952\n"
    assert "secret" not in module_text(draft_compose(folder, compose_text("env_file: .env"), __env=env))


@pytest.mark.parametrize(("login", "secrets"), [("", 0), ("ann:GMCANARY1@", 1)])
def test_a_dsn_is_a_secret_only_with_a_login(tmp_path_factory, login, secrets):
    text = "services: {web: {image: a/b:1, volumes: ['./a.yaml:/a.yaml:ro']}}"
    file = f"dsn: tcp://{login}store:9000/metrics\nurl: tcp://{login}store:9000/metrics\n"
    done = draft_compose(tmp_path_factory.mktemp("composefile"), text, a__yaml=file)
    assert [each.get("module") for each in done.module["requires"].values()].count("secret") == secrets
    assert not done.leaked_secret_at
