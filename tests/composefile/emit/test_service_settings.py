"""Service settings keep their meaning, or the ledger explains the difference."""

import random
import string
from base64 import b64encode

import pytest
from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.common.words import random_words
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from gitmesh.composefile.reconcile.merge_edits import initial_files, reimport_files
from tests.composefile.drafts import (
    AnyImageRegistry,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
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


def done_by(part):
    return f"depends_on: {{{part}: {{condition: service_completed_successfully}}}}"


def test_jobs_that_wait_for_each_other_are_in_the_order_in_which_a_node_runs_them(app):
    done = app(
        done_by("fill"),
        fill=f"command: fill, {done_by('alter')}",
        alter=f"command: alter, {done_by('make')}",
        make="command: make, depends_on: [db]",
        db="restart: always",
    )
    jobs = done.module["jobs"]
    # A node runs jobs without `after` first, and each group in name order.
    order = sorted(jobs, key=lambda name: ("after" in jobs[name], name))
    assert [jobs[name]["command"] for name in order] == [["make"], ["alter"], ["fill"]]
    assert not ledger_messages(done, Disposition.LEFT) and not refusals_for(done, values=NAMED)
    assert "jobs run in name order" in ledger_messages(done, Disposition.TAKEN)["fill.depends_on"]


def test_jobs_in_a_circle_and_a_container_between_two_are_left_out(app):
    assert "a.depends_on" in ledger_messages(app(a=done_by("b"), b=done_by("a")), Disposition.LEFT)
    done = app(done_by("b"), b="depends_on: [api]", api=done_by("a"), a="depends_on: [db]", db="")
    assert list(ledger_messages(done, Disposition.LEFT)) == ["api.depends_on"]


@pytest.mark.parametrize(("user", "now"), [("${UID}:${GID}", "1000:1000"), ("${UID}:50", "1000:50")])
def test_a_user_that_only_the_shell_knew_is_not_asked(app, folder, user, now):
    done = app(f"user: '{user}', volumes: ['data:/data']")
    assert done.module["containers"]["web"]["user"] == now
    assert now in ledger_messages(done, Disposition.TAKEN)["web.user"]
    older = draft_module(
        load([folder / "compose.yaml"]),
        "app",
        replace(template_mesh().mesh, gitmesh=None),
        images=AnyImageRegistry(),
    )
    assert older.module["requires"]["data"]["owner"] == now
    assert {*ledger_messages(done, Disposition.ASKS), *ledger_messages(older, Disposition.ASKS)} == {"web"}


@pytest.mark.parametrize(
    "letters", [string.ascii_uppercase + "234567", string.ascii_lowercase + string.digits]
)
def test_every_long_key_of_one_case_is_in_doubt(letters):
    chance = random.Random(1)
    keys = ["".join(chance.choices(letters, k=20)) for _ in range(2000)]
    assert [each for each in keys if random_words(each) != [each]] == []
    assert not random_words("AllowOverrideDirective ASPNETCORE_FORWARDEDHEADERS 10000000000000000000000")


@pytest.mark.parametrize(("more", "length", "most"), [("", 12, 5), ("", 16, 1), ("-_", 22, 1)])
def test_a_key_of_both_cases_hardly_ever_passes_for_words(more, length, most):
    chance, letters = random.Random(1), string.ascii_letters + string.digits + more
    keys = ["".join(chance.choices(letters, k=length)) for _ in range(3000)]
    assert len([each for each in keys if not random_words(each)]) <= most
    assert not random_words("MaxRAMPercentage PostgreSQLDialect preferIPv4Stack UseConcMarkSweepGC")
    assert not random_words("--certificatesresolvers.a.acme.tlschallenge=true")


def test_no_part_of_base64_in_the_path_of_an_address_stays(app):
    chance = random.Random(1)
    keys = [b64encode(chance.randbytes(32)).decode() for _ in range(60)]
    variables = ", ".join(f"A{index}: 'https://h.net/{key}'" for index, key in enumerate(keys))
    written = app(f"environment: {{{variables}}}").module["containers"]["web"]["env-file"]["env"]
    assert [each for each in written.values() if not each.startswith("https://h.net/${")] == []
    assert [each for each in written.values() if not each.endswith(":value}")] == []


@pytest.mark.parametrize("key", [PEM, '{"type": "GMCANARY1"}', "eyJGMCANARY1.abc.def"])
@pytest.mark.parametrize("more", ["", "environment: {KEY_FILE: /run/secrets/key}"])
def test_a_file_of_secrets_that_no_draw_can_replace_is_handed_over(app, key, more):
    done = app(f"secrets: [key], {more}", "secrets: {key: {file: ./key}}", {"key": key})
    asked = done.module["requires"]["key"]
    assert (asked.get("source"), "lines" in asked) == ("operator", key == PEM)


def test_so_is_such_a_variable(app):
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
def test_a_setting_that_is_none_is_left_out(app, setting):
    done = app(setting)
    assert len(done.ledger.with_outcome(Disposition.LEFT)) == 1 and not refusals_for(done, values=NAMED)


def test_a_folder_without_its_dot_is_no_volume(app, folder):
    (folder / "data/blob").mkdir(parents=True)
    done = app("volumes: ['data/blob:/blob']", files={"data/blob/1": "x"})
    assert f"--place blob={folder}/data/blob" in [each.command for each in done.ledger.entries]


def test_a_mount_that_a_variable_makes_read_only_stays_so(app):
    done = app("volumes: [{type: volume, source: a, target: /a, read_only: '${RO:-true}'}]")
    assert done.module["containers"]["web"]["mounts"]["/a"] == {"from": "a", "read-only": True}


@pytest.mark.parametrize("test", ["curl -s localhost_", "curl -f localhost_ && test -e /ready"])
def test_a_check_that_the_node_would_judge_otherwise_stays_a_command(app, test):
    done = app(f"healthcheck: {{test: '{test.replace('localhost_', 'http://localhost/')}'}}")
    assert "command" in done.module["containers"]["web"]["health"]


@pytest.mark.parametrize(
    ("text", "routed"),
    [
        ("vpn: {image: a/b, ports: ['51820:51820/udp']}", []),
        ("minio: {image: minio/minio}, minio-init: {image: a/b, depends_on: [minio]}", ["minio"]),
        (f"app: {{image: a/b, ports: ['80:80']}}, x: {{image: a/b, {done_by('app')}}}", ["x"]),
        (
            "box: {image: a/b, healthcheck: {test: 'curl -f http://localhost:81'}}, "
            "tidy: {image: a/b, depends_on: [box]}",
            ["box"],
        ),
        ("core: {image: a/b}, hand: {image: a/b, volumes: ['/run/docker.sock:/docker.sock']}", ["core"]),
    ],
)
def test_no_route_leads_to_what_answers_nobody(folder, text, routed):
    done = draft_compose(folder, f"services: {{{text}}}")
    assert [
        name for name, each in done.module["containers"].items() if "http" in each.get("publish", ())
    ] == routed
    assert ("web" in done.module["requires"]) == bool(routed)


def test_what_is_only_started_again_after_a_failure_is_asked_about(app):
    assert "whenever it exits" in ledger_messages(app(load="restart: on-failure"), Disposition.ASKS)["load"]


def test_what_changes_for_a_network_is_said(app):
    done = app("network_mode: 'service:vpn'", vpn="ports: ['${SMTP}:25']")
    assert "VPN" in ledger_messages(done, Disposition.LEFT)["web.network_mode"]
    assert "an allocated port number" in ledger_messages(done, Disposition.ASKS)["vpn.ports"]


def test_capabilities_are_one_question(app):
    asked = app("cap_add: [CHOWN, SETUID]").ledger.with_outcome(Disposition.ASKS)
    assert [each.command for each in asked if each.command] == ["--grant cap:CHOWN --grant cap:SETUID"]


def test_a_service_that_comes_later_is_written_as_the_first_ones_are(app):
    first, later = initial_files(app()), app(more="restart: always, environment: {A: b}")
    assert reimport_files(later, first)[0]["module.yaml"] == initial_files(later)["module.yaml"]


@pytest.mark.parametrize("key", ["profiles", "depends_on", "cap_add", "tmpfs", "dns", "links"])
def test_an_empty_list_says_nothing(app, key):
    done = app(f"{key}: []")
    assert done.module == app().module and not ledger_messages(done, Disposition.LEFT)
