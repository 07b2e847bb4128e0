"""The hash of a provider's shared secret belongs to the consumer, and thus to another node's store file."""

from __future__ import annotations

import pytest

from tests.vault.helpers import versions
from tests.vault.test_settled import settle
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
HASH = "guest@athens.door.hash"
IMAGE = f"docker.io/library/busybox:1@sha256:{'0' * 64}"
CONTRACT = """\
contract: door
about: A password that all consumers share.
fields:
  password: {type: string, secret: true}
  hash: {type: string, hashed: {of: password, with: sha512-crypt}}
credential: {secret: password, by: vault, rotation: in-place, check: none}
"""
PROVIDER = """\
module: gate
requires: {shared: {module: secret, max-age: 2d}}
provides: {door: {serves: {password: '${shared:value}'}}}
containers: {main: {image: IMAGE, env: {KEY_FILE: {file: '${shared:value}'}}}}
"""
CONSUMER = """\
module: guest
requires: {door: {module: door}}
containers: {main: {image: IMAGE, env: {HASH_FILE: {file: '${door:hash}'}}}}
"""


def deploy(world: World, path: str, text: str = "{}\n") -> None:
    world.write(path, text)
    world.commit_push()
    assert not world.deploy().refusals
    settle(world)


def test_hash_follows_a_secret_of_a_settled_node(world: World) -> None:
    world.write("contracts/door.yaml", CONTRACT)
    world.write("modules/gate/module.yaml", PROVIDER.replace("IMAGE", IMAGE))
    world.write("modules/guest/module.yaml", CONSUMER.replace("IMAGE", IMAGE))
    deploy(world, "assignments/sparta/gate.yaml")
    deploy(world, "assignments/athens/guest.yaml")
    assert versions(world, "athens").get(HASH) == 1
    world.deploy(world.pass_time(3 * DAY))
    settle(world)
    assert versions(world, "athens")[HASH] == 2
