"""`gitmesh set --from-file`."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.keys.development_values import production_warnings
from gitmesh.app.workspace import checkout
from gitmesh.app.workspace.arguments import parse_value
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.composefile.read.load import read_lone_env_file
from gitmesh.composefile.secrets.lone_variables import may_be_secret
from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.cli.small_mesh import write_mesh

APP = """\
module: app
requires:
  database: {module: postgres-database}
containers:
  web:
    image: docker.io/example/app:1.0@sha256:…
    env: {PORT: '8000', DATABASE_HOST: '${database:host}', DB_PASSWORD_FILE: {file: '${database:password}'}}
"""
KEY = "-----BEGIN PRIVATE KEY-----\nGMCANARY\n-----END PRIVATE KEY-----"
UNTIDY = f"""\
# comment
export TZ = UTC
TZ=Europe/Berlin\t# the last one counts

EMPTY= # fill in
COLOR=#fff
NAME='a $b' # comment
TITLE="say \\"${{TZ}}\\""
KEY="{KEY}"
"""


@pytest.fixture(autouse=True)
def _unprotected(monkeypatch):
    monkeypatch.setattr("gitmesh.host.node.memory.protect_process_memory", lambda: None)


@pytest.fixture
def mesh(tmp_path):
    return write_mesh(tmp_path / "mesh", modules__app__module=APP, assignments__athens__app="")


def load(mesh, service, text, *options):
    file = mesh.parent / ".env"
    file.write_text(text)
    done = gitmesh("set", service, "--from-file", file, "--repo", mesh, *options)
    file.unlink()
    assert "GMCANARY" not in done.output
    return done


def outcomes(mesh, service, text, *options):
    result = validated_json("edited", load(mesh, service, text, "--format=json", *options))
    return {each["name"]: each["outcome"] for each in result["variables"]}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_untidy_file_reads_like_a_clean_one(tmp_path, encoding, newline):
    (tmp_path / ".env").write_text(UNTIDY, encoding, newline=newline)
    problems = []
    found = {name: each.text for name, each in read_lone_env_file(tmp_path / ".env", problems).items()}
    (tmp_path / ".env").unlink()
    assert not problems
    assert found == {
        "TZ": "Europe/Berlin",
        "EMPTY": "",
        "COLOR": "#fff",
        "NAME": "a $b",
        "TITLE": 'say "Europe/Berlin"',
        "KEY": KEY,
    }


@pytest.mark.parametrize(
    "line",
    [
        *("DB_PASSWORD=abc", "API_KEY=123456", "SECRET=/tulip", "ADMIN_PIN=1234", "SOMETHING=tulip"),
        *("HOOK_URL=https://ntfy.example.org/tulip", "SENTRY_DSN=https://abc@example.org/1"),
        *("CACHE_URL=redis://:tulip@cache", "API_URL=https://example.org?k=tulip"),
        "CLIENT_ID=9f8e7d6c5b4a39281706f5e4",
        *("ADMIN_PIN=123", "DB_PASSWORD_PROD=12345", "AUTH_HEADER=Bearer tulip", "BASIC_AUTH=ann:1234"),
        *("SMTP_SERVER=ann:tulip@mail", "ADMIN_LOGIN=ann:tulip", "PING_URL=ntfy.example.org/tulip"),
        *("WEBHOOK_URL=https://tulip.example.org", "ALERTS=ntfy://tulip", "PASSWORD_FILE=tulip"),
    ],
)
def test_doubtful_value_is_encrypted(line):
    assert may_be_secret(*line.split("=", 1))


@pytest.mark.parametrize(
    "line",
    [
        *("NODE_ENV=production", "WORKERS=4", "TZ=Europe/Berlin", "SMTP_HOST=mail.example.org"),
        *("REQUIRE_PASSWORD=true", "ORIGINS=https://a.example.org,https://b.example.org", "TOKEN="),
        *("TOKEN_TTL=3600", "KEY_FILE=./key.pem", "LOG_TO_FILE=true", "CACHE_HOST=cache:6379"),
    ],
)
def test_evident_setting_stays_plain(line):
    assert not may_be_secret(*line.split("=", 1))


@pytest.mark.parametrize(
    "line",
    [
        *("GMCANARY is no assignment", 'A="GMCANARY', 'A="{"GMCANARY":1}"', "A=pa$$GMCANARY"),
        *("A=pa$GMCANARY", "A=pa$GMCANARY1", "1GMCANARY=x", "GMCANARYab", "GMCANARYab==", "GMCANARYabcdefg="),
        *("Logging:Level:Default=GMCANARY", "A=$(cat GMCANARY)", 'A="x:$(< GMCANARY)@y"'),
    ],
)
def test_unreadable_line_is_located_but_not_quoted(mesh, line):
    before = file_contents(mesh)
    done = load(mesh, "app", f"TZ=UTC\n{line}\n")
    assert done.exit_code == 2 and ".env:2:" in done.output
    assert file_contents(mesh) == before


def test_text_that_only_resembles_other_syntax_is_kept(tmp_path):
    lines = {"A='$(date)'": "$(date)", "B=x$(a9)z": "x$(a9)z", 'C="\\$(date)"': "$(date)", "D=a`b`": "a`b`"}
    lines |= {"E: a=b": "a=b", "F:https://a/?b=c": "https://a/?b=c", "G=echo $(date -u)": "echo $(date -u)"}
    (tmp_path / "file").write_text("\n".join(lines))
    problems = []
    found = [each.text for each in read_lone_env_file(tmp_path / "file", problems).values()]
    assert (found, problems) == ([*lines.values()], [])


def test_password_that_resembles_a_command_is_loaded_with_a_warning(mesh):
    lines = ("A=`GMCANARY` # b", "B=$(GMCANARY)x", "C=x$(<GMCANARY)y", "D='`GMCANARY`'", "E=a`GMCANARY$(")
    (file := mesh.parent / "passwords").write_text("\n".join(lines))
    problems, doubts = [], []
    assert read_lone_env_file(file, problems, doubts)["A"].text == "`GMCANARY`" and not problems
    file.unlink()
    assert [each.at.line for each in doubts] == [1, 2, 3] and "GMCANARY" not in str(doubts)


def test_later_file_wins_and_an_unchanged_first_value_hides_no_other(mesh):
    (first := mesh.parent / "first").write_text("A=1\nB=1\n")
    (second := mesh.parent / "second").write_text("B=2\nC=2\n")
    assert gitmesh("set", "app", "--from-file", first, "--from-file", second, "--repo", mesh).exit_code == 0
    assert gitmesh("set", "app", "env.A=1", "env.C=3", "--repo", mesh).exit_code == 0
    values = open_mesh(mesh).mesh.assignments["app@athens"].values
    assert values == {"env.A": "1", "env.B": "2", "env.C": "3"}
    for last in ("env.C=3", "env.C=4"):
        assert gitmesh("set", "app", "env.A=1", last, "--mesh", "--repo", mesh).exit_code == 0
    assert open_mesh(mesh).mesh.values["app"].mesh == {"env.A": "1", "env.C": "4"}


def test_value_too_long_for_linux_is_refused(mesh):
    before = file_contents(mesh)
    assert gitmesh("set", "app", "env.A=1", "env.B=" + "a " * 65536, "--repo", mesh).exit_code == 2
    assert file_contents(mesh) == before


@pytest.mark.parametrize(
    ("name", "value", "count"),
    [
        *(("DB", each, 1) for each in ("file:./dev.db?a=1", "sqlite:///app.db", "Data Source=a.db")),
        *(("DB", each, 0) for each in ("file:/data/app.db", "sqlite:////data/app.db", "/data/a.sqlite")),
        *(("APP_DEBUG", "true", 1), ("NODE_ENV", "development", 1), ("DEBUG", "false", 0)),
        *(("MODE", "GMCANARY", 1), ("MODE", "fast", 0), ("DB_HOST", "shop.db", 0)),
    ],
)
def test_development_values_get_a_warning_without_the_value(name, value, count):
    warnings = list(production_warnings({name: value}, {"MODE": "fast"}))
    assert len(warnings) == count and all(name in each and "GMCANARY" not in each for each in warnings)


@pytest.mark.parametrize("options", [(), ("--mesh",)])
def test_many_variables_are_written_at_once(mesh, monkeypatch, options):
    loads = Mock(wraps=checkout.load_or_refuse)
    monkeypatch.setattr(checkout, "load_or_refuse", loads)
    for numbers, value in ((range(20), "4"), (range(10, 30), "true")):
        load(mesh, "app", "".join(f"N{each}={value}\n" for each in numbers), *options)
    assert loads.call_count < 20
    loaded = open_mesh(mesh).mesh
    values = loaded.values["app"].mesh if options else loaded.assignments["app@athens"].values
    assert [*values.items()] == [(f"env.N{each}", "4" if each < 10 else "true") for each in range(30)]


def test_variables_of_the_module_are_kept_and_a_second_load_changes_nothing(mesh):
    text = "TZ=UTC\nPORT=3000\nDATABASE_HOST=localhost\nDB_PASSWORD=GMCANARY\nLOG_FILE=app.log\n"
    skipped = dict.fromkeys(("PORT", "DATABASE_HOST", "DB_PASSWORD"), "skipped")
    assert outcomes(mesh, "app", text) == {"TZ": "plain", "LOG_FILE": "plain", **skipped}
    assert open_mesh(mesh).mesh.assignments["app@athens"].values == {
        "env.TZ": "UTC",
        "env.LOG_FILE": "app.log",
    }
    before = file_contents(mesh)
    assert outcomes(mesh, "app", text) == {"TZ": "unchanged", "LOG_FILE": "unchanged", **skipped}
    assert file_contents(mesh) == before


@pytest.mark.integration
@pytest.mark.in_process_git
def test_usual_lines_of_frameworks_load(world):
    text = r"""
APP_NAME="My Shop"
MAIL_FROM_NAME="${APP_NAME}"
REDIS_PASSWORD=null
AWS_BUCKET=
VITE_BUCKET="${AWS_BUCKET}"
APP_KEY=base64:GMCANARY+a/b=
SECRET_KEY='django-insecure-GMCANARY$x#(=a "b\c'
DB_PASS=abc
DB_NAME=shop-${DB_PASS}
FIREBASE_KEY="GMCANARY\nline\n"
"""
    result = validated_json("edited", load(world.mesh, "gitea", text, "--format=json"))
    encrypted = {each["name"] for each in result["variables"] if each["outcome"] == "encrypted"}
    assert encrypted == {"APP_KEY", "SECRET_KEY", "DB_PASS", "DB_NAME", "FIREBASE_KEY"}
    assert result["result"] == "resolved"
    values = open_mesh(world.mesh).mesh.assignments["gitea@athens"].values
    assert [values[f"env.{name}"] for name in ("MAIL_FROM_NAME", "REDIS_PASSWORD", "VITE_BUCKET")] == [
        "My Shop",
        "null",
        "",
    ]


def test_earlier_choices_of_the_operator_hold(mesh):
    gitmesh("set", "app", "env.PORT=9000", "env.FLOWER=tulip", "--repo", mesh)
    assert outcomes(mesh, "app", "PORT=3000\nFLOWER=tulip\n") == {"PORT": "plain", "FLOWER": "unchanged"}


def test_destinations_on_localhost_and_build_variables_are_noted(mesh):
    text = "ALLOWED_HOSTS=.example.org,localhost\nSMTP_HOST=localhost\nVITE_PAGES=4\n"
    done = load(mesh, "app", text, "--format=json")
    noted = [each["name"] for each in validated_json("edited", done)["variables"] if each.get("note")]
    assert noted == ["SMTP_HOST", "VITE_PAGES"]


def test_certificates_may_have_windows_line_endings(mesh):
    module = APP.replace("requires:", "requires:\n  ca: {operator: {type: string, format: certificates}}")
    edited = open_mesh(mesh).with_files({"modules/app/module.yaml": module.replace("…", "a" * 64).encode()})
    pem = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----"
    typed = pem.replace("\n", "\r\n") + "\r"
    assert parse_value(edited.mesh, edited.mesh.modules["app"], "ca", typed) == pem


def test_heroku_table_names_the_readable_form(mesh):
    done = load(mesh, "app", "=== shop Config Vars\n\nTZ:  UTC\n")
    assert done.exit_code == 2 and "heroku config -s" in done.output


def test_shared_values(mesh):
    for outcome in ("plain", "unchanged"):
        assert outcomes(mesh, "app", "TZ=UTC\n", "--environment=staging") == {"TZ": outcome}
    assert open_mesh(mesh).mesh.values["app"].environments == {"staging": {"env.TZ": "UTC"}}


@pytest.mark.parametrize(
    ("text", "options"), [("# nothing\n", ()), ("A=1", ("env.B",)), ("A=1", ("--unset",))]
)
def test_misuse(mesh, text, options):
    assert load(mesh, "app", text, *options).exit_code == 2


@pytest.mark.integration
@pytest.mark.in_process_git
def test_secrets_reach_the_node_and_a_second_load_restarts_nothing(world, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    text = f'TZ=UTC\nA_B=GMCANARY-one\na__b=GMCANARY-two\nSITE_NAME=x-${{A_B}}\nKEY_FILE="{KEY}"\n'

    def deploy():
        world.commit_push()
        world.deploy()
        world.pull("delphi")
        world.pull("athens")
        with RootDir(world.root("athens")) as root:
            return StateStore(root).applied().assignments["gitea@athens"].digest

    encrypted = dict.fromkeys(("A_B", "a__b", "SITE_NAME", "KEY_FILE"), "encrypted")
    assert outcomes(world.mesh, "gitea", text) == {"TZ": "plain", **encrypted}
    assert not [path for path, blob in file_contents(world.mesh).items() if b"GMCANARY" in blob]
    first, names = deploy(), set(open_mesh(world.mesh).mesh.handed)
    files = (world.root("athens") / "run/gitmesh").rglob("*")
    delivered = {each.read_text() for each in files if each.is_file()}
    variables = "A_B=GMCANARY-one\nSITE_NAME=x-GMCANARY-one\na__b=GMCANARY-two\n"
    assert ({variables, KEY} <= delivered) is True
    shown = validated_json("shown", gitmesh("show", "gitea", "--root", world.root("athens"), "--format=json"))
    assert all([name] in shown["secrets"].values() for name in ("A_B", "KEY_FILE"))

    assert outcomes(world.mesh, "gitea", text) == {"TZ": "unchanged", **encrypted}
    assert (deploy(), set(open_mesh(world.mesh).mesh.handed)) == (first, names)

    later = outcomes(world.mesh, "gitea", "A_B=\nKEY_FILE=./key.pem\nSITE_NAME=notes\n")
    assert later == {"A_B": "skipped", "KEY_FILE": "skipped", "SITE_NAME": "encrypted"}
    assert outcomes(world.mesh, "gitea", "TZ=UTC\n", "--secret") == {"TZ": "encrypted"}


@pytest.mark.integration
@pytest.mark.in_process_git
def test_several_lines_reach_their_own_variable(world, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))

    def deploy():
        world.commit_push()
        world.deploy()
        world.pull("delphi")
        world.pull("athens")
        files = (world.root("athens") / "run/gitmesh").rglob("*.variable.*")
        return {each.suffix: each.read_text() for each in files}

    # An earlier release could pass several lines only in a file.
    words = ["set", "gitea", "env.OLD_FILE", "--secret", f"--repo={world.mesh}"]
    assert CliRunner().invoke(cli, words, input=KEY).exit_code == 0
    assert not deploy()

    assert load(world.mesh, "gitea", f'OLD="{KEY}"\nNEW="{KEY}"\nBELL="a\\nb\\a"\n').exit_code == 0
    words = ["set", "gitea", "env.TYPED", "--secret", f"--repo={world.mesh}"]
    assert CliRunner().invoke(cli, words, input="a\nb\a").exit_code == 3
    typed = CliRunner().invoke(cli, words, input=f"{KEY}\n")
    assert typed.exit_code == 0 and "GMCANARY" not in typed.output
    values = open_mesh(world.mesh).mesh.assignments["gitea@athens"].values
    assert {"env.OLD_FILE", "env.BELL_FILE"} <= values.keys() and "env.OLD" not in values
    assert (deploy() == {".NEW": KEY, ".TYPED": KEY}) is True

    assert load(world.mesh, "gitea", "NEW=GMCANARY\n").exit_code == 0
    assert [*deploy()] == [".TYPED"]
