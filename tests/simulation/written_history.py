"""A history that a test writes down for the oracle, without running gitmesh."""

from __future__ import annotations

from dataclasses import replace

from tests.simulation.oracle.commands import Ending, check_edit, check_ending
from tests.simulation.oracle.comments import check_comment
from tests.simulation.oracle.intent import PREVIEW, SERVICES, Commit, Intent, Main
from tests.simulation.oracle.ledger import Ledger
from tests.simulation.oracle.truth import EDGE, Container, Settings, Truth

_RESULTS = {"done": "healthy", "failed": "failed", "superseded": "failed"}
_FIRST = Settings("1", "t0", secret="s0")


class _WrittenMain(Main):
    def __init__(self) -> None:
        self.commits: list[Commit] = []
        self.published: list[Commit] = []

    def deployed(self) -> list[Commit]:
        return self.published


class WrittenHistory:
    """At first, `shop` and `wiki` serve on athens, and `finder`, which `wiki` uses, and `blog` on sparta."""

    def __init__(self) -> None:
        self.truth, self.main = Truth(), _WrittenMain()
        self.ledger = Ledger(self.truth, self.main)
        services = dict.fromkeys(SERVICES, Intent()) | {
            "shop": Intent("athens", settings=_FIRST),
            "wiki": Intent("athens", settings=_FIRST, provider="finder"),
            "finder": Intent("sparta", settings=_FIRST),
            "blog": Intent("sparta", settings=_FIRST),
        }
        self.main.commits.append(Commit("c0", 0, 0, services, frozenset(), False, frozenset()))
        self.main.published.append(self.main.tip)
        for copy in (EDGE, "shop@athens", "wiki@athens", "finder@sparta", "blog@sparta"):
            self.start(copy)
        self.begin_command()

    def push(self, service: str = "", *, is_deployed: bool = True, **parts: object) -> Commit:
        """Add a commit with other `parts`, which belong to the service or to the commit itself."""
        self.truth.record()
        tip, number = self.main.tip, len(self.main.commits)
        services = dict(tip.services)
        if service:
            intent = services[service]
            values = {name: parts.pop(name) for name in vars(_FIRST).keys() & parts.keys()}
            own = {name: parts.pop(name) for name in vars(intent).keys() & parts.keys()}
            services[service] = replace(intent, settings=replace(intent.settings, **values), **own)
        paths = frozenset([f"assignments/node/{service}.yaml" if service else f"file-{number}"])
        commit = replace(tip, id=f"c{number}", number=number, moment=self.truth.now, paths=paths)
        self.main.commits.append(replace(commit, services=services, **parts))
        self.main.published += [self.main.tip] * is_deployed
        return self.main.tip

    def open_preview(self, version: str) -> Commit:
        commit = self.push(PREVIEW, lead="sparta", **vars(replace(_FIRST, version=version)))
        self.start(f"{PREVIEW}@sparta")
        return commit

    def release_called(self, version: str, *, is_new_call: bool = False) -> Commit:
        """Let `wiki` call a new release of `finder`."""
        self.truth.reports += [] if is_new_call else [("athens", self.truth.now)]
        self.truth.containers["wiki@athens", "main"] = replace(
            self.container("wiki@athens"), backend=("sparta", 81)
        )
        commit = self.push("finder", version=version)
        self.truth.containers["finder@sparta", "main"] = replace(self.container("finder@sparta"), port=81)
        self.truth.record()
        return commit

    def container(self, copy: str, **values: str) -> Container:
        intent = self.main.tip.services.get(copy.partition("@")[0], Intent())
        return Container(copy, replace(intent.settings, **values), port=80)

    def start(self, copy: str, *, has_traffic: bool = True, **values: str) -> None:
        """Start the container that main asks for, except for `values`."""
        name = "main" if has_traffic else "spare"
        self.truth.containers[copy, name] = self.container(copy, **values)
        self.truth.with_traffic.setdefault(copy, "main")
        self.truth.record()

    def stop(self, copy: str) -> None:
        del self.truth.containers[copy, "main"]
        self.truth.record()

    def power_off(self, node: str) -> None:
        self.truth.off.add(node)
        self.truth.record()

    def comment(self, commit: Commit, text: str) -> None:
        check_comment(self.ledger, commit, f"### {text}", self.truth.reported)

    def edit(self, commit: Commit, **wish: dict) -> None:
        check_edit(self.ledger, commit, wish, "an edit")

    def begin_command(self) -> None:
        self.truth.record()
        self.truth.reported = dict.fromkeys(self.truth.reported, self.truth.now)
        self._start = self.main.tip, self.truth.now, dict(self.truth.reported)

    def end_command(
        self,
        words: str,
        verdict: str = "",
        pushed: Commit | None = None,
        *,
        exit_code: int | None = None,
        wish: dict | None = None,
        causes: tuple[dict, ...] = (),
        **fields: object,
    ) -> None:
        """Judge the command. Without a `verdict`, it has ended with an error instead of a wait's result."""
        status = {"commit": self.main.published[-1].id, "deploy": 1, "nodes": [], "causes": causes}
        wait = {"verdict": verdict, "result": _RESULTS.get(verdict), "status": status}
        wait |= {"unmet": [], "serving": {}, "shared_failure": None, **fields}
        code = int(verdict != "done") if exit_code is None else exit_code
        ending = Ending(tuple(words.split()), code, wait if verdict else {}, "", *self._start, pushed)
        check_ending(self.ledger, ending, wish or {})
