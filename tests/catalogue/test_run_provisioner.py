"""`gitmesh catalogue lint --run-provisioner`, with the guide's script and faulty variants of it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import jsonschema
import pytest
from click.testing import CliRunner

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from tests.authoring.guide import documented_examples
from tests.mac import create_mac
from tests.template import TEMPLATE

SCRIPT, MODULE, CONTRACT = "modules/desk/provision.sh", "modules/desk/module.yaml", "contracts/ticket.yaml"
STEPS = ["create", "repeat", "rotate", "rotate-admin", "remove", "purge"]
RUN = ("--run-provisioner", "desk")
ISSUE_TOKEN = 'od -An -N16 -tx1 /dev/urandom | tr -d " \\n" | tee "$input/answer/token" > "$input/secret"'
ISSUING = [
    (CONTRACT, "by: vault", "by: provider"),
    (MODULE, "answers: [id]", "answers: [id, token]"),
    (SCRIPT, 'store secret "$token"', f'{ISSUE_TOKEN}; store secret "$token"'),
]


@pytest.fixture
def data(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    monkeypatch.setenv("DESK_DATA", str(tmp_path / "data"))
    return tmp_path / "data"


def catalogue(data, *edits):
    (files,) = (each for each in documented_examples("how-to/providers.md") if SCRIPT in each)
    files["contracts/secret.yaml"] = (TEMPLATE / "contracts/secret.yaml").read_bytes()
    for path, old, new in edits:
        assert old.encode() in files[path]
        files[path] = files[path].replace(old.encode(), new.encode())
    folder = data.with_name("catalogue")
    for path, blob in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(blob)
    return folder


def lint(folder, *arguments, code=0):
    done = CliRunner().invoke(cli, ["catalogue", "lint", str(folder), "--format", "json", *arguments])
    assert done.exit_code == code, (done.output, done.exception)
    assert "GMCANARY" not in done.output
    result = json.loads(done.stdout)
    if code != 2:
        jsonschema.validate(result, json.loads((asset("schemas") / "linted.json").read_text()))
    return result


def test_the_program_runs_only_on_request(data):
    assert "provisioner" not in lint(catalogue(data))
    assert not list(data.iterdir())


@pytest.mark.parametrize(
    ("edits", "skipped"),
    [([], ""), ([(CONTRACT, "rotation: two", "rotation: in-place")], ""), (ISSUING, "repeat")],
    ids=["guide", "in-place", "issued"],
)
def test_a_correct_program_passes_and_leaves_no_consumer(data, edits, skipped):
    result = lint(catalogue(data, *edits), *RUN)
    assert [each["step"] for each in result["provisioner"]] == [each for each in STEPS if each != skipped]
    assert result["warnings"] == [] and not list(data.glob("*/*"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("step", "old", "new"),
    [
        ("create", 'cp "$space/id"', "echo nonsense >"),
        ("create", '[ -d "$data" ]', "false"),
        ("repeat", '[ -s "$space/id" ]', "false"),
        ("rotate", 'retire) rm -f "$token"', "retire) true"),
        ("rotate", 'store secret "$token"', 'rm -f "$data"/tokens/*; store secret "$token"'),
        ("rotate-admin", 'matches admin/value "$data/admin" || matches', "matches"),
        ("remove", "remove) ;;", 'remove) rm -rf "$space" ;;'),
        ("purge", 'purge) rm -rf "$space"', "purge) false"),
    ],
)
def test_a_faulty_program_is_refused_at_its_step(data, step, old, new):
    result = lint(catalogue(data, (SCRIPT, old, new)), *RUN, code=3)
    assert result["provisioner"][-1] == {"contract": "ticket", "step": step, "passed": False}
    assert [(each["code"], each["at"]["file"]) for each in result["refusals"]] == [
        ("provides-mismatch", MODULE)
    ]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("step", "old", "new"),
    [
        ("remove", "remove) ;;", 'remove) rm -f "$data"/tokens/* ;;'),
        ("purge", 'purge) rm -rf "$space"', 'purge) rm -rf "$data/spaces"'),
        ("purge", 'purge) rm -rf "$space"', 'purge) rm -rf "$space"*'),
    ],
)
def test_harming_another_consumer_is_refused(data, step, old, new):
    result = lint(catalogue(data, (SCRIPT, old, new)), *RUN, code=3)
    assert result["provisioner"][-1] == {"contract": "ticket", "step": step, "passed": False}
    assert not list(data.glob("*/*"))


@pytest.mark.parametrize(
    ("edits", "values"),
    [
        ([], ("--value", "space=mine")),
        (
            [
                (CONTRACT, "fields:", "asks: {name: {type: string, default: a}}\nunique: [name]\nfields:"),
                (SCRIPT, "serves/space", "asks/name"),
            ],
            (),
        ),
        (
            [
                (CONTRACT, "  space: {", "  space: {type: string, derived: '{room}'}\n  room: {"),
                (MODULE, " space: ", " room: "),
            ],
            (),
        ),
    ],
    ids=["given", "unique", "renamed"],
)
@pytest.mark.system
def test_each_consumer_gets_its_own_name(data, edits, values):
    lint(catalogue(data, *edits), *RUN, *values)
    assert not list(data.glob("*/*"))


@pytest.mark.integration
@pytest.mark.parametrize(("check", "code", "kind"), [("none", 0, "warnings"), ("redis", 3, "refusals")])
def test_ignoring_begins_is_refused_if_consumers_have_data(data, check, code, kind):
    edits = (SCRIPT, '[ "$(cat "$input/begins")" = yes ]', "true"), (CONTRACT, "none", check)
    found = lint(catalogue(data, *edits), *RUN, code=code)[kind]
    assert [each["code"] for each in found] == ["provides-mismatch"]


def test_values_and_the_password_reach_the_program(data):
    record = 'cat "$input/asks/seats" "$input/serves/host" "$input/serves/port" > "$data/seen"'
    folder = catalogue(
        data,
        (CONTRACT, "fields:", "asks: {seats: {type: integer}}\nfields:"),
        ("modules/notes/module.yaml", "{module: ticket}", "{module: ticket, seats: 1}"),
        (SCRIPT, "    ensure)\n", f"    ensure)\n{record}\n"),
    )
    for wrong in ((), ("--value", "seats=many"), ("--value", "seat=1")):
        lint(folder, *RUN, *wrong, code=2)
    assert not list(data.iterdir())
    password = data.with_name("password")
    password.write_text("GMCANARY-admin\n")
    for _ in range(2):  # the first run restores the password
        lint(folder, *RUN, "--value", "seats=7", "--value", "host=:desk:", "--admin-file", str(password))
    password.unlink()
    assert (data / "seen").read_text() == "7:desk:8080"


@pytest.mark.parametrize("arguments", [("--run-provisioner", "notes"), ("--value", "a=b")])
def test_invalid_options_run_nothing(data, arguments):
    lint(catalogue(data), *arguments, code=2)
    assert not list(data.iterdir())


@pytest.mark.integration
@pytest.mark.parametrize("is_mac", [False, True])
def test_an_interrupt_stops_the_program_and_deletes_its_files(data, is_mac):
    launcher = [create_mac(data.with_name("mac"), ["sha256sum"])] if is_mac else []
    hang = 'sleep 100 & echo "$! $input $0" > "$data/new"; mv "$data/new" "$data/started"; wait'
    folder = catalogue(data, (SCRIPT, "case $verb in", f"{hang}\ncase $verb in"))
    command = [*launcher, sys.executable, "-m", "gitmesh", "catalogue", "lint", folder, *RUN]
    with subprocess.Popen(command) as process:
        while not (data / "started").exists():
            assert process.poll() is None
            time.sleep(0.05)
        os.kill(process.pid, signal.SIGTERM)
    assert process.returncode == 130
    child, *paths = (data / "started").read_text().split()
    assert not any(Path(each).exists() for each in (*paths, f"/proc/{child}/cwd"))
