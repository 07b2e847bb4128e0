"""Service settings keep their meaning, or the ledger explains the difference."""

import random
import string
from base64 import b64encode

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.reconcile.merge_edits import initial_files, reimport_files
from gitmesh.credentials.words import random_words
from tests.composefile.drafts import (
    draft_compose,
    ledger_messages,
    refusals_for,
)

NAMED = {"web.name": "a.example.net"}
PEM = "-----BEGIN PRIVATE KEY-----\nGMCANARY1\n-----END PRIVATE KEY-----\n"


@pytest.fixture
def app(folder):
    def of(web="", rest="", files=None, **others):
        parts = {"web": f"ports: ['80:80'], {web}", **others}
        lines = [f"  {name}: {{image: 'a/b:1', {each}}}\n" for name, each in parts.items()]
        return draft_compose(folder, f"services:\n{''.join(lines)}{rest}", **(files or {}))

    return of


def depends_on_completion(part):
    return f"depends_on: {{{part}: {{condition: service_completed_successfully}}}}"


def test_dependent_jobs_run_in_order(app):
    done = app(
        depends_on_completion("fill"),
        fill=f"command: fill, {depends_on_completion('alter')}",
        alter=f"command: alter, {depends_on_completion('make')}",
        make="command: make, depends_on: [db]",
        db="restart: always",
    )
    jobs = done.module["jobs"]
    # A node runs jobs without `after` first, and each group in name order.
    order = sorted(jobs, key=lambda name: ("after" in jobs[name], name))
    assert [jobs[name]["command"] for name in order] == [["make"], ["alter"], ["fill"]]
    assert not ledger_messages(done, Disposition.LEFT) and not refusals_for(done, values=NAMED)
    assert "jobs run in name order" in ledger_messages(done, Disposition.TAKEN)["fill.depends_on"]


def test_cyclic_and_interleaved_job_dependencies_are_left_out(app):
    assert "a.depends_on" in ledger_messages(
        app(a=depends_on_completion("b"), b=depends_on_completion("a")), Disposition.LEFT
    )
    done = app(
        depends_on_completion("b"),
        b="depends_on: [api]",
        api=depends_on_completion("a"),
        a="depends_on: [db]",
        db="",
    )
    assert list(ledger_messages(done, Disposition.LEFT)) == ["api.depends_on"]


@pytest.mark.parametrize(("user", "now"), [("${UID}:${GID}", "1000:1000"), ("${UID}:50", "1000:50")])
def test_unset_user_gets_a_default(app, user, now):
    done = app(f"user: '{user}', volumes: ['data:/data']")
    assert done.module["containers"]["web"]["user"] == now
    assert now in ledger_messages(done, Disposition.TAKEN)["web.user"]
    assert {*ledger_messages(done, Disposition.ASKS)} == {"web"}


@pytest.mark.parametrize(
    "letters", [string.ascii_uppercase + "234567", string.ascii_lowercase + string.digits]
)
def test_long_single_case_keys_look_random(letters):
    chance = random.Random(1)
    keys = ["".join(chance.choices(letters, k=20)) for _ in range(2000)]
    assert [each for each in keys if random_words(each) != [each]] == []
    assert not random_words("AllowOverrideDirective ASPNETCORE_FORWARDEDHEADERS 10000000000000000000000")


@pytest.mark.parametrize(("more", "length", "most"), [("", 12, 5), ("", 16, 1), ("-_", 22, 1)])
def test_mixed_case_keys_rarely_pass_for_words(more, length, most):
    chance, letters = random.Random(1), string.ascii_letters + string.digits + more
    keys = ["".join(chance.choices(letters, k=length)) for _ in range(3000)]
    assert len([each for each in keys if not random_words(each)]) <= most
    assert not random_words("MaxRAMPercentage PostgreSQLDialect preferIPv4Stack UseConcMarkSweepGC")
    assert not random_words("--certificatesresolvers.a.acme.tlschallenge=true")


def test_base64_in_a_url_path_is_fully_replaced(app):
    chance = random.Random(1)
    keys = [b64encode(chance.randbytes(32)).decode() for _ in range(60)]
    variables = ", ".join(f"A{index}: 'https://h.net/{key}'" for index, key in enumerate(keys))
    written = app(f"environment: {{{variables}}}").module["containers"]["web"]["env-file"]["env"]
    assert [each for each in written.values() if not each.startswith("https://h.net/${")] == []
    assert [each for each in written.values() if not each.endswith(":value}")] == []


@pytest.mark.parametrize("key", [PEM, '{"type": "GMCANARY1"}', "eyJGMCANARY1.abc.def"])
@pytest.mark.parametrize("more", ["", "environment: {KEY_FILE: /run/secrets/key}"])
def test_secret_file_that_cannot_be_generated_is_supplied(app, key, more):
    done = app(f"secrets: [key], {more}", "secrets: {key: {file: ./key}}", {"key": key})
    asked = done.module["requires"]["key"]
    assert (asked.get("source"), "lines" in asked) == ("operator", key == PEM)


def test_variable_that_cannot_be_generated_is_supplied(app):
    done = app("environment: {JWT_KEY: '${KEY}'}", files={"__env": f"KEY='{PEM}'"})
    assert [each.get("source") for each in done.module["requires"].values()].count("operator") == 1


@pytest.mark.parametrize(("size", "now"), [("1.5g", "1536m"), ("0.5G", "512m"), ("2.0g", "2g")])
def test_a_size_keeps_its_fraction(app, size, now):
    assert app(f"mem_limit: {size}").module["containers"]["web"]["limits"] == {"memory": now}


@pytest.mark.parametrize(
    "setting",
    [
        "ulimits: {nofile: '${N}'}",
        "ulimits: {nofile: -1}",
        "stop_grace_period: 1.2.3s",
        "stop_signal: '${S}'",
        "cap_add: ['${C}']",
    ],
)
def test_invalid_setting_is_left_out(app, setting):
    done = app(setting)
    assert len(done.ledger.with_outcome(Disposition.LEFT)) == 1 and not refusals_for(done, values=NAMED)


def test_relative_path_without_a_dot_is_not_a_volume(app, folder):
    (folder / "data/blob").mkdir(parents=True)
    done = app("volumes: ['data/blob:/blob']", files={"data/blob/1": "x"})
    assert f"--place blob={folder}/data/blob" in [each.command for each in done.ledger.entries]


def test_a_mount_that_a_variable_makes_read_only_stays_so(app):
    done = app("volumes: [{type: volume, source: a, target: /a, read_only: '${RO:-true}'}]")
    assert done.module["containers"]["web"]["mounts"]["/a"] == {"from": "a", "read-only": True}


@pytest.mark.parametrize("test", ["curl -s localhost_", "curl -f localhost_ && test -e /ready"])
def test_health_check_without_an_equivalent_stays_a_command(app, test):
    done = app(f"healthcheck: {{test: '{test.replace('localhost_', 'http://localhost/')}'}}")
    assert "command" in done.module["containers"]["web"]["health"]


@pytest.mark.parametrize(
    ("text", "routed"),
    [
        ("vpn: {image: a/b, ports: ['51820:51820/udp']}", []),
        ("minio: {image: minio/minio}, minio-init: {image: a/b, depends_on: [minio]}", ["minio"]),
        (f"app: {{image: a/b, ports: ['80:80']}}, x: {{image: a/b, {depends_on_completion('app')}}}", ["x"]),
        (
            "box: {image: a/b, healthcheck: {test: 'curl -f http://localhost:81'}}, "
            "tidy: {image: a/b, depends_on: [box]}",
            ["box"],
        ),
        ("core: {image: a/b}, hand: {image: a/b, volumes: ['/run/docker.sock:/docker.sock']}", ["core"]),
    ],
)
def test_only_serving_containers_get_a_route(folder, text, routed):
    done = draft_compose(folder, f"services: {{{text}}}")
    assert [
        name for name, each in done.module["containers"].items() if "http" in each.get("publish", ())
    ] == routed
    assert ("web" in done.module["requires"]) == bool(routed)


def test_restart_on_failure_needs_review(app):
    assert "whenever it exits" in ledger_messages(app(load="restart: on-failure"), Disposition.ASKS)["load"]


def test_network_changes_are_reported(app):
    done = app("network_mode: 'service:vpn'", vpn="ports: ['${SMTP}:25']")
    assert "VPN" in ledger_messages(done, Disposition.LEFT)["web.network_mode"]
    assert "an allocated port number" in ledger_messages(done, Disposition.ASKS)["vpn.ports"]


def test_capabilities_are_one_question(app):
    asked = app("cap_add: [CHOWN, SETUID]").ledger.with_outcome(Disposition.ASKS)
    assert [each.command for each in asked if each.command] == ["--grant cap:CHOWN --grant cap:SETUID"]


def test_added_service_is_formatted_as_in_a_first_import(app):
    first, later = initial_files(app()), app(more="restart: always, environment: {A: b}")
    assert reimport_files(later, first)[0]["module.yaml"] == initial_files(later)["module.yaml"]


@pytest.mark.parametrize("key", ["profiles", "depends_on", "cap_add", "tmpfs", "dns", "links"])
def test_empty_list_has_no_effect(app, key):
    done = app(f"{key}: []")
    assert done.module == app().module and not ledger_messages(done, Disposition.LEFT)
