"""`gitmesh add` with real git, directories as nodes, and a TLS server as the edge."""

from __future__ import annotations

import json
import os
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from click.testing import CliRunner, Result

from gitmesh.app.log import interruption_effect
from gitmesh.app.nodes.site import Site, first_login
from gitmesh.app.remote.waker import Waker
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expectation import SiteAnswer
from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.core.model.behind_proxy import PROBE_HEADER, PROBE_OK
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.host.runtimes.files import FilesRuntime
from tests.cli.mesh_setup import gitmesh
from tests.deploy.operators import appoint_approvers
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

NOTES = """\
module: notes
requires:
  web:   {module: route, upstream: '${http:address}'}
  admin: {module: secret, takes: first-start}
  http:  {host: port, listens: 80}
containers:
  notes:
    image: docker.io/library/notes:1@sha256:DIGEST
    env: {PASSWORD_FILE: {file: '${admin:value}'}}
    publish: [http]
""".replace("DIGEST", "a" * 64)
ADD_NOTES = ("notes", "--node", "delphi", "--yes")


class PageHandler(BaseHTTPRequestHandler):
    code, mark = 200, PROBE_OK

    def do_GET(self) -> None:
        self.send_response(self.code)
        if self.mark:
            self.send_header(PROBE_HEADER, self.mark)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Serve TLS for notes.example.org and 10.7.0.13, block other hosts, and yield the certificate."""
    file, key = tmp_path / "site.crt", tmp_path / "site.key"
    made = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=notes -addext"
    more = ["subjectAltName=DNS:notes.example.org", "-out", str(file), "-keyout", str(key)]
    subprocess.run([*made.split(), *more], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file, key)
    connect = socket.create_connection

    def led(address: tuple[str, int], *more: Any, **options: Any) -> socket.socket:
        if address not in (("notes.example.org", 443), ("10.7.0.13", 443)):
            raise socket.gaierror if address[1] == 443 else ConnectionRefusedError
        return connect(("127.0.0.1", server.server_port), *more, **options)

    with HTTPServer(("127.0.0.1", 0), PageHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setattr(socket, "create_connection", led)
        yield file
        server.shutdown()


@pytest.fixture
def mesh(world: World, certificate: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    """Return a mesh with an uncommitted `notes` module that deploys and pulls while `add` sleeps.

    The fake ssh reverses the output of `reveal`, so the canary does not detect a leak.
    """
    world.write("modules/notes/module.yaml", NOTES)
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    git(world.mesh, "commit", "-qm", "Follow the copy", "mesh.yaml")
    git(world.mesh, "push", "-q", "origin", "main")
    rounds = iter(range(4))
    monkeypatch.setattr(Waker, "wait", lambda *_: (next(rounds), world.deploy(), world.pull("delphi")))
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    there = f'{sys.executable} -m gitmesh "$1" --root {world.root("delphi")}'
    programs = {
        "ssh": '[ "$1" = -G ] && exec echo hostname 192.0.2.1; '
        'until [ "$1" = -- ]; do shift; done; [ "$2" = delphi ] || exit 255; exec sh -c "$3"',
        "systemctl": "true",
        "gitmesh": f'{there} "$2" "$3" "$4" "$5" "$6" | rev',
        "id": "echo 0",
    }
    for name, text in programs.items():
        write_script(world.folder / "bin" / name, text)
    monkeypatch.setenv("PATH", f"{world.folder / 'bin'}:{os.environ['PATH']}")
    return world


def write_script(file: Path, text: str) -> None:
    file.parent.mkdir(exist_ok=True)
    file.write_text(f"#!/bin/sh\n{text}\n")
    file.chmod(0o755)


def add(world: World, *words: str, code: int = 0) -> Result:
    done = gitmesh("add", *words, "--repo", world.mesh)
    assert done.exit_code == code, (done.output, done.exception)
    return done


def add_json(world: World, *words: str, code: int = 0) -> Any:
    parsed = json.loads(add(world, *words, "--format", "json", code=code).stdout)
    schema = json.loads((asset("schemas") / "added.json").read_text())
    jsonschema.validate(parsed, schema | {"additionalProperties": code != 0})
    return parsed


def last_pushed_commit(world: World, branch: str = "main") -> list[str]:
    return git(world.bare, "show", "--name-only", "--format=%s", branch).split()


@pytest.mark.system
def test_prints_address_user_and_password_once(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    mesh.edit("mesh.yaml", ["timezone"], "UTC")
    git(mesh.mesh, "add", "mesh.yaml")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    git(mesh.mesh, "config", "user.useConfigOnly", "true")
    done = add(mesh, "notes@delphi", "--yes")
    output = done.stdout
    assert last_pushed_commit(mesh) == [
        "Add",
        "notes@delphi",
        "assignments/delphi/notes.yaml",
        "modules/notes/module.yaml",
    ]
    assert git(mesh.mesh, "status", "--short") == "M  mesh.yaml" and "stay uncommitted: mesh.yaml" in output
    assert "main is" in done.stderr and "main is" not in output
    assert "  notes@delphi: new, at https://notes.example.org" in output and "open-port" not in output
    assert not any(each in output for each in ("record", "because of", "tentative"))
    *_, user, password, _, ending = (each.split() for each in output.splitlines())
    assert (user, ending[-1]) == (["user", "admin"], "https://notes.example.org")
    given = [
        each.read_text() for each in mesh.root("delphi").glob("run/gitmesh/secrets/**/*") if each.is_file()
    ]
    assert password[1][::-1] in given
    again = add_json(mesh, "notes")
    assert (again["result"], again["password"]) == ("running", None)
    assert again["next"][0].startswith("gitmesh reveal notes@delphi.admin --now")


def test_resumes_after_interrupt_and_suggests_ssh_host(mesh: World) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Waker, "wait", interrupt)
        add(mesh, *ADD_NOTES, code=1)
    assert "to resume waiting: gitmesh add notes" in interruption_effect()
    commit = git(mesh.bare, "rev-parse", "main")
    parsed = add_json(mesh, "notes", "--on", "nowhere")
    assert parsed["password"] is None and "--on root@ADDRESS" in parsed["next"][0]
    assert add_json(mesh, "notes", "--no-password")["password"] is None
    assert add_json(mesh, "notes")["password"]
    assert git(mesh.bare, "rev-parse", "main") == commit


def test_failure_ends_wait_with_cause_and_rollback(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "is not ready after 0 min" in add(mesh, *ADD_NOTES, "--wait", "0", code=1).stderr
    files = iter(["assignments/sparta/nothing.yaml"])
    monkeypatch.setattr(Waker, "wait", lambda *_: (mesh.write(next(files), "{}\n"), mesh.commit_push()))
    output = add(mesh, "notes", code=1).stderr
    assert (
        "cannot become ready" in output
        and "does not resolve" in output
        and "gitmesh remove notes@delphi" in output
    )


def test_stops_after_push_if_approval_is_required(mesh: World) -> None:
    appoint_approvers(mesh)
    parsed = add_json(mesh, *ADD_NOTES)
    assert (parsed["result"], parsed["next"][0]) == ("awaits-approval", "gitmesh approve")
    assert last_pushed_commit(mesh)[:2] == ["Add", "notes@delphi"]


def test_prompts_for_node_and_value_and_can_be_declined(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gitmesh.cli.commands.add.is_interactive", lambda: True)
    asks = NOTES.replace(
        "requires:", "requires:\n  title: {operator: {type: string, description: A heading.}}"
    )
    mesh.write("modules/notes/module.yaml", asks.replace("env: {", "env: {TITLE: '${title:value}', "))
    done = CliRunner().invoke(cli, ["add", "notes", "--repo", str(mesh.mesh)], input="sparta\nOurs\nn\n")
    assert (
        "A heading.\nValue of `title`" in done.stdout
        and "to push: assignments/sparta/notes.yaml" in done.stdout
    )
    assert done.exit_code == 1 and git(mesh.mesh, "status", "--short") == "?? modules/notes/"


def test_missing_input_is_reported_before_writing(mesh: World) -> None:
    mesh.write("modules/notes/module.yaml", NOTES.replace("listens: 80", "number: 80, reach: public"))
    output = add(mesh, "notes", code=2).stderr
    assert "athens  suitable" in output and "delphi  unsuitable: " in output and "--node athens" in output
    assert "pass --yes" in add(mesh, "notes", "--node", "athens", code=2).stderr
    assert "--set acme=VALUE" in add(mesh, "caddy", "--node", "sparta", "--yes", code=3).stderr
    hosted = ("postgres-external", "--node=athens", "--set=host=db.example.org", "--set=login=admin", "--yes")
    assert "--secret password=FILE" in add(mesh, *hosted, code=3).stderr
    assert "did you mean `gitea`" in add(mesh, "gitae", code=2).stderr
    assert "gitmesh add nginx:TAG" in add(mesh, "nginx", code=2).stderr
    assert git(mesh.mesh, "status", "--short") == "?? modules/notes/"


def test_adds_shipped_module_to_outdated_clone(mesh: World) -> None:
    git(mesh.mesh, "rm", "-qr", "modules/redis", "contracts/redis.yaml")
    mesh.commit_push()
    git(mesh.mesh, "reset", "-q", "--hard", "HEAD^")
    assert "fast-forwarded" in add(mesh, "redis", "--node", "sparta", "--yes", "--wait", "0", code=1).stdout
    assert {"contracts/redis.yaml", "modules/redis/module.yaml"} < set(last_pushed_commit(mesh))


def test_other_commits_are_not_pushed_and_a_branch_waits_for_its_merge(mesh: World) -> None:
    git(mesh.mesh, "commit", "-q", "--allow-empty", "-m", "Mine")
    assert "not pushed yet:\n  Mine" in add(mesh, *ADD_NOTES, code=1).stderr
    git(mesh.mesh, "switch", "-qc", "mine")
    assert add_json(mesh, *ADD_NOTES)["next"][0] == "git push -u origin mine"
    assert last_pushed_commit(mesh)[0] == "Follow"


def test_a_refused_push_is_tried_again_and_a_protected_main_gets_a_branch(mesh: World) -> None:
    hook = mesh.bare / "hooks/update"
    write_script(hook, "echo not today; exit 1")
    assert "remote: not today" in add(mesh, *ADD_NOTES, code=1).stderr
    write_script(hook, '[ "$1" != refs/heads/main ] || { echo GH006: Protected branch; exit 1; }')
    result = add_json(mesh, *ADD_NOTES)
    assert result["result"] == "awaits-merge"
    assert result["connections"] and add_json(mesh, "notes") == result
    branch = result["pull_request"]["branch"]
    assert last_pushed_commit(mesh, branch)[:2] == ["Add", "notes@delphi"]
    assert git(mesh.mesh, "rev-parse", "HEAD") == git(mesh.bare, "rev-parse", "main")
    git(mesh.bare, "update-ref", "refs/heads/main", branch)
    assert add_json(mesh, "notes")["password"]


@pytest.mark.system
def test_deleted_and_squashed_branches_do_not_block_later_pull_requests(mesh: World) -> None:
    git(mesh.mesh, "add", "modules/notes")
    git(mesh.mesh, "commit", "-qm", "Import")
    git(mesh.mesh, "push", "-q", "origin", "main")
    link = "https://git.example.org/acme/mesh/pulls/new/branch"
    write_script(mesh.bare / "hooks/update", f"echo '  {link}'")
    first = add_json(mesh, *ADD_NOTES, "--pr")["pull_request"]
    assert first["url"] == link
    git(mesh.bare, "branch", "-D", first["branch"])
    branch = add_json(mesh, *ADD_NOTES, "--pr")["pull_request"]["branch"]
    assert last_pushed_commit(mesh, branch)[:2] == ["Add", "notes@delphi"]
    git(mesh.mesh, "merge", "--squash", f"origin/{branch}")
    git(mesh.mesh, "commit", "-qm", "Squash")
    git(mesh.mesh, "revert", "--no-edit", "HEAD")
    git(mesh.mesh, "push", "-q", "origin", "main")
    again = add_json(mesh, *ADD_NOTES, "--pr")["pull_request"]["branch"]
    assert git(mesh.bare, "rev-parse", f"{again}^") == git(mesh.mesh, "rev-parse", "HEAD")


def test_only_local_names_may_have_untrusted_certificates(
    certificate: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    public, local = (
        Site(f"notes.{each}", "caddy@delphi", "10.7.0.13") for each in ("example.org", "internal")
    )
    assert "no valid certificate" in public.visit().detail
    found = local.visit()
    assert (found.answer, found.untrusted, found.unresolved) == (SiteAnswer.VERIFIED, True, True)
    assert "does not resolve" in Site("other.example.org", "caddy@delphi", "10.7.0.13").visit().detail
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    monkeypatch.setattr(PageHandler, "code", 502)
    assert public.visit().answer is SiteAnswer.ERROR
    monkeypatch.setattr(PageHandler, "mark", "the proxy is not listed")
    assert public.visit().answer is SiteAnswer.REJECTED
    monkeypatch.setattr(PageHandler, "mark", "")
    assert public.visit().answer is SiteAnswer.UNREACHED
    monkeypatch.setattr(PageHandler, "code", 200)
    assert public.visit().answer is SiteAnswer.ANONYMOUS


@pytest.mark.parametrize(
    ("module", "user"), [("gitea", "admin"), ("miniflux", "admin"), ("umami", "admin"), ("vaultwarden", None)]
)
def test_shipped_modules_declare_first_user(settled: World, module: str, user: str | None) -> None:
    file = {f"assignments/delphi/{module}.yaml": b"values: {web.name: new.example.org}\n"}
    resolution, _ = open_mesh(settled.mesh).with_files(file).resolve()
    assert first_login(resolution, f"{module}@delphi") == (user, f"{module}@delphi.admin")


def test_site_and_user_follow_the_route(settled: World) -> None:
    files = {
        "modules/notes/module.yaml": NOTES.encode() + b"admin-user: 'owner@${web:name}'\n",
        "assignments/delphi/notes.yaml": b"values: {web.name: new.example.org, web.path: /notes}\n",
    }
    resolution, refusals = open_mesh(settled.mesh).with_files(files).resolve()
    site = Site.of(resolution, "notes@delphi")
    assert not refusals and site and site.url == "https://new.example.org/notes"
    assert first_login(resolution, "notes@delphi")[0] == "owner@new.example.org"


def test_secret_that_the_vault_rejects_is_named_and_can_be_replaced(mesh: World) -> None:
    mesh.write("modules/notes/module.yaml", NOTES.replace("takes: first-start", "source: operator"))
    (file := mesh.folder / "password").write_text("a-password-of-ordinary-length\n")
    hand = ("hand", "--new", "notes@delphi.admin", "--file", file, "--repo", mesh.mesh)
    assert "--strip-newline" in gitmesh(*hand).output
    add(mesh, *ADD_NOTES, "--wait=0", code=1)
    mesh.deploy()
    mesh.pull("delphi")
    assert "gitmesh hand notes@delphi.admin" in add(mesh, *ADD_NOTES, "--wait=0", code=1).stderr
    assert "--strip-newline" not in gitmesh(*hand, "--strip-newline").output
    add(mesh, *ADD_NOTES, "--no-password")
    assert git(mesh.mesh, "rev-parse", "origin/deploy") == git(mesh.bare, "rev-parse", "deploy")


def test_responding_site_is_not_ready_until_its_init_job_ends(mesh, monkeypatch):
    waits = []
    monkeypatch.setattr(FilesRuntime, "obstacles", lambda *_: waits)
    add(mesh, *ADD_NOTES, "--no-password")
    waits.append(Condition("notes@delphi", Reason.AWAITS_JOB, "is waiting", Severity.WAITING))
    mesh.pull("delphi")
    add(mesh, *ADD_NOTES, "--no-password", "--wait=0", code=1)
    waits.clear()
    mesh.pull("delphi")
    add(mesh, *ADD_NOTES, "--no-password", "--wait=0")


def test_running_service_is_not_ready_until_its_site_responds(mesh, monkeypatch):
    add(mesh, *ADD_NOTES, "--no-password")
    monkeypatch.setattr(PageHandler, "code", 502)
    add(mesh, *ADD_NOTES, "--no-password", "--wait=0", code=1)
    monkeypatch.setattr(PageHandler, "code", 200)
    add(mesh, *ADD_NOTES, "--no-password", "--wait=0")
