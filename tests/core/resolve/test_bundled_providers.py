"""If no module of the mesh can satisfy a requirement, the refusal names the bundled ones."""

import pytest

from gitmesh.catalogue.bundled import module_path, release_files
from gitmesh.catalogue.listing import list_entries
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.bundled_providers import BUNDLED_HOLDERS, BUNDLED_PROVIDERS
from gitmesh.repo.yaml.document import read
from tests.core.resolve.support import resolved

IMAGE = "containers:\n  main:\n    image: docker.io/library/shop:1@sha256:…\n"
MODULE = "modules/shop/module.yaml"


def shop_requiring(contract, options=""):
    return {
        f"contracts/{contract}.yaml": f"contract: {contract}\nfields: {{}}\n",
        MODULE: f"module: shop\nrequires:\n  it: {{module: {contract}{options}}}\n{IMAGE}",
        "assignments/athens/shop.yaml": "",
    }


def suggested_commands(changes, code=Code.NO_PROVIDER):
    (refusal,) = resolved(changes)[1]
    assert refusal.code is code
    return [each.command for each in refusal.answers]


@pytest.mark.parametrize(
    ("key", "table"), [("provides", BUNDLED_PROVIDERS), ("seats", BUNDLED_HOLDERS)], ids=["provides", "seats"]
)
def test_tables_list_the_modules_that_add_offers(key, table):
    bundled = {}
    for entry in list_entries():
        path = module_path(entry.name)
        for name in read(path, release_files()[path])[0].get(key, ()):
            bundled[name] = (*bundled.get(name, ()), entry.name)
    assert table == bundled


@pytest.mark.rule("B3")
@pytest.mark.parametrize(
    ("contract", "commands"),
    [
        ("smtp", ["gitmesh add postfix"]),
        ("bucket", ["gitmesh add seaweedfs"]),
        ("amqp-vhost", ["gitmesh add rabbitmq"]),
        ("oidc", ["gitmesh add sso", "gitmesh add sso-external"]),
        ("ticket", [None]),
    ],
)
def test_refusal_adds_the_bundled_provider(contract, commands):
    assert suggested_commands(shop_requiring(contract)) == commands


def test_unheld_seat_adds_the_bundled_holder():
    """Without --hold, `add` gives no service a seat that the whole mesh depends on."""
    changes = shop_requiring("amqp-vhost", ", seat: mesh-broker")
    assert suggested_commands(changes, Code.SEAT_UNHELD) == ["gitmesh add rabbitmq --hold mesh-broker"]


def test_bundled_provider_is_not_named_if_the_mesh_uses_its_name():
    """`gitmesh add` would assign the mesh's own module, which provides nothing."""
    own = {"modules/postfix/module.yaml": f"module: postfix\n{IMAGE}"}
    assert suggested_commands(shop_requiring("smtp") | own) == [None]
