"""Shared fixtures, isolation from the user's environment, and the search for leaked secrets."""

from __future__ import annotations

import gc
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from hypothesis import settings

from gitmesh.app.nodes.site import Site
from gitmesh.assess.expectation import SiteAnswer, SiteProbe
from gitmesh.core.model import system_folders
from gitmesh.repo.git import approved_commit, tree
from gitmesh.repo.load import last_record
from gitmesh.trust.keys import SealingKey, SigningKey
from gitmesh.vault.generate import generate_secret
from tests import canary
from tests.host.settled_mesh import copy_of, servers_down, settled_mesh
from tests.images.local_registry import confine_skopeo
from tests.in_process_git import in_process_git
from tests.in_process_queries import in_process_queries
from tests.real import EXAMPLE_MESH, NO_SITES, require
from tests.shared_modules import shared_modules
from tests.world import World

pytest_plugins = ["tests.tiers", "tests.durations", "tests.scheduling", "tests.time_limits"]

WITHOUT_SHORTCUTS = (
    "tests/repo/",
    "tests/simulation/",  # it installs them itself, below its own replacements
    "tests/attacks/test_git_pitfalls.py",
    "tests/catalogue/test_check_vs_lint.py",
    "tests/ci/test_git_3.py",
    "tests/cli/test_edit_cost.py",
    "tests/test_determinism.py",
    "tests/test_in_process_queries.py",
)
"""Tests of git and of the loader. Like smoke tests, they start git for each query and load each module."""

WATCH = canary.LeakDetector()
_USED_FOLDERS: set[Path] = set()
"""The `tmp_path` of each test since the last test file ended."""

# Deadlines would fail on a busy machine. Examples are fixed so that results are reproducible, except under
# `./dev soak`.
settings.register_profile("any-machine", deadline=None, derandomize="GITMESH_FUZZ" not in os.environ)
settings.load_profile("any-machine")

GITCONFIG = """\
[user]
    name = Ada
    email = ada@example.org
[init]
    defaultBranch = main
[commit]
    gpgSign = false
[gc]
    auto = 0
[maintenance]
    auto = false
[advice]
    detachedHead = false
"""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--discard-files", action="store_true", help="empty each tmp_path after its test file")


def pytest_configure() -> None:
    """Install the audit hook, and stop ignoring SIGINT and SIGHUP.

    Background jobs and nohup ignore these signals. Subprocesses would inherit that, and some tests send them.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        # Subprocesses inherit SIG_IGN, but not a handler.
        signal.signal(signal.SIGHUP, lambda *_: None)
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    """Python calls this for every `open` and `id`. As a bound method, it would cost four times as much."""
    if event in canary.PROCESS_EVENTS:
        WATCH.heard(event, arguments)


def pytest_collection_finish() -> None:
    """Stop the garbage collector from repeatedly scanning the collected tests."""
    gc.freeze()
    gc.set_threshold(20_000)


# --- Leak detection (tests/canary.py) ---


@pytest.fixture(scope="session", autouse=True)
def _secrets_carry_the_canary(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Prefix generated secrets and keys with the canary, and search command output for it."""
    WATCH.folder = tmp_path_factory.getbasetemp()
    invoke, communicate = CliRunner.invoke, subprocess.Popen.communicate

    def invoked(self: CliRunner, cli: Any, args: Any = None, *more: Any, **options: Any) -> Result:
        forget_git_answers()
        result = invoke(self, cli, args, *more, **options)
        WATCH.invoked(
            args.split() if isinstance(args, str) else list(args or ()), result.output, result.exception
        )
        return result

    def communicated(self: Any, *arguments: Any, **options: Any) -> Any:
        output = communicate(self, *arguments, **options)
        WATCH.ran(self.args, *output)
        return output

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.vault.store_update.generate_secret", canary.marked(generate_secret))
        for kind in (SigningKey, SealingKey):
            patch.setattr(kind, "generate", classmethod(lambda cls: cls(canary.seed())))
        patch.setattr(CliRunner, "invoke", invoked)
        patch.setattr(subprocess.Popen, "communicate", communicated)
        yield


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Fail a test that leaked the canary to its output or a subprocess."""
    outcome = yield
    report = outcome.get_result()
    if item.config.getoption("discard_files") and (folder := item.funcargs.get("tmp_path")):
        _USED_FOLDERS.add(folder)
    for name, text in report.sections:
        WATCH.look(f"pytest's section `{name}`", text)
    WATCH.look("the report of the failure", str(report.longrepr or ""))
    found = "\n".join(map(str, WATCH.taken()))
    if found and not report.passed:
        report.sections.append(("The canary was found", found))
    elif found:
        report.outcome = "failed"
        report.longrepr = f"the canary was found where no secret belongs (tests/canary.py):\n{found}"


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Attribute further leaks to this test."""
    WATCH.test = item.nodeid


@pytest.fixture(scope="module", autouse=True)
def _discard_files(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Free the memory that the files of finished tests occupy, after searching them for leaks.

    pytest's `tmp_path_retention_policy` would delete them unsearched, and while a mesh that the next test
    shares may still use them. The empty folders remain, so that no later test gets the same path.
    """
    yield
    folders = sorted(each for each in _USED_FOLDERS if each.is_dir())
    _USED_FOLDERS.clear()
    if folders:
        WATCH.left += map(str, canary.search(tmp_path_factory.getbasetemp(), folders))
        subprocess.run(["find", *folders, "-xdev", "-mindepth", "1", "-delete"], capture_output=True)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Search the remaining files and git objects for leaks.

    Each xdist worker searches its own folder and reports to the main process.
    """
    if WATCH.folder is not None:
        WATCH.left += map(str, canary.search(WATCH.folder))
    handed_on = getattr(session.config, "workeroutput", None)
    if handed_on is not None:
        handed_on["canary"] = WATCH.left
    elif WATCH.left:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Collect the leaks that an xdist worker found."""
    WATCH.left += getattr(node, "workeroutput", {}).get("canary", [])


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List the leaks found at the end."""
    if WATCH.left:
        terminalreporter.section("the canary was found where no secret belongs (tests/canary.py, PLANTED)")
        for each in WATCH.left:
            terminalreporter.line(each)


# --- Environment and shared meshes ---

_CLOCK_SKEW = "gitmesh.assess.report_summary.CLOCK_SKEW_SECONDS"


@pytest.fixture(scope="session", autouse=True)
def _home_of_its_own(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Isolate git and gitmesh with an empty HOME, a fixed identity and fixed commit times.

    The session scope also covers other fixtures and their subprocesses.
    """
    home = tmp_path_factory.mktemp("home")
    settings = home / ".gitconfig"
    settings.write_text(GITCONFIG)
    confine_skopeo(home)
    with pytest.MonkeyPatch.context() as patch:
        for name in [each for each in os.environ if _must_unset(each)]:
            patch.delenv(name)
        for name, value in _settings(home, settings).items():
            patch.setenv(name, value)
        yield


@pytest.fixture(scope="session", autouse=True)
def _nodes_may_run_ahead() -> Iterator[None]:
    """Accept reports from the future, because `World` advances the nodes' time and not the operator's.

    The tests of wrong clocks undo this with the fixture `checked_clocks`.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_CLOCK_SKEW, float("inf"))
        yield


@pytest.fixture
def checked_clocks(monkeypatch: pytest.MonkeyPatch) -> None:
    from gitmesh.core.model.heartbeat import CLOCK_SKEW_SECONDS

    monkeypatch.setattr(_CLOCK_SKEW, CLOCK_SKEW_SECONDS)


def _must_unset(name: str) -> bool:
    """Return whether the variable would leak host configuration into tests."""
    if name in ("GITMESH_REQUIRE_REAL", "GITMESH_SHARED", "GITMESH_BLESS"):
        return False
    return name.startswith(("GIT_", "GITMESH_", "SOPS_", "XDG_", "SSH_", "PG")) or name == "NO_COLOR"


def _settings(home: Path, settings: Path) -> dict[str, str]:
    return {
        "HOME": str(home),
        "GIT_CONFIG_GLOBAL": str(settings),
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_AUTHOR_DATE": "2026-01-01T00:00:00Z",
        "GIT_COMMITTER_DATE": "2026-01-01T00:00:00Z",
        "PYTHONPATH": os.pathsep.join(filter(None, [str(NO_SITES), os.environ.get("PYTHONPATH")])),
        "TZ": "UTC",
        "LC_ALL": "C.UTF-8",
    }


@pytest.fixture(scope="session", autouse=True)
def _cores_as_before() -> Iterator[None]:
    """Prevent in-process commands from disabling core dumps for later tests."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.host.node.memory.protect_process_memory", lambda: None)
        yield


@pytest.fixture(scope="session", autouse=True)
def _no_real_sites() -> Iterator[None]:
    """Keep the waits from requesting a mesh's public names, unless the test redirects its connections."""
    connect, visit = socket.create_connection, Site.visit

    def guarded(site: Site, **options: bool) -> SiteProbe:
        if socket.create_connection is connect:
            return SiteProbe(SiteAnswer.UNREACHED, f"tests do not request {site.url}")
        return visit(site, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Site, "visit", guarded)
        yield


@pytest.fixture(scope="session", autouse=True)
def _data_in_test_folders(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Let in-process tests place data in pytest's folders, although they are temporary."""
    own, is_cleared = f"{tmp_path_factory.getbasetemp()}/", system_folders.is_cleared
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            system_folders, "is_cleared", lambda path: is_cleared(path) and not path.startswith(own)
        )
        yield


@pytest.fixture(autouse=True)
def _garbage_collection() -> None:
    """Enable the collector, which an in-process `main` disables. Only it closes pygit2's pack files."""
    gc.enable()


@pytest.fixture(scope="session")
def example_mesh(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the example mesh, outside this repository."""
    copy = tmp_path_factory.mktemp("example") / "mesh"
    shutil.copytree(EXAMPLE_MESH, copy)
    return copy


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any, Any]:
    """Save git processes and repeated loading in a test and its fixtures."""
    if item.get_closest_marker("smoke") or item.nodeid.startswith(WITHOUT_SHORTCUTS):
        return (yield)
    with in_process_queries(), shared_modules():
        return (yield)


def forget_git_answers() -> None:
    """Empty the caches that a real command would begin without."""
    tree._RECENT.clear()
    last_record._record_at_tip.cache_clear()
    approved_commit._approved_at_tip.cache_clear()


@pytest.fixture(autouse=True)
def _git_transport(request: pytest.FixtureRequest) -> Iterator[None]:
    """Apply the `in_process_git` marker. Smoke tests always start real git."""
    marked = request.node.get_closest_marker("in_process_git") and not request.node.get_closest_marker(
        "smoke"
    )
    with in_process_git() if marked else nullcontext():
        yield


@pytest.fixture(scope="session")
def _settled_snapshot(tmp_path_factory: pytest.TempPathFactory) -> World:
    """Build the settled mesh once per process, and keep a pristine copy in the sibling `snapshot`."""
    folder = tmp_path_factory.mktemp("settled") / "world"
    with settled_mesh(folder) as world:
        subprocess.run(["cp", "-a", folder, folder.with_name("snapshot")], check=True)
    return world


@pytest.fixture(scope="module")
def settled(_settled_snapshot: World) -> Iterator[World]:
    """A mesh in which everything is delivered. To change it, use its copy `world`."""
    # Restored in place, because the signed documents contain the path of the origin.
    folder = _settled_snapshot.folder
    shutil.rmtree(folder)
    subprocess.run(["cp", "-a", folder.with_name("snapshot"), folder], check=True)
    with servers_down():
        yield World(folder, _settled_snapshot.now)


@pytest.fixture
def world(settled: World, tmp_path: Path) -> World:
    """A copy of the `settled` mesh for one test."""
    return copy_of(settled, tmp_path / "world")


@pytest.fixture(params=["debian", "conda"])
def each_restic(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Run a test with Debian's restic (0.14 in Debian 12) and with restic 0.18."""
    program = Path("/usr/bin/restic") if request.param == "debian" else Path(sys.prefix, "forge/bin/restic")
    require(program.exists(), f"{program} is missing")
    folder = tmp_path_factory.mktemp("restic")
    (folder / "restic").symlink_to(program)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
