"""One server runs an application from its own registry, is recovered, and is then replaced.

The servers can neither resolve the registry's name nor verify its certificate. The tests run in order.
"""

import json

import pytest

from gitmesh.host.pull.image_check import STATE_FILE
from tests.apps.scenarios.registry import AGE_IMAGES
from tests.lab.backup_site import CREDENTIAL, KEYS, RECOVER, STORAGE, serve_storage
from tests.lab.image import Image
from tests.lab.own_registry import HOST, offer_registry
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, password_in, run_on_laptop
from tests.lab.snapshots import started_mesh

pytestmark = [pytest.mark.soak, pytest.mark.real]
SPARE = "thebes"
SHOP = f"""\
module: shop
requires:
  data: {{host: directory, owner: '0:0', mode: '0700'}}
containers:
  shop:
    image: {HOST}/shop:1
    command: [sh, -c, 'cat /version >> /data/versions; trap exit TERM; sleep 9999 & wait']
    mounts: {{/data: data}}
"""


def run(booted, line):
    return run_on_laptop(booted, f"cd example && {line}").said


def started_versions(machine):
    # `podman exec` fails while the backup that follows a restore pauses the container.
    pid = machine.shell("podman inspect --format '{{.State.Pid}}' example.shop.shop").strip()
    return machine.shell(f"cat /proc/{pid}/root/data/versions")


@pytest.fixture(scope="module")
def booted(tmp_path_factory):
    with started_mesh(tmp_path_factory, spares=[SPARE]) as booted:
        serve_storage(booted)
        offer_registry(booted)
        yield booted


def test_pushed_image_runs(booted):
    home = booted[LAPTOP].home
    password = password_in(run(booted, "gitmesh add registry --yes"))
    for tag in "123":
        Image(files={"version": tag}).write(home / tag)
        run(booted, f"skopeo copy --dest-creds push:{password} dir:../{tag} docker://{HOST}/shop:{tag}")
    (home / "example/modules/shop").mkdir()
    (home / "example/modules/shop/module.yaml").write_text(SHOP)
    run(booted, "gitmesh image set shop 1 && gitmesh add shop --yes")
    assert started_versions(booted[SERVER]) == "1"


def test_release_after_a_rotation_does_not_restart_the_registry(booted):
    run(booted, f"gitmesh rotate registry@{SERVER}.node --sync")
    containers = "podman inspect -f '{{.State.StartedAt}}' example.registry.registry example.registry.gateway"
    before = booted[SERVER].shell(containers)
    run(booted, "gitmesh image set shop 2 --sync")
    assert started_versions(booted[SERVER]) == "12"
    assert booted[SERVER].shell(containers) == before


def test_image_check_finds_the_newer_tag(booted):
    state = json.loads(booted[SERVER].shell(f"gitmesh pull --check-images && cat /{STATE_FILE}"))
    (finding,) = (each for each in state["findings"] if each["module"] == "shop")
    assert "3" in finding.values()


def test_reader_cannot_push_and_clean_up_keeps_the_previous_image(booted):
    login = f"read:$(gitmesh reveal registry@{SERVER}.read --now --stdout)"
    run(booted, f"! skopeo copy --dest-creds {login} dir:../3 docker://{HOST}/shop:4")
    booted[SERVER].shell(f"podman exec example.registry.registry {AGE_IMAGES}")
    booted[SERVER].shell("systemctl start example.registry.clean.job")
    listed = run(booted, f"skopeo list-tags --creds {login} docker://{HOST}/shop")
    assert sorted(json.loads(listed)["Tags"]) == ["1", "2"]


def test_recovery_restores_the_registry_first(booted):
    run(
        booted,
        f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off && gitmesh backup run",
    )
    booted[SERVER].cut_power()
    run_on_laptop(booted, "rm -rf example && " + RECOVER.replace(f"--lost {SECOND}", ""))
    assert started_versions(booted[SPARE]) == "122"


def test_application_moves_together_with_the_registry(booted):
    run(booted, f"gitmesh node add {SECOND} --on root@{booted.addresses[SECOND]} --yes")
    run(booted, f"gitmesh node remove {SERVER} --to {SECOND} {KEYS} --yes --dns-changed")
    assert started_versions(booted[SECOND]) == "1222"
