"""A prefix or suffix that a module adds to a supplied secret is not duplicated."""

import pytest

from tests.cli.test_hand import TOKEN, hand, value, world

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

__all__ = ["world"]


def around(world, *texts):
    for number, text in enumerate(texts):
        keys = ["containers", "gitea", "env", f"KEY_{number}"]
        world.edit("modules/gitea/module.yaml", keys, {"file": text.replace("%", "${old:value}")})
    world.edit("modules/gitea/module.yaml", ["requires", "old"], {"module": "secret", "source": "operator"})
    return TOKEN.replace("internal", "old")


def test_a_key_loses_the_prefix_and_padding_that_its_module_adds(world):
    name = around(world, "base64:%=", "key = base64:%=\n")
    for said in ("base64:GMCANARY=", "GMCANARY=", "GMCANARY"):
        done = hand(world, name, said=said)
        assert value(world, name) == b"GMCANARY" and "GMCANARY" not in done.output


@pytest.mark.parametrize(
    ("texts", "said"),
    [
        (["%=="], "GMCANARY="),
        (["%=", "%"], "GMCANARY="),
        (["redis://:%@cache/0"], "redis://:GMCANARY@cache/0"),
        (["Bearer %"], "Bearer GMCANARY"),
    ],
)
def test_any_other_that_repeats_its_module_is_refused(world, texts, said):
    name = around(world, *texts)
    done = hand(world, name, said=said)
    assert done.exit_code == 3 and "GMCANARY" not in done.output
    assert not (world.mesh / f"handed/{name}.yaml").exists()
