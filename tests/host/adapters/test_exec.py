"""The exec adapter: the provisioner's inputs, answers and errors, also in a real container."""

from __future__ import annotations

import os
import time
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model.declaration import AssignmentSpec, ConsumerSpec, ProvisionSpec
from gitmesh.core.model.record import Orphan
from gitmesh.core.model.rotation import Phase
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import (
    AdministratorError,
    Answers,
    Backend,
    BackendDownError,
    Consumer,
    EnsureResult,
    RejectedError,
    ResourceGoneError,
)
from gitmesh.host.adapters.exec import Exec
from gitmesh.host.fill.holes import SecretValue
from gitmesh.host.node.consumers import ServedConsumers, ServedRequirement
from gitmesh.host.node.state import StateStore
from gitmesh.host.providers.deprovision import Deprovisioner
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult, provide
from gitmesh.host.providers.served_consumers import with_new_consumers
from gitmesh.host.runtimes.container_exec import ContainerShell, NotRunningError, enter_container
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import credential
from tests.host.containers import Podman
from tests.host.providers.test_provision import (
    ADMIN,
    APPLYING,
    DECLARATION,
    TO,
    as_previous,
    secret,
    to_vault,
)
from tests.host.providers.test_provision import spec as secret_spec
from tests.host.server_benches import ExecBench
from tests.processes import unique_secret, watch_processes
from tests.real import PROJECT, require

APP = Consumer("gitea@athens.stats", "gitea_athens", {"domain": "git.example.org", "size": 3}, {"page": "/x"})


@pytest.fixture
def bench(request: pytest.FixtureRequest) -> ExecBench:
    return ExecBench(request)


def shell(bench: ExecBench, script: str) -> Backend:
    """Return a backend that runs `script` with the verb as $1 and the folder as $2."""
    return replace(bench.backend, options={"in": "app", "command": ["sh", "-ec", script, "sh"]})


def test_its_program_gets_a_file_for_each_value(bench: ExecBench) -> None:
    seen = (
        'cd "$2"; find [!a]* a[!n]* -type f > answer/names; cat as slot asks/size serves/page > answer/some'
    )
    answers = Exec().ensure(shell(bench, seen), APP, credential(APP, "b")).answers
    names = (
        "admin/login admin/previous admin/value as begins asks/domain asks/size login secret serves/page slot"
    )
    assert set(str(answers["names"]).split()) == set(names.split())
    assert answers["some"] == "gitea_athensb3/x"


@pytest.mark.rule("C10")
def test_secret_files_are_private_and_removed_afterwards(bench: ExecBench) -> None:
    modes = 'stat -c "%a %u" "$2" "$2/secret" "$2/admin/value" | sort -u > "$2/answer/modes"; exit 3'
    with pytest.raises(RejectedError, match="ensure exited with status 3"):
        Exec().ensure(
            shell(bench, modes.replace("; exit 3", '; cat "$2/answer/modes" >&2; exit 3')), APP, None
        )
    answers = Exec().ensure(shell(bench, modes.replace("; exit 3", "")), APP, None).answers
    assert str(answers["modes"]).splitlines() == [f"600 {os.geteuid()}", f"700 {os.geteuid()}"]


@pytest.mark.rule("D5")
def test_resource_is_found_and_purged_by_its_stored_answer(bench: ExecBench, tmp_path: Path) -> None:
    sites, provider, enter = tmp_path / "sites", "umami@sparta", bench.backend.enter
    sites.mkdir()
    by_id = f"""cd {sites}; case $1 in
        ensure) {{ cat "$2/answered/site" || mktemp XXXXXX; }} > "$2/answer/site" ;;
        purge) rm -f "$(cat "$2/answered/site")" ;;
    esac"""
    gitea = ConsumerSpec(APP.to, APP.as_, "athens", "127.0.0.11", answers=("site",))

    def pull(*consumers: ConsumerSpec, **purging: Orphan) -> list[Path]:
        assert enter is not None
        provision = ProvisionSpec("exec", options=shell(bench, by_id).options, consumers=consumers)
        spec = AssignmentSpec("umami_sparta", provides={"site": provision})
        declared = replace(DECLARATION, assignments={provider: spec}, purging=purging)
        with RootDir(tmp_path) as root:
            known = with_new_consumers(declared, {provider}, StateStore(root).served().consumers)
            done = provide(
                declared,
                {provider},
                {},
                before=PreviousProvision(served=known),
                to_vault=to_vault,
                enter=lambda _, name: enter(name),
            )
            leaving = Deprovisioner(declared, {}, done, lambda _, name: enter(name))
            StateStore(root).save_served(leaving.clean_up(ServedConsumers(known), 1, lambda *_: True))
        assert not done.failed
        return list(sites.iterdir())

    (site,) = pull(gitea)
    assert pull() == pull(gitea) == pull() == [site]
    assert not pull(o1=Orphan("resource", "gitea@athens", "stats", "sparta", provider, "site", APP.as_))


class Forge:
    """A provider with one current and one former consumer.

    Its provisioner logs to the file `calls` and creates each resource as a file, ignoring `begins`.
    """

    def __init__(self, folder: Path, logins: tuple[str, str] | None = None, **options: str) -> None:
        self.folder, self.before = folder, PreviousProvision()
        (folder / "memory").mkdir()
        script = f"""cd {folder}; test ! -e down || exit 75; as=$(cat "$2/as"); test ! -e $as.refused
            test ! -e $as.$1
            echo $1 $as $(cat "$2/slot") >> calls
            case $1 in ensure) touch $as ;; confirm) test -e $as ;; esac"""
        provision = ProvisionSpec(
            "exec",
            options={"in": "app", "command": ["sh", "-ec", script, "sh"], **options},
            consumers=(ConsumerSpec(TO, "app", "athens", "127.0.0.11", secret=TO),),
        )
        self.declared = replace(
            DECLARATION,
            assignments={"forge@sparta": AssignmentSpec("forge", provides={"api": provision})},
            secrets={TO: replace(secret_spec(TO, "app"), logins=logins)},
        )

    def pull(self, value: SecretValue) -> tuple[ProvisionResult, list[str]]:
        """Provision once and return the result with the `retire` and `remove` calls."""
        (self.folder / "calls").write_text("")
        left = {"forge@sparta/api/old": ServedRequirement("old@athens.api", login=True, left=1, closed=True)}
        with RootDir(Path("/")) as root:

            def enter(*_: str) -> nullcontext[ContainerShell]:
                return nullcontext(ContainerShell(root, memory=str(self.folder / "memory")))

            done = provide(
                self.declared,
                {"forge@sparta"},
                {TO: value},
                before=self.before,
                to_vault=to_vault,
                enter=enter,
            )
            Deprovisioner(self.declared, {}, done, enter).clean_up(ServedConsumers(left), 2, lambda *_: True)
        self.before = as_previous(done)
        calls = (self.folder / "calls").read_text().splitlines()
        return done, [each for each in calls if each.startswith("re")]


FORMER_CONSUMER_CALLS = ["retire old a", "retire old b", "remove old"]


@pytest.mark.rule("D5")
def test_old_logins_are_retired_again_after_each_start(tmp_path: Path) -> None:
    forge, value = Forge(tmp_path, rotation="two"), secret(1, 2, "b")
    (tmp_path / "down").touch()
    assert [each.requirement for each in forge.pull(value)[0].waiting] == [TO]
    (tmp_path / "down").unlink()
    for _ in range(2):
        done, calls = forge.pull(value)
        assert calls == ["retire app a", *FORMER_CONSUMER_CALLS]
        assert (done.changes, done.failed) == ([], []), "nobody knows that anything was back"
        assert forge.pull(value)[1] == []
        for note in (tmp_path / "memory").iterdir():
            note.unlink()


@pytest.mark.rule("D5")
def test_old_logins_are_retired_again_daily(tmp_path: Path) -> None:
    forge, value = Forge(tmp_path, rotation="two"), secret(1, 2, "b")
    forge.pull(value)
    for note in (tmp_path / "memory").iterdir():
        os.utime(note, (0, time.time() - 86400))
    assert forge.pull(value)[1] == ["retire app a", *FORMER_CONSUMER_CALLS]
    assert forge.pull(value)[1] == []


@pytest.mark.rule("D5")
@pytest.mark.parametrize(
    ("logins", "version", "calls"),
    [(("a", "b"), 2, ["retire app a"]), (("a", "b"), 1, []), (("a", "a"), 2, []), (None, 2, [])],
)
def test_sole_credential_is_not_retired_again(
    tmp_path: Path, logins: tuple[str, str] | None, version: int, calls: list[str]
) -> None:
    assert Forge(tmp_path, logins).pull(secret(1, version, "b"))[1] == [*calls, *FORMER_CONSUMER_CALLS]


@pytest.mark.rule("D2")
def test_rotation_in_place_retires_the_login_left_by_two_logins(tmp_path: Path) -> None:
    forge = Forge(tmp_path, ("app_a", "app_b"))
    forge.pull(secret(1, 2, "b"))
    forge.declared = replace(
        forge.declared, secrets={TO: replace(secret_spec(TO, "app"), logins=("app_a",) * 2)}
    )
    assert forge.pull(secret(1, 2, "b"))[1] == []
    done, calls = forge.pull(replace(secret(2, 3, "a"), phase=Phase.CHANGE))
    assert (calls, done.failed) == (["retire app b"], [])
    assert "ensure app a" in (tmp_path / "calls").read_text().partition("retire app b")[2]
    assert forge.pull(secret(2, 3, "a"))[1] == []


@pytest.mark.rule("D2")
@pytest.mark.parametrize("phase", [Phase.ENSURE, Phase.MOVE, Phase.BACK])
def test_second_login_outlasts_a_rotation_begun_with_two_logins(tmp_path: Path, phase: Phase) -> None:
    forge, in_use = Forge(tmp_path, ("app_a", "app_b")), secret(1, 2, "b")
    forge.pull(in_use)
    forge.declared = replace(
        forge.declared, secrets={TO: replace(secret_spec(TO, "app"), logins=("app_a",) * 2)}
    )
    assert forge.pull(replace(secret(2, 3, "a"), phase=phase, beside=in_use))[1] == []
    assert forge.pull(replace(secret(2, 3, "a"), phase=Phase.RETIRE))[1] == ["retire app b"]


def test_failed_repeat_removal_is_only_a_remark(tmp_path: Path) -> None:
    (tmp_path / "old.refused").touch()
    done, _ = Forge(tmp_path).pull(secret(1))
    why = "forge@sparta: has not removed the login of old@athens.api again: retire exited with status 1"
    assert (done.remarks, done.failed) == ([why], [])


def test_failed_repeat_retirement_is_only_a_remark(tmp_path: Path) -> None:
    (tmp_path / "app.retire").touch()
    done, _ = Forge(tmp_path, rotation="two").pull(secret(1, 2, "b"))
    why = f"forge@sparta: an old login of {TO} may have reappeared: retire exited with status 1"
    assert (done.remarks, done.failed) == ([why], [])


def test_recreated_resource_is_reported_as_repaired(tmp_path: Path) -> None:
    forge = Forge(tmp_path)
    forge.pull(secret(1))
    (tmp_path / "app").unlink()
    assert forge.pull(secret(1))[0].changes == [f"forge@sparta: repaired {TO}: confirm exited with status 1"]


def test_rejected_administrator_is_reported_once(tmp_path: Path) -> None:
    script = f"test ! -e {tmp_path}/changed || {{ echo another password >&2; exit 77; }}"
    ((id_, spec),), options = DECLARATION.assignments.items(), {"in": "app", "command": ["sh", "-c", script]}
    consumers = spec.provides["postgres-database"].consumers
    provision = ProvisionSpec("exec", admin=ADMIN, options=options, consumers=consumers)
    declared = replace(DECLARATION, assignments={id_: replace(spec, provides={"api": provision})})

    def pull(before: PreviousProvision) -> ProvisionResult:
        with RootDir(Path("/")) as root:
            shell = ContainerShell(root, memory=str(tmp_path))
            return provide(
                declared,
                {id_},
                APPLYING,
                before=before,
                to_vault=to_vault,
                enter=lambda *_: nullcontext(shell),
            )

    served = as_previous(pull(PreviousProvision()))
    (tmp_path / "changed").touch()
    for before in (served, PreviousProvision()):
        done = pull(before)
        ((who, why),) = done.failed
        assert who == id_ and why.startswith("exec in app rejected the administrator login: ")
        assert why.endswith(
            f"another password; the value that `gitmesh reveal {ADMIN}` shows has to be its password"
        )
        assert {each.requirement for each in done.waiting} == {each.to for each in consumers}
        assert done.confirms == before.confirms


def test_lost_resource_is_not_recreated(bench: ExecBench) -> None:
    lost = 'test "$(cat "$2/begins")" = yes || { echo "the site x" >&2; exit 66; }'
    assert Exec().ensure(shell(bench, lost), APP, None).made
    issues = shell(bench, f'{lost}; echo issued > "$2/answer/token"')
    assert Exec().issue(issues, replace(APP, issues="token"), "a", "gitea_athens").made
    with pytest.raises(ResourceGoneError, match="the site x"):
        Exec().ensure(shell(bench, lost), replace(APP, begins=False), None)


@pytest.mark.rule("C10")
def test_secrets_in_program_output_are_redacted(bench: ExecBench) -> None:
    script = (
        'printf "first\\n\\033[1mnot with %s or %s" "$(cat $2/secret)" "$(cat $2/admin/value)" >&2; false'
    )
    with pytest.raises(RejectedError) as rejected:
        Exec().ensure(shell(bench, script), APP, credential(APP))
    assert str(rejected.value) == "ensure exited with status 1: [1mnot with <secret> or <secret>"


@pytest.mark.parametrize(
    ("script", "why"),
    [
        ('head -c 70000 /dev/zero > "$2/answer/long"', "answer/long"),
        ('printf "\\377" > "$2/answer/site"', "answer/site"),
        ('echo "{" > "$2/answer/site.json"', r"answer/site\.json"),
        ('ln -s /etc/passwd "$2/answer/site"', "answer/site"),
        ('mkfifo "$2/answer/site"', "answer/site"),
    ],
)
def test_invalid_answer_is_rejected(bench: ExecBench, script: str, why: str) -> None:
    with pytest.raises(RejectedError, match=why):
        Exec().ensure(shell(bench, script), APP, None)


@pytest.mark.rule("C5")
def test_issued_secret_is_excluded_from_answers(bench: ExecBench) -> None:
    issues = shell(bench, 'printf "GM%s\\n" CANARYtoken > "$2/answer/token"; echo /api > "$2/answer/page"')
    issued = Exec().issue(issues, replace(APP, issues="token"), "a", "gitea_athens")
    assert (issued.secret, issued.answers) == (Secret("GMCANARYtoken"), {"page": "/api"})
    with pytest.raises(RejectedError, match="answer/token"):
        Exec().issue(shell(bench, "true"), replace(APP, issues="token"), "a", "gitea_athens")


# --- in a container ------------------------------------------------------------------------------------

UMAMI = "hellas.umami.umami"
UMAMIS_ADMIN = unique_secret()


def umami(podman: Podman) -> Backend:
    """Start a fake umami with the module's real provisioner and return its backend."""
    require(Path("/usr/bin/node").exists(), "no Node.js is installed here (Debian: nodejs)")
    program = asset("mesh-repo-template") / "modules/umami/provision.mjs"
    server = PROJECT / "tests/host/umami.mjs"
    mounts = {program: "/opt/provision.mjs", server: "/opt/umami.mjs"}
    podman.start(UMAMI, "node", "/opt/umami.mjs", mounts=mounts)
    options = {"in": "umami", "command": ["node", "/opt/provision.mjs"], "first": "umami"}
    return Backend(
        login="admin", admin=Secret(UMAMIS_ADMIN), options=options, reads_as=(1001, 1001),
        enter=lambda name: enter_container(f"hellas.umami.{name}", podman.command),
    )  # fmt: skip


def retry_until_up(attempt: partial[EnsureResult]) -> Answers:
    """Retry `attempt` until the server is up and return the answers."""
    for _ in range(100):
        try:
            return attempt().answers
        except BackendDownError:
            time.sleep(0.2)
    return attempt().answers


@pytest.mark.real
@pytest.mark.rule("C10")
@pytest.mark.system
def test_umami_provisioner_works_in_a_container(podman: Podman) -> None:
    backend, app = (
        umami(podman),
        Consumer("gitea@athens.stats", "gitea_athens", {"domain": "git.example.org"}),
    )
    with watch_processes() as seen:
        first = retry_until_up(partial(Exec().ensure, backend, app, None))
    assert len(str(first["site"])) == 36
    assert any(b"provision.mjs\0ensure" in each for each in seen)
    assert not any(UMAMIS_ADMIN.encode() in each for each in seen)
    assert Exec().ensure(backend, app, None).answers == first
    Exec().confirm(backend, app, None)
    renamed = replace(app, as_="not_its_name", answered=first, begins=False)
    assert Exec().ensure(backend, renamed, None).answers == first, "a person may rename a site"
    with pytest.raises(AdministratorError, match="another password"):
        Exec().confirm(replace(backend, admin=Secret("of before")), app, None)
    Exec().remove(backend, app)
    Exec().confirm(backend, app, None)
    Exec().purge(backend, app)
    with pytest.raises(RejectedError, match="no such site"):
        Exec().confirm(backend, app, None)
    with pytest.raises(ResourceGoneError, match="the site gitea_athens"):
        Exec().ensure(backend, replace(app, answered=first, begins=False), None)
    assert podman.run("exec", UMAMI, "ls", "-A", "/dev/shm") == ""
    podman.run("stop", "--time=0", UMAMI)
    with pytest.raises(BackendDownError):
        Exec().confirm(backend, app, None)


@pytest.mark.real
def test_entering_a_missing_container_raises_not_running(podman: Podman) -> None:
    with pytest.raises(NotRunningError), enter_container("no.such.container", podman.command):
        pass
    with pytest.raises(NotRunningError), enter_container("no.such.container", ("no-such-podman",)):
        pass
