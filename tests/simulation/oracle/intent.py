"""What each commit of main asks for, read from its YAML without gitmesh's loader."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path

import pygit2
import yaml

from tests.simulation.oracle.truth import Settings

SERVICES = ("shop", "wiki", "finder", "seeker", "blog", "blog-pr-1", "monitor", "api", "front")
PREVIEW = "blog-pr-1"
UNSUPPLIED = "unsupplied"
"""The name of a requirement for which nobody supplies a secret. The controller refuses such a commit."""


@dataclass(frozen=True)
class Intent:
    """What main asks of one service. Without `nodes`, it is not assigned."""

    lead: str = ""
    replicas: tuple[str, ...] = ()
    settings: Settings = field(default_factory=Settings)
    host: str = ""
    provider: str = ""
    """The module that it calls, or from which it gets the setting `api`."""
    serves: str = ""
    """The value that a provider passes to its consumers."""
    is_stopped: bool = False
    rotations: int = 0

    @property
    def nodes(self) -> tuple[str, ...]:
        return (self.lead, *self.replicas) if self.lead else ()

    @property
    def running_on(self) -> tuple[str, ...]:
        return () if self.is_stopped else self.nodes

    @property
    def parts(self) -> dict[str, object]:
        """Return everything that a change can alter, by name."""
        parts = {**vars(self), **vars(self.settings)}
        del parts["settings"]
        return parts

    def changed_parts(self, other: Intent) -> list[str]:
        theirs = other.parts
        return [name for name, value in self.parts.items() if theirs[name] != value]


@dataclass(frozen=True)
class Commit:
    """A commit of main. `moment` is the one at its push, and `number` its position in the history."""

    id: str
    number: int
    moment: int
    services: Mapping[str, Intent]
    paused: frozenset[str]
    is_refused: bool
    paths: frozenset[str]
    """The files that it has changed."""
    callers: tuple[str, ...] = ()
    """The nodes that run the service which calls `shop`."""

    def consumers_of(self, provider: str) -> set[str]:
        return {name for name, each in self.services.items() if each.provider == provider}

    def parts_changed_since(self, old: Commit, service: str) -> set[str]:
        parts = {*self.services[service].changed_parts(old.services[service])}
        # Excuse "unused value": no deployment shows it, unless the same copy gets it before and after.
        consumers = self.consumers_of(service) & old.consumers_of(service)
        is_used = any(self.services[each].lead == old.services[each].lead for each in consumers)
        return parts if is_used else parts - {"serves"}


class Main:
    """The commits of main, oldest first. Call `follow` after each push."""

    def __init__(self, origin: Path, first_secret: str) -> None:
        self._repo = pygit2.Repository(str(origin))
        self._secrets: dict[str, str] = {}
        """The value in each encrypted file, by the ID of its blob."""
        self.commits: list[Commit] = []
        self.follow(0, dict.fromkeys(SERVICES, first_secret))

    @property
    def tip(self) -> Commit:
        return self.commits[-1]

    def follow(self, moment: int, supplied: Mapping[str, str]) -> Commit | None:
        """Return main's tip if it is new. `supplied` has the secrets that its author typed, by service."""
        head = self._repo.references["refs/heads/main"].peel(pygit2.Commit)
        if self.commits and self.tip.id == str(head.id):
            return None
        services = dict.fromkeys(SERVICES, Intent()) | dict(self._read_services(head.tree, supplied))
        paused = {each.name.removesuffix(".yaml") for each in head.tree["nodes"] if _is_paused(_load(each))}
        is_refused = UNSUPPLIED in _load(head.tree["modules/seeker/module.yaml"])["requires"]
        deltas = head.parents[0].tree.diff_to_tree(head.tree).deltas
        paths = frozenset(each.new_file.path for each in deltas)
        callers = tuple(each.name for each in head.tree["assignments"] if "caller.yaml" in each)
        commit = Commit(
            str(head.id), len(self.commits), moment, services, frozenset(paused), is_refused, paths, callers
        )
        self.commits.append(commit)
        return self.tip

    def find(self, id_: str) -> Commit:
        return next(each for each in self.commits if each.id == id_)

    def parent_of(self, commit: Commit) -> Commit:
        return self.commits[max(commit.number - 1, 0)]

    def since(self, commit: Commit) -> list[Commit]:
        return self.commits[commit.number :]

    def changed_services(self, commit: Commit) -> list[str]:
        before = self.parent_of(commit).services
        return [name for name in SERVICES if before[name] != commit.services[name]]

    def last_change(self, service: str, until: Commit) -> Commit:
        """Return the commit since which the service has been as in `until`."""
        while until.number and service not in self.changed_services(until):
            until = self.parent_of(until)
        return until

    def last_deployed_change(self, service: str, until: Commit) -> Commit:
        """Like `last_change`, but skip a change and its reversal if no deployment had them."""
        last = self.last_change(service, until)
        earlier = [each for each in self.deployed() if each.number < last.number] if last.number else []
        is_void = earlier and earlier[-1].services[service] == last.services[service]
        return self.last_deployed_change(service, earlier[-1]) if is_void else last

    def deployed(self) -> list[Commit]:
        """Return the commits that the deploy branch names as its sources, oldest first."""
        log = self._repo.walk(self._repo.references["refs/heads/deploy"].target)
        messages = "\n".join(each.message for each in log)
        return [each for each in self.commits if f"Source: {each.id}" in messages]

    def _read_services(self, tree, supplied: Mapping[str, str]) -> Iterator[tuple[str, Intent]]:
        assignments = {
            file.name.removesuffix(".yaml"): (folder.name, _load(file))
            for folder in tree["assignments"]
            for file in folder
        }
        for name in assignments.keys() & {*SERVICES} - {PREVIEW}:
            node, assignment = assignments[name]
            intent = _read_intent(tree, name, node, assignment)
            secret = self._read_secret(tree, f"{name}@{node}", assignment, supplied.get(name))
            intent = replace(intent, settings=replace(intent.settings, secret=secret))
            yield name, intent
            if name == "blog" and PREVIEW in assignments:
                yield PREVIEW, _read_preview(intent, *assignments[PREVIEW])

    def _read_secret(self, tree, copy: str, assignment: dict, supplied: str | None) -> str:
        values = assignment.get("values") or {}
        name = values.get("env.LICENCE", {}).get("secret") or values.get("licence") or f"{copy}.licence"
        if f"handed/{name}.yaml" not in tree:
            return ""
        blob = str(tree[f"handed/{name}.yaml"].id)
        if blob not in self._secrets:
            assert supplied, f"nobody has supplied {name}"
            self._secrets[blob] = supplied
        return self._secrets[blob]


def _read_intent(tree, name: str, node: str, assignment: dict) -> Intent:
    module, values = _load(tree[f"modules/{name}/module.yaml"]), assignment.get("values") or {}
    image = (assignment.get("images") or {}).get("main") or module["containers"]["main"]["image"]
    provider = _provider_of(tree, node, assignment) if "index" in module["requires"] else ""
    api = _served_value(_load(tree[f"modules/{provider}/module.yaml"])) if provider else ""
    requests = [_load(each) for each in tree["rotations.d"]] if "rotations.d" in tree else []
    return Intent(
        lead=node,
        replicas=tuple(sorted(assignment.get("replicas") or ())),
        settings=Settings(_tag_of(image), values.get("title", "t0"), api, template=_template_of(module)),
        host=values.get("web.name", ""),
        provider="api" if "api" in module["requires"] else provider,
        serves=_served_value(module),
        is_stopped=bool(assignment.get("stopped")),
        rotations=sum(each.get(f"{name}@{node}.token", 0) for each in requests),
    )


def _provider_of(tree, node: str, assignment: dict) -> str:
    """Return the provider of `search`: the pinned one, the only one on the node, or the chosen one."""
    pinned = (assignment.get("pins") or {}).get("index")
    local = [each for each in ("finder", "seeker") if f"assignments/{node}/{each}.yaml" in tree]
    chosen = local[0] if len(local) == 1 else _load(tree["mesh.yaml"])["choose"]["search"]
    return (pinned or chosen).partition("@")[0]


def _read_preview(template: Intent, node: str, assignment: dict) -> Intent:
    settings = replace(template.settings, version=_tag_of(assignment["images"]["main"]))
    return Intent(lead=node, settings=settings, host=template.host.replace(".", "-pr-1.", 1))


def _tag_of(image: str) -> str:
    return image.partition("@")[0].rpartition(":")[2]


def _served_value(module: dict) -> str:
    search = module.get("provides", {}).get("search")
    return search["serves"]["api"] if search else ""


def _template_of(module: dict) -> str:
    files = module["containers"]["main"].get("files", {}).values()
    return next((each["text"] for each in files if "each" in each), "")


def _is_paused(node: dict) -> bool:
    return isinstance(node.get("state"), dict) and "paused" in node["state"]


def _load(file) -> dict:
    return _parse(file.data)


@cache
def _parse(content: bytes) -> dict:
    return yaml.safe_load(content) or {}
