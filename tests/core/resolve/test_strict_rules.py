"""Rules that a mesh of an earlier release may break, and the warnings about chosen paths."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.path_warnings import ownership_warnings, unmounted_path_warnings
from gitmesh.core.resolve.resolver import resolve
from tests.cases.support import mesh_files
from tests.core.commit_sequence import APP_VALUES, deploy_first, resolve_as, resolve_next
from tests.core.resolve.support import APP, BASE_CASE
from tests.template import TEMPLATE

BASE = {path: blob.decode() for path, blob in mesh_files(BASE_CASE).items()}
MODULE = "modules/app/module.yaml"
HOST_JOB = {MODULE: BASE[MODULE] + "jobs: {tidy: {at: daily, host: [id]}}\n"}
VAULT, OTHER_VAULT = "assignments/delphi/vault.yaml", "assignments/delphi/other.yaml"
HOLDS = "holds: [mesh-vault]\n"


def narrowed(constraint):
    return {MODULE: BASE[MODULE].replace("postgres-database}", f"postgres-database, narrow: {constraint}}}")}


def second_site(settings, values="web.name: app.example.org, web.path: /login"):
    """Return the changes that add a service without data beside the app, with the bundled route contract."""
    image = f"example.org/site:1@sha256:{'0' * 64}"
    return {
        **{
            f"contracts/{name}.yaml": (TEMPLATE / f"contracts/{name}.yaml").read_text()
            for name in ("route", "edge-certificate", "scrape")
        },
        "modules/edge/module.yaml": None,
        "assignments/delphi/edge.yaml": None,
        **{str(each.relative_to(TEMPLATE)): each.read_text() for each in TEMPLATE.glob("modules/caddy/*")},
        "assignments/delphi/caddy.yaml": "holds: [mesh-edge]\nshared: true\nvalues: {acme: a@example.org}\n",
        "modules/site/module.yaml": "module: site\nrequires:\n  http: {host: port, listens: 80}\n"
        "  web: {module: route, upstream: '${http:address}'}\n"
        f"containers: {{site: {{image: '{image}', publish: [http]}}}}\n",
        "assignments/athens/site.yaml": f"{settings}\nvalues: {{{values}}}\n",
    }


STAGING = "environment: staging"


@pytest.mark.parametrize(
    ("changes", "code", "subject"),
    [
        (HOST_JOB, Code.GRANT_MISSING, "app@athens"),
        (narrowed("{database: {maxLength: 4}}"), Code.NARROW_UNMET, "app@athens.database.database"),
        (narrowed("{port: {maximum: 1024}}"), Code.NARROW_UNMET, "app@athens.database.port"),
        (
            {MODULE: BASE[MODULE].replace("route,", "route, narrow: {url: {maxLength: 12}},")},
            Code.NARROW_UNMET,
            "app@athens.web.url",
        ),
        (second_site(STAGING), Code.NAME_HELD, "site@athens.web.name"),
        (
            second_site(STAGING, "web.name: b.example.org, web.path: /a, web.aliases: [app.example.org]"),
            Code.NAME_HELD,
            "site@athens.web.aliases",
        ),
        ({OTHER_VAULT: "module: vault\n"}, Code.SEAT_BREAK_GLASS, "other@delphi"),
    ],
)
def test_rule_spares_only_a_mesh_of_an_earlier_release(changes, code, subject):
    assert resolve_as("0.4.0", changes).refusals == ()
    new, _ = resolve_next(EMPTY, changes)
    assert [(each.code, each.subject) for each in new.refusals] == [(code, subject)]


@pytest.mark.parametrize(
    "changes",
    [
        {**HOST_JOB, APP: APP_VALUES + "grants: [host-job]\n"},
        narrowed("{database: {maxLength: 18}, port: {minimum: 1024}}"),
        second_site(""),
        second_site(STAGING, "web.name: staging.example.org"),
    ],
)
def test_mesh_that_keeps_the_rules_resolves(changes):
    assert resolve_next(EMPTY, changes)[1] == set()


@pytest.mark.parametrize(
    ("constraint", "is_unmet"), [("maxLength: 11", True), ("pattern: '.*_a'", True), ("maxLength: 12", False)]
)
def test_both_logins_must_satisfy_narrow(constraint, is_unmet):
    changes, expected = narrowed(f"{{user: {{{constraint}}}}}"), [Code.NARROW_UNMET] * is_unmet
    old = resolve_as("0.5.0", changes)
    assert old.refusals == ()
    upgraded, codes = resolve_next(old.record, changes)
    assert codes == set() and [each.code for each in upgraded.warnings] == expected
    new, _ = resolve_next(EMPTY, changes)
    assert [each.code for each in new.refusals] == expected


def test_same_path_in_two_environments_is_refused_once():
    found, _ = resolve_next(EMPTY, second_site(STAGING, "web.name: app.example.org"))
    assert [each.code for each in found.refusals] == [Code.NAME_HELD]


@pytest.mark.rule("B13")
@pytest.mark.parametrize("old_file", [None, "uses: []\n"])
def test_vault_seat_cannot_pass_to_an_instance_on_its_node(old_file):
    record = deploy_first()
    changes = {VAULT: old_file, OTHER_VAULT: f"module: vault\n{HOLDS}"}
    mesh = replace(resolve_next(record, changes)[0].mesh, vault="delphi")
    assert Code.SEAT_BREAK_GLASS in {each.code for each in resolve(mesh, record).refusals}


def test_renamed_vault_keeps_its_seat():
    record = deploy_first()
    kept = f"module: vault\n{HOLDS}as: {record.of('vault@delphi').as_}\n"
    mesh = resolve_next(record, {VAULT: None, OTHER_VAULT: kept})[0].mesh
    refusals = resolve(replace(mesh, vault="delphi"), record).refusals
    assert Code.SEAT_BREAK_GLASS not in {each.code for each in refusals}


@pytest.mark.parametrize(
    ("name", "rule", "old", "new"),
    [("postgres", "{major: manual}", "17.6", "18.1"), ("app", "{minor: automatic}", "1.0", "1.1")],
)
def test_data_upgrade_needs_a_new_digest(name, rule, old, new):
    def module(tag):
        path = f"modules/{name}/module.yaml"
        text = BASE[path].replace("    env:\n", f"    upgrade: {rule}\n    env:\n      PGDATA: /dev/shm\n")
        return {path: text.replace(f"/{name}:{old}", f"/{name}:{tag}")}

    record = deploy_first(module(old))
    assert Code.IMAGE_DIFFERS in resolve_next(record, module(new))[1]
    ((path, text),) = module(new).items()
    pinned = {path: text.replace("0" * 64, "1" * 64)}
    confirmed = {path: f"{text}exceptions: {{'{new}@{'0' * 12}': The registry confirmed it.}}\n"}
    for changes in (pinned, confirmed, module(f"{old}.1")):
        assert Code.IMAGE_DIFFERS not in resolve_next(record, changes)[1]


def with_folder(default):
    text = BASE[MODULE].replace(
        "  workers:", f"  folder: {{operator: {{type: string}}, default: {default}}}\n  workers:"
    )
    return {MODULE: text.replace("    env:\n", "    env:\n      FOLDER: '${folder:value}'\n")}


def values(more):
    return {APP: f"values: {{web.name: app.example.org, {more}}}\n"}


@pytest.mark.parametrize(
    ("changes", "file"),
    [
        (with_folder("/data/db"), None),
        (with_folder("/var/db"), MODULE),
        ({**with_folder("/data/db"), **values("folder: /var/db")}, APP),
        (values("env.STORE: /data/../store"), APP),
        (values("env.STORE: /data/store, env.HOME_PAGE: 'https://example.org/a'"), None),
    ],
)
def test_filled_path_outside_the_mounts_gets_a_warning(changes, file):
    found, codes = resolve_next(EMPTY, changes)
    assert codes == set()
    assert [each.at.file for each in unmounted_path_warnings(found)] == ([file] if file else [])


@pytest.mark.parametrize(("place", "warns"), [("/srv/media/", True), ("/srv/media/app", False)])
def test_new_directory_on_an_access_path_gets_a_warning(place, warns):
    changes = {
        "modules/player/module.yaml": "module: player\nrequires: {media: {host: access, allow: read}}\n",
        "assignments/athens/player.yaml": "place: {media: /srv/media}\n",
        APP: f"{APP_VALUES}place: {{data: {place}}}\n",
    }
    found, codes = resolve_next(EMPTY, changes)
    assert codes == set()
    assert [each.subject for each in ownership_warnings(found, EMPTY)] == ["app@athens.data"] * warns
    assert list(ownership_warnings(found, found.record)) == []
