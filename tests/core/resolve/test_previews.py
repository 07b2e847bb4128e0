"""What the loader and resolver enforce for previews, however their files were written."""

import re

import pytest
from msgspec.structs import replace

from gitmesh.catalogue.bundled import release_files
from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.backup import BackupSettings
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.cache import Cache
from tests.cli.small_mesh import FILES as SMALL
from tests.core.resolve.test_crossings import HANDED

pytestmark = pytest.mark.rule("G19")
MODULE, STAGE, SSO = "modules/shop/module.yaml", "assignments/athens/stage.yaml", "modules/sso/module.yaml"
PREVIEW = "stage-pr-1@athens"
BUNDLED = ("contracts/", *(f"modules/{each}/" for each in ("caddy", "postgres", "sso", "gitmesh-vault")))
FILES = {
    **{
        path: re.sub(r"(?m)^(    image: [^@\s]+)$", rf"\1@sha256:{'0' * 64}", blob.decode())
        for path, blob in release_files().items()
        if path.startswith(BUNDLED)
    },
    "mesh.yaml": SMALL["mesh.yaml"] + "domain: example.org\n",
    "nodes/athens.yaml": "address: 10.7.0.11\n",
    MODULE: f"""\
module: shop
requires:
  database: {{module: postgres-database}}
  data: {{host: directory, owner: '0:0', mode: '0750'}}
  http: {{host: port, listens: 8000}}
  web: {{module: route, upstream: '${{http:address}}'}}
containers:
  web:
    image: ghcr.io/example/shop:1@sha256:{"1" * 64}
    env: {{DATABASE_FILE: {{file: '${{database:url}}'}}}}
    mounts: {{/data: data}}
    publish: [http]
""",
    "assignments/athens/gitmesh-vault.yaml": "holds: [mesh-vault]\n",
    "assignments/athens/caddy.yaml": "shared: true\nholds: [mesh-edge]\nvalues: {acme: ops@example.org}\n",
    "assignments/athens/postgres.yaml": "shared: true\n",
    "assignments/athens/sso.yaml": "shared: true\nvalues: {web.name: sso.example.org}\n",
    "assignments/athens/shop.yaml": "values: {web.name: shop.example.org}\n",
    STAGE: "module: shop\nenvironment: staging\nas: stage\n"
    "values:\n  web.name: stage.example.org\n  web.aliases: [beta.example.org]\n",
}
CLOSED = {"purges.yaml": "[preview.stage-pr-1]"}
ORDINARY = {"assignments/athens/stage-pr-1.yaml": "module: shop\nvalues: {web.name: own.example.org}\n"}
CACHE = Cache()


def previews(*numbers, more=""):
    text = "disposable: {of: stage, expires: '2027-01-08T12:00:00Z'}\n" + more
    return {f"assignments/athens/stage-pr-{each}.yaml": text for each in numbers}


HOST_JOB = {
    MODULE: FILES[MODULE] + "jobs: {clean: {at: daily, host: [/bin/true]}}\n",
    **{path: FILES[path] + "\ngrants: [host-job]\n" for path in ("assignments/athens/shop.yaml", STAGE)},
}


def edited(path, old, new):
    assert old in FILES[path]
    return {path: FILES[path].replace(old, new)}


def resolved(changes, record=EMPTY, refused=()):
    mesh, refusals = load({path: text.encode() for path, text in (FILES | changes).items() if text}, CACHE)
    resolution = resolve(mesh, record)
    refusals += resolution.refusals
    assert [each.code for each in refusals] == list(refused), refusals
    return resolution


def restarted(old, new):
    plans = plan_mesh(old, new).nodes["athens"]
    return {each.assignment for each in plans for step in each.steps if step.verb is Verb.RECREATE}


@pytest.mark.parametrize(("memory", "limit"), [("8g", "512m"), ("64m", "64m")])
def test_own_values_lift_neither_sign_in_nor_the_memory_limit(memory, limit):
    resolution = resolved(previews(1, more=f"values: {{web.sign-in: false, limits.memory: {memory}}}"))
    specs = build_declarations(resolution)["athens"].assignments
    routes = {each.to: each.asks for each in specs["caddy@athens"].provides["route"].consumers}
    route = routes[f"{PREVIEW}.web"]
    assert (route["name"], route["sign-in"], route.get("aliases")) == ("stage-pr-1.example.org", True, None)
    assert specs[PREVIEW].containers["web"].plain["limits"] == {"memory": limit}


def test_name_stays_inside_the_domain():
    mesh = resolved(previews(1) | edited(STAGE, "stage.example.org", "example.org")).mesh
    assert mesh.assignments[PREVIEW].values["web.name"] == "pr-1.example.org"


def test_backups_do_not_mention_it():
    mesh = resolved(previews(1) | edited(MODULE, "directory, owner: '0:0', mode: '0750'", "volume")).mesh
    resolution = resolve(replace(mesh, backup=BackupSettings(url="rest:https://backup.example.org")), EMPTY)
    backup = repr(build_declarations(resolution)["athens"].backup)
    assert "stage@athens" in backup and PREVIEW not in backup


def test_opening_and_closing_restart_nothing_and_leave_no_record():
    before = resolved({})
    opened = resolved(previews(1), before.record)
    closed = resolved(CLOSED, opened.record)
    assert restarted(before, opened) == restarted(opened, closed) == set()
    verbs = {step.verb for each in plan_mesh(opened, closed).nodes["athens"] for step in each.steps}
    assert Verb.RETIRE_LOGIN in verbs and Verb.KEEP_DATA not in verbs
    assert {each.requirement for each in closed.record.purging.values()} >= {"data", "database"}
    assert resolved(CLOSED, closed.record).record == closed.record
    purged = resolved(CLOSED, apply_confirmations(closed.record, closed.record.purging))
    assert replace(purged.record, next_orphan=1) == before.record


def test_sign_on_still_restarts_for_its_own_files():
    before = resolved({})
    assert restarted(before, resolved(edited(SSO, "'120'", "'60'"), before.record)) == {"sso@athens"}


@pytest.mark.parametrize(
    "change",
    [
        {STAGE: None},
        edited(STAGE, "staging", "production"),
        edited(MODULE, "listens: 8000", "listens: 8000, reach: public"),
        HOST_JOB,
        previews(1, more="place: {data: /srv/shop}"),
        previews(1, more="shared: true"),
    ],
)
def test_unsafe_preview_is_refused(change):
    resolved(previews(1) | change, refused=[Code.PREVIEW_REFUSED])


def test_shared_secret_is_refused_with_a_fix_for_the_template():
    files = edited("mesh.yaml", "# ours", "shared-secrets: [pay]") | {"handed/pay.yaml": HANDED}
    files[STAGE] = FILES[STAGE] + "  env.KEY: {secret: pay}\n"
    (refusal,) = resolved(previews(1) | files, refused=[Code.PREVIEW_REFUSED]).refusals
    assert refusal.answers[0].command == "gitmesh set stage@athens env.KEY --secret"


def test_existing_service_and_its_data_never_become_disposable():
    running = resolved(ORDINARY).record
    resolved(previews(1), running, [Code.PREVIEW_REFUSED])
    removed = resolved(CLOSED, running).record
    assert removed.orphans and not resolved(CLOSED, removed).record.purging
    resolved(previews(1), removed, [Code.PREVIEW_REFUSED])


def test_limit_blames_the_new_preview():
    record = resolved(previews(2, 3, 4, 5, 6)).record
    assert resolved(previews(*range(1, 7)), record, [Code.PREVIEW_LIMIT]).refusals[0].subject == PREVIEW


def test_replacing_many_is_neither_a_mass_removal_nor_a_rename():
    record = resolved(previews(*range(2, 12)) | edited("mesh.yaml", "# ours", "previews: {limit: 10}")).record
    resolved(previews(1), record)


@pytest.mark.parametrize(
    ("line", "code"),
    [("pins: {database: x@athens}", Code.PIN_BAD), ("  env.A: {secret: x}", Code.HANDED_MISSING)],
)
def test_inherited_mistake_is_refused_once_in_the_template(line, code):
    (refusal,) = resolved(previews(1, 2) | {STAGE: FILES[STAGE] + line}, refused=[code]).refusals
    assert refusal.at.file == STAGE


def test_preview_cannot_serve_a_path_of_its_template():
    resolved(previews(1))
    below_template = previews(1, more="values: {web.name: stage.example.org, web.path: /preview}")
    resolved(below_template, refused=[Code.NAME_HELD])


@pytest.mark.parametrize(("production", "staging"), [("*.a", "b.a"), ("b.a", "*.a")])
def test_wildcard_cannot_cover_a_name_of_another_environment(production, staging):
    values = "values: {{web.name: {1}.org, web.aliases: ['{0}.org'], web.path: /{1}, web.certificate: tls}}\n"
    changes = {
        "mesh.yaml": FILES["mesh.yaml"] + "shared-secrets: [tls]\n",
        "handed/tls.yaml": HANDED,
        "assignments/athens/shop.yaml": values.format(production, "shop"),
        STAGE: "module: shop\nenvironment: staging\nas: stage\n" + values.format(staging, "stage"),
    }
    resolved(changes, refused=[Code.NAME_HELD])
