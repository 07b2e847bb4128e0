"""What consumers of a hosted PostgreSQL server receive, and what is refused."""

import json

import pytest

from gitmesh.core.model.hosted import SYSTEM_AUTHORITIES, authority_path
from gitmesh.core.model.refusal import Code
from tests.certificates import self_signed
from tests.core.replicated import SHOP, SHOP_MODULE, accepted, declared_specs, shop_mesh
from tests.core.resolve.support import APP, resolved
from tests.host.hosted_postgres import issue
from tests.template import TEMPLATE, bundled_module

pytestmark = pytest.mark.rule("G21")
PATH, PROVIDER = "modules/postgres-external/module.yaml", "postgres-external@delphi"
CONTRACT = "contracts/postgres-database.yaml"
MODULE = bundled_module("postgres-external")[PATH].decode().replace(", source: operator", "")
AUTHORITY, FILE = issue("192.0.2.7")[0], authority_path("database")
HOST_ONLY = SHOP_MODULE.replace(
    "DATABASE_URL_FILE: {file: '${database:url}'}",
    "DB_FILE: {file: '${database:host} ${database:port} ${database:database} ${database:user}'}",
)


def provider_file(**values):
    return json.dumps({"values": {"host": "db.example.org", "login": "admin", **values}})


def hosted_mesh(*replicas, values=None, **settings):
    return {
        **shop_mesh(*replicas, pins={"database": PROVIDER}, **settings),
        APP: None,
        PATH: MODULE,
        CONTRACT: (TEMPLATE / CONTRACT).read_text(),
        "assignments/sparta/postgres.yaml": None,
        "modules/postgres/module.yaml": None,
        "assignments/delphi/postgres-external.yaml": provider_file(**values or {}),
    }


def codes(changes):
    return [each.code for each in resolved(changes)[1]]


def limited_mesh(total, *limits):
    """Return a mesh with a consumer for each limit. None stands for no limit."""
    changes = hosted_mesh(values={"max-connections": total})
    shop = json.loads(changes[SHOP])
    for number, limit in enumerate(limits):
        values = {**shop.get("values", {}), "web.name": f"shop{number}.example.org"}
        values |= {"database.connections": limit} if limit else {}
        name = "blog" if number else "shop"
        changes[f"modules/{name}/module.yaml"] = SHOP_MODULE.replace("module: shop", f"module: {name}")
        changes[SHOP.replace("shop", name)] = json.dumps({"as": name, "pins": shop["pins"], "values": values})
    return changes


@pytest.mark.parametrize(
    ("total", "limits", "subjects"),
    [
        (22, [9, 8], []),
        (22, [9, 9], [f"{PROVIDER}.max-connections"]),
        (22, [9, None], ["blog@athens.database.connections"]),
        (22, ["many"], ["shop@athens.database.connections"]),
        (0, [60, None], []),
    ],
)
def test_limits_must_fit_into_the_stated_total(total, limits, subjects):
    assert [each.subject for each in resolved(limited_mesh(total, *limits))[1]] == subjects


def test_every_copy_and_job_receives_the_authority():
    specs = declared_specs(accepted(hosted_mesh("sparta", values={"authority": AUTHORITY})))
    lead, replica = specs["shop@athens"], specs["shop@sparta"]
    for each in (lead.containers["web"], lead.jobs["migrate"].spec, replica.containers["web"]):
        url = each.files[each.env["DATABASE_URL_FILE"]].text
        assert url.pieces[-1].endswith("?sslmode=verify-full")
        assert (each.files[FILE].text, each.env["PGSSLROOTCERT"]) == (AUTHORITY, FILE)
        assert each.env["NODE_EXTRA_CA_CERTS"] == FILE
    assert {each.checks["database"].fields["authority"] for each in (lead, replica)} == {AUTHORITY}


@pytest.mark.parametrize(
    ("values", "tls", "trusted"),
    [({}, "verify-full", SYSTEM_AUTHORITIES), ({"tls": "require", "authority": AUTHORITY}, "require", None)],
    ids=["public", "require"],
)
def test_url_names_no_file_without_an_authority_to_verify(values, tls, trusted):
    web = declared_specs(accepted(hosted_mesh(values=values)))["shop@athens"].containers["web"]
    assert web.files[web.env["DATABASE_URL_FILE"]].text.pieces[-1].endswith(f"?sslmode={tls}")
    assert FILE not in web.files and web.env.get("PGSSLROOTCERT") == trusted


def test_node_keeps_trusting_the_modules_own_certificate():
    module = SHOP_MODULE.replace("    env:\n", "    env:\n      NODE_EXTRA_CA_CERTS: {file: relay}\n")
    changes = {**hosted_mesh(values={"authority": AUTHORITY}), "modules/shop/module.yaml": module}
    web = declared_specs(accepted(changes))["shop@athens"].containers["web"]
    assert web.files[web.env["NODE_EXTRA_CA_CERTS"]].text == f"relay\n{AUTHORITY}"


@pytest.mark.parametrize(
    ("values", "hint"),
    [({"authority": "ca.pem"}, "$(cat FILE)"), ({"host": "db.example.org:5432"}, "without a port")],
)
def test_common_mistakes_name_the_right_form(values, hint):
    (refusal,) = resolved(hosted_mesh(values=values))[1]
    assert hint in refusal.message


def test_own_variable_is_kept():
    module = SHOP_MODULE.replace("    env:\n", "    env:\n      PGSSLROOTCERT: system\n")
    specs = declared_specs(accepted({**hosted_mesh(), "modules/shop/module.yaml": module}))
    assert specs["shop@athens"].containers["web"].env["PGSSLROOTCERT"] == "system"


@pytest.mark.parametrize("authority", ["ca.pem", self_signed("db").decode()], ids=["path", "with-key"])
def test_authority_must_be_certificates(authority):
    assert codes(hosted_mesh(values={"authority": authority})) == [Code.VALUE_TYPE]


@pytest.mark.parametrize(
    ("tls", "more", "is_refused"),
    [
        ("verify-full", "", True),
        ("verify-full", "unused: {database: {tls: It always verifies.}}\n", False),
        ("require", "", False),
    ],
)
def test_consumer_must_not_ignore_verification(tls, more, is_refused):
    changes = {**hosted_mesh(values={"tls": tls}), "modules/shop/module.yaml": HOST_ONLY + more}
    assert codes(changes) == [Code.HOSTED_UNUSABLE] * is_refused


@pytest.mark.parametrize(
    ("host", "outbound", "is_refused"),
    [
        ("db.example.org", "none", True),
        ("db.example.org", ["192.0.2.0/24"], False),
        ("198.51.100.7", ["192.0.2.0/24"], True),
        ("192.0.2.7", ["192.0.2.0/24"], False),
    ],
)
def test_outbound_must_admit_the_server(host, outbound, is_refused):
    changes = hosted_mesh(values={"host": host}, outbound=outbound, mesh="isolation: enforce\n")
    assert codes(changes) == [Code.HOSTED_UNUSABLE] * is_refused


@pytest.mark.parametrize(("host", "is_refused"), [("DB.example.org", True), ("other.example.org", False)])
def test_server_has_one_administrator(host, is_refused):
    changes = {**hosted_mesh(), "assignments/sparta/postgres-external.yaml": provider_file(host=host)}
    assert codes(changes) == [Code.HOSTED_UNUSABLE] * is_refused


@pytest.mark.parametrize(("old", "new"), [("  login: ", "  user: "), ("adapter: postgres", "adapter: redis")])
def test_module_must_describe_a_postgres_server(old, new):
    assert codes({**hosted_mesh(), PATH: MODULE.replace(old, new)}) == [Code.PROVIDES_MISMATCH]
