"""Copy data from a laptop that cannot resolve node names, between nodes without mutual SSH access.

The service is eligible for the controller's seat, so its moves are manual. The tests share state and run in
order. Commands printed by status run in dash, which has no pipefail.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.lab.enclosure import CommandResult
from tests.lab.lab import lab
from tests.lab.mesh import FIRST_NODE, REPO, LabMesh
from tests.lab.network import MESH
from tests.lab.registry import Registry
from tests.lab.software import POSTGRES, images

pytestmark = [pytest.mark.soak, pytest.mark.real]
ORIGIN = f"ssh://git@{MESH}.13{REPO}"
DATA = "/var/lib/mesh/notes/data"
INIT = f"""\
gitmesh init hellas --name hellas --domain example.org --forge bare --origin {ORIGIN} --approve merge \
    --node delphi --address {MESH}.13
cd hellas && git init --object-format=sha1 -b main && git remote add origin {ORIGIN}
gitmesh genesis
gitmesh node add delphi --on .
gitmesh assign gitmesh-git delphi --hold mesh-git --place repo={REPO} --place ssh=/srv/git/.ssh
gitmesh assign postgres delphi --hold mesh-store
mkdir modules/notes
"""
NOTES = """\
module: notes
seats: [mesh-controller]
requires:
  database: {module: postgres-database}
  data: {host: directory, owner: '1000:1000', mode: '0750'}
containers:
  notes:
    image: IMAGE
    entrypoint: [busybox, sh, -c, 'trap exit TERM; echo awake; busybox sleep 9999 & wait']
    user: '1000:1000'
    env: {URL: {file: '${database:url}'}}
    mounts: {/data: data}
"""
PSQL = "podman exec hellas.postgres.postgres psql -U postgres -Atd notes_delphi -c"
PUSH = "git add -A && git commit -qm On && git push -q"


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    """A mesh with notes on delphi, and a laptop that added sparta from its own clone."""
    with lab(
        tmp_path_factory.mktemp("lab") / "machines", {"laptop": 9, "sparta": 12, FIRST_NODE: 13}
    ) as booted:
        house, laptop = LabMesh(booted), booted["laptop"]
        house.prepare()
        image = Registry(booted).publish(POSTGRES, images()[POSTGRES])
        house.sh(INIT, folder="~")
        house.use_image(POSTGRES, image)
        house.file("modules/notes/module.yaml").write_text(NOTES.replace("IMAGE", image))
        house.sh(f"gitmesh assign notes delphi && {PUSH} -u origin main && gitmesh deploy")
        for name in (".ssh/id_ed25519", ".ssh/config", ".gitconfig"):
            given = (booted[FIRST_NODE].home / name).read_text()
            laptop.run("sh", "-c", f"umask 077 && cat > ~/{name}", given=given)
        laptop.write("etc/hosts", "127.0.0.1 localhost\n")
        laptop.shell(f"cd ~ && git clone -q {ORIGIN} hellas")
        laptop.shell("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_own")
        laptop.shell("echo 'IdentityFile ~/.ssh/id_ed25519\nIdentityFile ~/.ssh/id_own' >> ~/.ssh/config")
        for node in ("sparta", FIRST_NODE):
            own = (laptop.home / ".ssh/id_own.pub").read_text()
            booted[node].run("tee", "/root/.ssh/authorized_keys", given=own)
        change(house, f"gitmesh node add sparta --address {MESH}.12 --on root@{MESH}.12")
        house.until("notes runs", lambda: house.stands("notes@delphi") == "applied", within=120)
        yield house


def run_on_laptop(house: LabMesh, line: str, check: bool = True) -> CommandResult:
    return house.lab["laptop"].run("dash", "-c", f"cd ~/hellas && {line}", check=check)


def change(house: LabMesh, line: str) -> None:
    """Run a command on the laptop, then commit and deploy its changes."""
    run_on_laptop(house, f"git fetch -q && {line} && {PUSH}")
    house.sh("git pull -q && gitmesh deploy")


def wait_for_command(house: LabMesh, word: str) -> str:
    """Wait until status prints a command containing `word` on its own line, and return it."""
    found: list[str] = []

    def is_there() -> bool:
        output = run_on_laptop(house, "gitmesh status", check=False).said
        found[:] = re.findall(rf"^ +((?:if )?ssh .*{word}.*)$", output, re.MULTILINE)
        return bool(found)

    house.until(f"status has a command with {word}", is_there, within=90)
    print(found[0])  # shown if the test fails
    return found[0]


@pytest.mark.rule("G8")
def test_directory_copy_is_atomic(house: LabMesh) -> None:
    delphi, sparta = house.lab[FIRST_NODE], house.lab["sparta"]
    assert "awake" in run_on_laptop(house, "gitmesh logs notes").said
    delphi.shell(f"head -c 4000000 /dev/urandom > {DATA}/big && chown 1000:1001 {DATA}/big")
    change(house, "gitmesh move notes@delphi sparta")
    copy = wait_for_command(house, "tar")
    assert run_on_laptop(house, copy.replace(" | ssh ", " | head -c 2000000 | ssh "), check=False).status
    assert not sparta.shell(f"find {DATA}* -name big -o -name '*.coming-*' 2>/dev/null; true")
    run_on_laptop(house, copy)
    look = f"cd {DATA} && stat -c '%u %g %a %y' . big && sha256sum big .gitmesh"
    assert sparta.shell(look) == delphi.shell(look)
    change(house, "gitmesh assign notes sparta --moved data")
    house.until("it runs there", lambda: house.runs("sparta", "hellas.notes.notes"), within=120)
    assert "not done" in run_on_laptop(house, copy, check=False).said


@pytest.mark.rule("G8")
def test_database_is_copied_from_a_fresh_clone(house: LabMesh) -> None:
    house.lab[FIRST_NODE].shell(f"{PSQL} 'CREATE TABLE kept AS SELECT 7'")
    change(house, "gitmesh assign postgres sparta && gitmesh pin notes@sparta database postgres@sparta")
    run_on_laptop(house, f"git clone -q {ORIGIN} ~/fresh && rm -rf ~/hellas && mv ~/fresh ~/hellas")
    copy = wait_for_command(house, "gitmesh restore")
    assert f"ssh -J root@{MESH}.13 root@{MESH}.12 " in copy
    run_on_laptop(house, copy)
    assert house.lab["sparta"].shell(f"{PSQL} 'TABLE kept'") == "7\n"
    assert "/data" in run_on_laptop(house, "gitmesh show postgres@sparta").said
