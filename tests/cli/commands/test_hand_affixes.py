"""A prefix or suffix that a module adds to a supplied secret is not duplicated."""

import pytest

from tests.cli.commands.test_hand import TOKEN, decrypt_supplied, hand, world

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

__all__ = ["world"]


def require_wrapped_secret(world, *texts):
    for number, text in enumerate(texts):
        keys = ["containers", "gitea", "env", f"KEY_{number}"]
        world.edit("modules/gitea/module.yaml", keys, {"file": text.replace("%", "${old:value}")})
    world.edit("modules/gitea/module.yaml", ["requires", "old"], {"module": "secret", "source": "operator"})
    return TOKEN.replace("internal", "old")


def test_duplicate_prefix_and_padding_are_stripped(world):
    name = require_wrapped_secret(world, "base64:%=", "key = base64:%=\n")
    for said in ("base64:GMCANARY=", "GMCANARY=", "GMCANARY"):
        done = hand(world, name, said=said)
        assert decrypt_supplied(world, name) == b"GMCANARY" and "GMCANARY" not in done.output


@pytest.mark.parametrize(
    ("texts", "said"),
    [
        (["%=="], "GMCANARY="),
        (["%=", "%"], "GMCANARY="),
        (["redis://:%@cache/0"], "redis://:GMCANARY@cache/0"),
        (["Bearer %"], "Bearer GMCANARY"),
    ],
)
def test_other_duplicated_wrapping_is_refused(world, texts, said):
    name = require_wrapped_secret(world, *texts)
    done = hand(world, name, said=said)
    assert done.exit_code == 3 and "GMCANARY" not in done.output
    assert not (world.mesh / f"handed/{name}.yaml").exists()
