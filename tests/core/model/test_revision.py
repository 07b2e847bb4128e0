"""A revision has everything that decides how a service runs or is reached, and nothing else."""

import json

import pytest

from gitmesh.core.model import codec
from gitmesh.core.model.revision import RevisionPart, altered_revisions, copy_digest, read_revisions
from gitmesh.trust.declaration_bytes import read_declaration
from tests.world import World

pytestmark = pytest.mark.in_process_git
GITEA, DECLARATION = "gitea@athens", "nodes/athens/declaration.json"


@pytest.fixture
def world(tmp_path):
    made = World.begin(tmp_path)
    made.commit_push()
    made.deploy()
    return made


def altered(old, new):
    return altered_revisions(read_revisions(old), read_revisions(new))


def with_key(files, key, value):
    declaration = json.loads(files[DECLARATION])
    declaration["assignments"][GITEA][key] = value
    return {**files, DECLARATION: json.dumps(declaration).encode()}


def test_an_unknown_key_is_part_of_the_revision_and_a_transfers_progress_is_not(world):
    files = world.deployed()
    assert altered(files, with_key(files, "of-a-later-release", 1)) == {GITEA: {RevisionPart.CONFIG}}
    assert altered(files, with_key(files, "ran-as", ["gitea@sparta"])) == {}


def test_a_host_name_belongs_to_its_service_and_not_to_the_edge(world):
    before = world.deployed()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    world.deploy()
    changes = altered(before, world.deployed())
    assert changes.keys() == {GITEA} and RevisionPart.HOSTS in changes[GITEA]


def test_a_rotation_renews_a_secret_and_withdrawing_it_does_not(world):
    before = world.deployed()
    world.write("rotations.yaml", f"{GITEA}.database: 1\n")
    world.commit_push()
    world.deploy()
    assert altered(before, world.deployed()) == {GITEA: {RevisionPart.SECRETS}}
    old, new = (read_revisions(each)[GITEA] for each in (before, world.deployed()))
    assert new.renews_secret(old) and not old.renews_secret(new)


def test_a_node_derives_the_same_digests_from_its_decoded_declaration(world):
    files = world.deployed()
    published = {id_: copy.digest for e in read_revisions(files).values() for id_, copy in e.copies.items()}
    derived = {}
    for folder in ("nodes/athens/", "nodes/delphi/", "nodes/sparta/"):
        specs = read_declaration(files[f"{folder}declaration.json"], files, folder).assignments
        derived |= {id_: copy_digest(codec.encode(spec)) for id_, spec in specs.items()}
    assert derived == published and GITEA in derived


@pytest.mark.parametrize("spec", [1, [], {"containers": 1}, {"jobs": {"a": {}}}, {"provides": {"a": 1}}])
def test_a_malformed_declaration_has_no_copies(spec):
    assert read_revisions({DECLARATION: json.dumps({"assignments": {GITEA: spec}}).encode()}) == {}
