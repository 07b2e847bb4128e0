"""What people do to the mesh. To add an operation, write a function with `@operation`.

A schedule names an intention, such as "stop or resume shop". The function turns it into a `Request` that
suits the present state of main, so that a schedule stays meaningful when steps are deleted from it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from tests.simulation.machines.programs import Registry
from tests.simulation.oracle.commands import ANY, Wish
from tests.simulation.oracle.intent import PREVIEW, UNSUPPLIED, Commit
from tests.simulation.oracle.truth import NODES


@dataclass(frozen=True)
class Request:
    """A gitmesh command, an edit by hand, or the edit and then the command."""

    words: tuple[str, ...] = ()
    wish: Wish = field(default_factory=dict)
    edits: Mapping[str, Callable[[str], str]] = field(default_factory=dict)
    """A function from the old text to the new one, by path."""
    supplied: Mapping[str, str] = field(default_factory=dict)
    """The secret that the person types, by service."""
    published_tag: str = ""


@dataclass(frozen=True)
class Operation:
    """`arguments` names the kinds of values that a schedule draws for it: see `Dice` in schedule.py."""

    name: str
    request: Callable[..., Request | None]
    arguments: tuple[str, ...]
    commands: tuple[str, ...]
    weight: float
    """With 0, only the seeds that `_GUESTS` in schedule.py selects draw it."""
    is_edit: bool
    """Whether it changes files, and can therefore be part of a pull request."""


OPERATIONS: dict[str, Operation] = {}


def operation(*arguments: str, runs: tuple[str, ...] = (), weight: float = 1, is_edit: bool = True):
    """Register a function, which returns None if the operation makes no sense at that commit."""

    def register(request):
        name = request.__name__.replace("_", "-")
        OPERATIONS[name] = Operation(name, request, arguments, runs, weight, is_edit)
        return request

    return register


def _if_assigned(main: Commit, service: str, *words: str, **wanted: object) -> Request | None:
    return Request(words, {service: wanted}) if main.services[service].lead else None


def _substitute(pattern: str, replacement: str) -> Callable[[str], str]:
    return lambda text: re.sub(pattern, replacement, text)


# --- Settings and releases ---


@operation("service", "title", runs=("set",), weight=3)
def set_title(main: Commit, service: str, title: str):
    return _if_assigned(main, service, "set", service, f"title={title}", title=title)


@operation("site", "host", runs=("set",), weight=2)
def set_host(main: Commit, service: str, host: str):
    return _if_assigned(main, service, "set", service, f"web.name={host}", host=host)


@operation("licensed", "secret", runs=("set", "hand"), weight=3)
def supply_secret(main: Commit, service: str, secret: str):
    words = ("hand", "finder.licence", "--stdin")
    if service != "finder":
        words = ("set", service, "env.LICENCE", "--secret")
    elif main.services[service].lead != "sparta":  # a move keeps the name of its file
        words = ("hand", "finder@sparta.licence", "--stdin")
    return (
        Request(words, {service: {"secret": secret}}, supplied={service: secret})
        if main.services[service].lead
        else None
    )


@operation(runs=("rotate",))
def rotate(main: Commit):
    return _if_assigned(main, "shop", "rotate", "shop.token", rotations=ANY)  # it skips reverted numbers


@operation("service", "version", runs=("image set",), weight=4)
def set_image(main: Commit, service: str, version: str):
    copy = f"{service}@{main.services[service].lead}"
    return _if_assigned(main, service, "image", "set", copy, version, version=version)


@operation("service", "version", weight=2)
def edit_image(main: Commit, service: str, version: str):
    edit = _substitute(r"image: .*", f"image: {Registry.pin(service, version)}")
    return _module_release(service, Request(edits={f"modules/{service}/module.yaml": edit}))


@operation("service", "version", runs=("image pin",), weight=0.5)
def pin_image(main: Commit, service: str, version: str):
    edit = _substitute(r"image: .*", f"image: docker.io/library/{service}:{version}")
    return _module_release(
        service, Request(("image", "pin", service), edits={f"modules/{service}/module.yaml": edit})
    )


@operation("service", "good_version", runs=("image update",), weight=0.5)
def update_image(main: Commit, service: str, version: str):
    return _module_release(service, Request(("image", "update", service), published_tag=version))


def _module_release(service: str, request: Request) -> Request:
    """An assignment's own image hides its module's, so the version may or may not change."""
    return Request(
        request.words, {service: {"version": ANY}}, request.edits, published_tag=request.published_tag
    )


@operation("service", runs=("rollback",), weight=4)
def rollback(main: Commit, service: str):
    return _if_assigned(main, service, "rollback", service)


# --- Providers ---


@operation("provider", "api", weight=3)
def edit_provider(main: Commit, provider: str, api: str):
    edits = {f"modules/{provider}/module.yaml": _substitute(r"api: [\w-]+", f"api: {api}")}
    return Request(wish={provider: {"serves": api}}, edits=edits)


@operation("template", weight=0)
def edit_template(main: Commit, template: str):
    """Add the provider and its consumer first."""
    edits = {"modules/monitor/module.yaml": _substitute(r"text: [\w-]+", f"text: {template}")}
    if main.services["monitor"].lead:
        return Request(wish={"monitor": {"template": template}}, edits=edits)
    edits |= _assignments({"sparta/monitor": "{}", "athens/watched": "{}"})
    return Request(wish={"monitor": {"lead": "sparta", "template": template}}, edits=edits)


@operation("api_version", weight=0)
def release_api(main: Commit, version: str):
    """The first release adds the private service and the site that calls it."""
    if main.services["api"].lead:
        return set_image(main, "api", version)
    edits = _assignments({"sparta/api": "{}", "athens/front": "values: {web.name: front.example.org}"})
    wish = {"api": {"lead": "sparta", "version": version}, "front": {"lead": "athens"}}
    return Request(wish=wish, edits={**edits, **edit_image(main, "api", version).edits})


def _assignments(texts: Mapping[str, str]) -> dict[str, Callable[[str], str]]:
    return {f"assignments/{path}.yaml": lambda _, text=text: f"{text}\n" for path, text in texts.items()}


@operation(runs=("pin",), weight=0.5)
def pin_provider(main: Commit):
    return _if_assigned(main, "wiki", "pin", "wiki", "index", _unused_provider(main))


@operation(runs=("choose",), weight=0.5)
def choose_provider(main: Commit):
    return Request(("choose", "search", _unused_provider(main)))


@operation("node", runs=("assign", "remove"), weight=0.5)
def add_or_remove_caller(main: Commit, node: str):
    if main.callers:
        return Request(("remove", f"caller@{main.callers[0]}"))
    return Request(("assign", "caller", node)) if main.services["shop"].lead else None


def _unused_provider(main: Commit) -> str:
    name = "seeker" if main.services["wiki"].settings.api == main.services["finder"].serves else "finder"
    return f"{name}@{main.services[name].lead}"


# --- Placement ---


@operation("replicable", "nodes", runs=("set",), weight=3)
def set_replicas(main: Commit, service: str, nodes: list[str]):
    replicas = tuple(sorted({*nodes} - {main.services[service].lead}))
    if replicas == main.services[service].replicas:
        replicas = () if replicas else (_other_node(main.services[service].lead),)
    return _if_assigned(
        main, service, "set", service, f"replicas={','.join(replicas) or '[]'}", replicas=replicas
    )


@operation("service", "node", runs=("move",))
def move(main: Commit, service: str, node: str):
    node = _other_node(node) if node == main.services[service].lead else node
    return _if_assigned(main, service, "move", service, node, lead=node, replicas=ANY)


@operation("service", runs=("stop", "resume"), weight=1.5)
def stop_or_resume(main: Commit, service: str):
    is_stopped = main.services[service].is_stopped
    return _if_assigned(main, service, "resume" if is_stopped else "stop", service, is_stopped=not is_stopped)


@operation("site", "node", runs=("assign", "remove"))
def assign_or_unassign(main: Commit, service: str, node: str):
    if lead := main.services[service].lead:
        return Request(("remove", f"{service}@{lead}"), {service: {"lead": ""}})
    options = (f"--set=web.name={service}.example.org", *["--environment=staging"] * (service == "blog"))
    return Request(("assign", service, node, *options), {service: {"lead": node}})


@operation("node", runs=("add", "remove"), is_edit=False)
def add_or_remove(main: Commit, node: str):
    if main.services["blog"].lead:
        return Request(("remove", "blog"), {"blog": {"lead": ""}})
    return Request(("add", "blog", f"--node={node}", "--environment=staging"), {"blog": {"lead": node}})


@operation("version", runs=("preview",))
def open_or_close_preview(main: Commit, version: str):
    if not main.services["blog"].lead:
        return assign_or_unassign(main, "blog", "sparta")
    if main.services[PREVIEW].lead:
        return Request(("preview", "blog", "1", "--close"), {PREVIEW: {"lead": ""}})
    return Request(("preview", "blog", "1", version), {PREVIEW: {"version": version}})


@operation("node", runs=("node pause", "node resume"), weight=2)
def pause_or_resume(main: Commit, node: str):
    if node in main.paused:
        return Request(("node", "resume", node))
    return Request(("node", "pause", node, "--reason=repairs", "--until=2099-01-01"))


def _other_node(node: str) -> str:
    return NODES[NODES.index(node) - 1] if node else NODES[0]


# --- Changes that affect no service, or the whole mesh ---


@operation("node", "name")
def label_node(main: Commit, node: str, label: str):
    return Request(edits={f"nodes/{node}.yaml": _substitute(r"labels: .*", f"labels: [linux, {label}]")})


@operation("name", weight=0.5)
def edit_readme(main: Commit, text: str):
    return Request(edits={"README.md": lambda _: text})


@operation(weight=0.3)
def break_or_repair_main(main: Commit):
    """Require a secret that nobody supplies. Only a pull request whose check is bypassed gets this merged."""
    line = f"  {UNSUPPLIED}: {{module: secret, source: operator}}\n"
    old, new = (line, "") if main.is_refused else ("requires:\n", f"requires:\n{line}")
    return Request(edits={"modules/seeker/module.yaml": lambda text: text.replace(old, new)})


# --- Commands that commit nothing ---


@operation(runs=("sync",), is_edit=False)
def sync(main: Commit):
    return Request(("sync",))


@operation("service", runs=("restart",), is_edit=False)
def restart(main: Commit, service: str):
    return _if_assigned(main, service, "restart", service)
