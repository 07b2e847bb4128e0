"""An edit of a contract or provider is refused, shows a risk, or leaves every consumer working.

Consumers read their rows after every single pull, so an outage counts even if a later pull ends it.
"""

import json
import math
import os
import random
import re

import pytest
import yaml

from tests.world import git
from tests.years.operated_mesh import MAX_PULL_ROUNDS

pytestmark = [pytest.mark.integration, pytest.mark.real, pytest.mark.rule("G2", "D2")]

EDITS = int(os.environ.get("GITMESH_CONTRACT_EDITS", "4"))
CONTRACT, PROVIDER = "contracts/postgres-database.yaml", "modules/postgres/module.yaml"
CONSUMERS = ("modules/notes/module.yaml", "modules/tasks/module.yaml")
HARMLESS = {"login-renamed", "secret-outdated", "security-safeguard"}
"""The risks that cause no outage, at least if their advice is followed."""


class Definitions:
    """The contract, its provider and its consumers, as documents to edit."""

    def __init__(self, world):
        self.world = world
        self.files = {
            path: yaml.safe_load((world.mesh / path).read_text()) for path in (CONTRACT, PROVIDER, *CONSUMERS)
        }
        self.contract = self.files[CONTRACT]
        self.fields, self.credential = self.contract["fields"], self.contract["credential"]
        self.provision = self.files[PROVIDER]["provides"]["postgres-database"]
        self.serves, self.provisioner = self.provision["serves"], self.provision["provisioner"]
        self.password = self.fields[self.credential["secret"]]
        self.requirement = self.files[CONSUMERS[0]]["requires"]["database"]

    def save(self):
        for path, document in self.files.items():
            self.world.write(path, json.dumps(document, indent=2))

    def source(self, name):
        """Return the current name of a field that may have been renamed."""
        while alias := re.fullmatch(r"\{([\w-]+)\}", self.fields.get(name, {}).get("derived", "")):
            name = alias[1]
        return name

    def serve(self, name, value):
        self.serves[self.source(name)] = value

    def rename(self, name, keeps_alias=True):
        old = self.source(name)
        new = f"{old}-x"
        self.fields[new] = self.fields.pop(old)
        if old in self.serves:
            self.serves[new] = self.serves.pop(old)
        self.credential.update({key: new for key in ("login", "secret") if self.credential.get(key) == old})
        if keeps_alias:
            kept = {key: each for key, each in self.fields[new].items() if key in ("type", "enum", "secret")}
            self.fields[old] = kept | {"derived": f"{{{new}}}"}
            return
        for field in self.fields.values():
            if "derived" in field:
                field["derived"] = field["derived"].replace(f"{{{old}}}", f"{{{new}}}")
        for path in CONSUMERS:
            self.files[path] = json.loads(json.dumps(self.files[path]).replace(f":{old}}}", f":{new}}}"))

    def rename_contract(self):
        (self.world.mesh / CONTRACT).unlink()
        renamed = json.dumps(self.files).replace("postgres-database", "sql-database")
        self.files = json.loads(renamed)

    def default_port(self, port):
        name = self.source("port")
        self.serves.pop(name, None)
        self.fields[name]["default"] = port


FIELDS = ("host", "port", "tls", "database", "user", "password")
CHANGES = {
    "rotation": lambda d, pick: d.credential.update(rotation=pick(["two", "in-place", "never"])),
    "in place": lambda d, pick: d.credential.update(rotation="in-place"),
    "max-age": lambda d, pick: d.credential.update({"max-age": pick(["90d", "365d"])}),
    "check": lambda d, pick: d.credential.update(check=pick(["none", "mariadb", "postgres"])),
    "issuer": lambda d, pick: d.credential.update(by="provider"),
    "no login": lambda d, pick: (d.credential.pop("login"), d.serve("user", "${consumer:as}")),
    "minLength": lambda d, pick: d.password.update(minLength=pick([8, 24, 32, 64, 80])),
    "maxLength": lambda d, pick: d.password.update(maxLength=pick([30, 100])),
    "pattern": lambda d, pick: d.password.update(form="hex", pattern="[0-9a-f]+"),
    "form": lambda d, pick: d.password.update(form=pick(["hex", "alnum"])),
    "narrow": lambda d, pick: d.requirement.update(narrow={d.credential["secret"]: {"minLength": 90}}),
    "new field": lambda d, pick: d.fields.update(schema={"type": "string", "default": pick(["a", "b"])}),
    "new derived": lambda d, pick: d.fields.update(address={"type": "string", "derived": "{host}:{port}"}),
    "new hash": lambda d, pick: d.fields.update(
        digest={"type": "string", "hashed": {"of": d.credential["secret"], "with": "sha512-crypt"}}
    ),
    "new answer": lambda d, pick: (
        d.serves.pop(d.source("database")),
        d.provision.update(answers=[d.source("database")]),
    ),
    "removed field": lambda d, pick: d.fields.pop(pick(["url", "host"]), None),
    "rename with alias": lambda d, pick: d.rename(pick(FIELDS)),
    "rename": lambda d, pick: d.rename(pick(FIELDS), keeps_alias=False),
    "made secret": lambda d, pick: d.fields[pick(sorted(d.fields))].update(secret=True),
    "made public": lambda d, pick: pick([d.password, d.fields.get("url", {})]).pop("secret", None),
    "ask default": lambda d, pick: d.contract["asks"]["extensions"].update(default=[pick(["citext", "nil"])]),
    "new ask": lambda d, pick: d.contract["asks"].update(size={"type": "integer", "default": 1}),
    "unique": lambda d, pick: d.contract.update(unique=["locale"]),
    "flag": lambda d, pick: d.contract.update({pick(["tls", "automatic"]): True}),
    "accepts": lambda d, pick: d.provision.update(accepts={"locale": {"enum": [pick(["C", "server"])]}}),
    "port default": lambda d, pick: d.default_port(5432),
    "host": lambda d, pick: d.serve("host", "athens.hellas.internal"),
    "port": lambda d, pick: d.serve("port", pick(["5432", "${sql:listens}"])),
    "tls": lambda d, pick: d.serve("tls", "require"),
    "user": lambda d, pick: d.serve("user", pick(["x_${consumer:login}", "${consumer:login}"])),
    "database": lambda d, pick: d.serve(
        "database", pick(["app_${consumer:as}", "${consumer:as:dns}", "all"])
    ),
    "shared password": lambda d, pick: (
        d.serve("user", "postgres"),
        d.serve("password", "${superuser:value}"),
    ),
    "adapter": lambda d, pick: d.provisioner.update(adapter="mariadb"),
    "administrator": lambda d, pick: d.provisioner.update(login="root"),
    "no provisioner": lambda d, pick: d.provision.pop("provisioner"),
    "as": lambda d, pick: d.requirement.update({"as": "main"}),
    "contract name": lambda d, pick: d.rename_contract(),
}


def assert_consumers_work(lived):
    for each in lived.software:
        assert each.at(lived.world).kept() == each.words


def deploy(lived, order):
    """Deploy the clone, and pull in the `order` of each round until nothing changes."""
    house = lived.house
    lived.world.commit_push("an edit")
    house.deploy()
    for _ in range(MAX_PULL_ROUNDS):
        lived.world.pass_time(60)
        busy = False
        for node in order():
            busy |= house.pull(node)
            assert_consumers_work(lived)
        if not busy:
            return house.fetch()
    pytest.fail("the pulls do not come to rest")


def apply_edit(lived, change, order):
    """Deploy an edit with the plan's advice, unless it is refused or harmful. Return the kinds of risk."""
    house, definitions = lived.house, Definitions(lived.world)
    change(definitions)
    definitions.save()
    git(lived.world.mesh, "add", "-A")
    git(lived.world.mesh, "commit", "-q", "--allow-empty", "-m", "an edit")
    plan = json.loads(house.run("plan", "--format", "json", expect=(0, 3)).splitlines()[0])
    kinds = {"refused"} if house.exit_code else {each["kind"] for each in plan["risks"]}
    print(kinds, [each["message"] for each in plan.get("refusals", ())])
    if kinds - HARMLESS:
        git(lived.world.mesh, "reset", "-q", "--hard", "HEAD~")
        return kinds
    deploy(lived, order)
    if commands := {each["detail"] for each in plan["risks"] if each["kind"] == "secret-outdated"}:
        for command in sorted(commands):
            house.type(command)
        deploy(lived, order)
    assert {id_: each["why"] for id_, each in house.states().items() if each["state"] != "applied"} == {}
    return kinds


def rotate(lived, order):
    lived.house.run("rotate", "notes@athens.database")
    deploy(lived, order)


def shuffled(lived, chance):
    return lambda: chance.sample(lived.house.nodes, len(lived.house.nodes))


def login(lived):
    return lived.software[0].at(lived.world).login()


@pytest.mark.parametrize("seed", range(math.ceil(EDITS / len(CHANGES))))
def test_random_edits_harm_no_consumer_unannounced(lived, seed):
    chance = random.Random(seed)
    order = shuffled(lived, chance)
    rotate(lived, order)
    assert apply_edit(lived, lambda each: None, order) == set()
    for name in chance.sample(sorted(CHANGES), min(EDITS, len(CHANGES))):
        print(name, end=": ")
        apply_edit(lived, lambda each, name=name: CHANGES[name](each, chance.choice), order)


@pytest.mark.parametrize(
    "nodes",
    ["sparta athens delphi", pytest.param("athens delphi sparta", marks=pytest.mark.system)],
    ids=["provider first", "consumer first"],
)
def test_login_in_use_survives_a_new_rotation_mode(lived, nodes):
    def switch_to(mode, order):
        assert apply_edit(lived, lambda each: each.credential.update(rotation=mode), order) == {
            "login-renamed"
        }

    rotate(lived, nodes.split)
    switch_to("in-place", nodes.split)
    assert login(lived) == "notes_athens_a"
    for _ in range(2):  # back to slot b, but without login b
        lived.house.run("rotate", "notes@athens.database")
        lived.house.merge("a rotation in place")
    assert (
        lived.software[0]
        .at(lived.world)
        .session()
        .one("SELECT count(*) FROM pg_roles WHERE rolname = 'notes_athens_b' AND rolcanlogin")
        == 0
    )
    switch_to("two", nodes.split)
    assert login(lived) == "notes_athens_b"


def test_fields_are_renamed_and_a_secret_is_tightened_without_an_outage(lived):
    order = shuffled(lived, random.Random(0))
    assert apply_edit(lived, lambda each: [each.rename(name) for name in FIELDS], order) == set()
    assert apply_edit(lived, lambda each: each.password.update(minLength=64), order) == {"secret-outdated"}
