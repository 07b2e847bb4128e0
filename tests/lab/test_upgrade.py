"""Upgrade a mesh that the previous release set up, while a client uses its site.

Each request passes through Caddy on the first node, Gitea on the second, and PostgreSQL on the first again.
A user with sudo replaces the root logins after the setup. One node has a broken apt source.
The tests share state and run in order.
"""

from __future__ import annotations

import io
import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from zipfile import ZipFile

import jsonschema
import pytest

from gitmesh import __version__
from gitmesh.app.nodes.own_wheel import build_wheel
from gitmesh.app.roles.start_steps import hook_steps
from gitmesh.assets import asset
from gitmesh.build_info import LOCK_FILE
from gitmesh.core.model.format_versions import FORMAT
from tests.forge.gitea_server import wait_for
from tests.lab.debian import offer_wheels, replace_root_login
from tests.lab.lab import Lab
from tests.lab.quick_start import (
    LAPTOP,
    SECOND,
    SERVER,
    SITE,
    START,
    boot_machines,
    run_on_laptop,
    use_lab_modules,
)
from tests.years.released_programs import PREVIOUS, install_release

pytestmark = [pytest.mark.system, pytest.mark.real]
NODES = (SECOND, SERVER)
REPO = "/srv/git/example.git"
HOOK = f"{REPO}/hooks/post-receive"
_CLIENT = f"""\
while sleep 0.1; do
    curl -s -m 30 --cacert /root/authority.crt -o /dev/null -w '%{{http_code}} %{{exitcode}}\\n' \\
        https://{SITE}/api/healthz >> /root/responses
done
"""


@dataclass
class Scene:
    lab: Lab
    first_containers: list[str]

    def upgrade(self, options: str, code: int) -> Any:
        line = f"cd example && PYTHONPATH=~/new gitmesh upgrade {options} --format json > ~/upgraded.json"
        done = run_on_laptop(self.lab, line, check=False)
        output = (self.lab[LAPTOP].home / "upgraded.json").read_text()
        print(done.said)
        assert done.status == code, output
        jsonschema.validate(json.loads(output), json.loads((asset("schemas") / "upgraded.json").read_text()))
        return json.loads(output)

    def versions(self) -> set[str]:
        return {self.lab[name].shell("gitmesh --version").split()[-1] for name in NODES}


def containers(lab: Lab) -> list[str]:
    listing = "podman ps --sort names --format '{{.Names}} {{.ID}} {{.StartedAt}}'"
    return [line for name in NODES for line in lab[name].shell(listing).splitlines()]


def states(result: Any) -> list[tuple[str, str]]:
    return [(each["node"], each["state"]) for each in result["nodes"]]


def install_both_versions(lab: Lab) -> None:
    """Install ~/old and ~/new on the laptop. The old modules get the lab's images and authority."""
    home = lab[LAPTOP].home
    ZipFile(io.BytesIO(build_wheel())).extractall(home / "new")
    install_release(PREVIOUS, home / "old")
    use_lab_modules(lab[LAPTOP], home / "old")
    for name in NODES:
        offer_wheels(lab[name], (home / "old" / LOCK_FILE).read_bytes())


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    with boot_machines(tmp_path_factory.mktemp("lab") / "machines") as lab:
        install_both_versions(lab)
        for line in (
            f"{START} --yes",
            f"cd example && gitmesh node add {SECOND} --on root@{lab.addresses[SECOND]}",
            "cd example && git add -A && git commit -qm 'Add a node' && git push -q",
            f"cd example && gitmesh add gitea --node {SECOND} --yes",
        ):
            run_on_laptop(lab, f"export PYTHONPATH=~/old && {line}")
        for name in NODES:
            lab[name].shell("dpkg --remove skopeo")
            replace_root_login(lab[name])
            with (lab[LAPTOP].home / ".ssh/config").open("a") as config:
                config.write(f"Host {name}\n  HostName {lab.addresses[name]}\n  User admin\n")
        lab[SECOND].shell("echo 'deb file:/missing ./' >> /etc/apt/sources.list && ! apt-get update")
        (lab[LAPTOP].home / "client.sh").write_text(_CLIENT)
        lab[LAPTOP].shell("systemd-run --unit client sh /root/client.sh")
        yield Scene(lab, containers(lab))


def test_dry_run_installs_nothing(scene: Scene) -> None:
    result = scene.upgrade("--dry-run", 0)
    assert states(result) == [(SECOND, "outdated"), (SERVER, "outdated")]
    assert (result["files"], result["formats"], scene.versions()) == (["mesh.yaml"], PREVIOUS, {PREVIOUS})


def test_unreachable_node_holds_back_the_controller(scene: Scene) -> None:
    config = scene.lab[LAPTOP].home / ".ssh/config"
    original = config.read_text()
    config.write_text(f"{original}Host {SECOND}\n  Port 9\n")
    try:
        assert states(scene.upgrade("--yes", 1)) == [(SECOND, "unreachable"), (SERVER, "outdated")]
    finally:
        config.write_text(original)
    assert scene.versions() == {PREVIOUS}


def test_ctrl_c_during_an_installation_commits_nothing(scene: Scene) -> None:
    laptop = scene.lab[LAPTOP]
    laptop.shell(
        "systemd-run -u upgrade --uid root -E PYTHONPATH=/root/new gitmesh upgrade -y --repo /root/example"
    )
    wait_for(lambda: scene.lab[SECOND].shell("grep -lsa 'requirements.tx[t]' /proc/*/cmdline; true"), 600)
    laptop.shell("systemctl kill --signal INT upgrade")
    wait_for(lambda: laptop.run("systemctl", "is-active", "upgrade", check=False).status)
    assert laptop.shell("systemctl show --value -p ExecMainStatus upgrade").strip() == "130"
    assert laptop.shell("git -C ~/example status --short --branch").strip() == "## main...origin/main"


def test_interrupted_copy_keeps_the_git_hooks(scene: Scene) -> None:
    server, digests = scene.lab[SERVER], f"sha256sum {REPO}/*/*-receive"
    before = server.shell(digests)
    for step in hook_steps(SERVER, REPO):
        assert server.run("sh", "-ec", step.script, given=step.stdin()[:100], check=False).status
    assert server.shell(digests) == before


def test_one_command_upgrades_the_mesh(scene: Scene) -> None:
    scene.lab[SERVER].shell(f"echo '# outdated' >> {HOOK}")
    result = scene.upgrade("--yes", 0)
    assert (result["result"], result["formats"]) == ("upgraded", FORMAT)
    assert scene.versions() == {__version__}
    scene.lab[SECOND].shell("skopeo --version")
    assert scene.lab[SERVER].shell(f"cat {HOOK}") == (asset("hooks") / "post-receive").read_text()

    repeated = scene.upgrade("", 0)  # asks no question, because nothing is left to change
    assert (repeated["files"], states(repeated)) == ([], [(SECOND, "current"), (SERVER, "current")])


def test_no_request_failed_and_no_container_restarted(scene: Scene) -> None:
    scene.lab[LAPTOP].shell("systemctl is-active client && systemctl stop client")
    responses = Counter((scene.lab[LAPTOP].home / "responses").read_text().splitlines())
    print(responses)
    assert responses.keys() == {"200 0"} and responses.total() > 100
    assert len(scene.first_containers) == 3 and containers(scene.lab) == scene.first_containers


def test_compressed_dump_is_restored_through_sudo(scene: Scene) -> None:
    database, in_server = f"gitea_{SECOND}", "podman exec example.postgres.postgres"
    psql = f"{in_server} psql --username=postgres --dbname={database} -Atc"
    dump = f"ssh {SERVER} sudo {in_server} pg_dump --username=postgres --create {database}"
    run_on_laptop(scene.lab, f"set -o pipefail && {dump} | gzip > gitea.sql.gz")
    scene.lab[SERVER].shell(f"{psql} 'CREATE TABLE later ()'")
    run_on_laptop(scene.lab, "cd example && PYTHONPATH=~/new gitmesh restore gitea ~/gitea.sql.gz")
    tables = scene.lab[SERVER].shell(f"{psql} 'SELECT tablename FROM pg_tables'").split()
    assert "repository" in tables and "later" not in tables
