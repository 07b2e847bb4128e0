"""The house (its rules are in CONTRIBUTING.md): who may import whom, what is pure, who may write, what things
are called. Each check reads source and answers what is wrong; below them, each is shown to find something."""

from __future__ import annotations

import ast
import re
import tokenize
from collections.abc import Iterator, Mapping
from functools import lru_cache
from io import StringIO
from pathlib import Path

import pytest

from gitmesh.cli.main import COMMANDS
from tests.real import PROJECT

PACKAGE = PROJECT / "gitmesh"

# What each room may import from, itself aside. The order runs one way.
_GROUND = frozenset({"core", "assets"})
_MIDDLE = _GROUND | {"fsops", "repo", "trust"}
MAY_IMPORT: Mapping[str, frozenset[str]] = {
    "core": frozenset(),
    "assets": frozenset(),
    "explain": _GROUND,
    "fsops": _GROUND,
    "trust": _GROUND | {"fsops"},
    "repo": _GROUND | {"fsops", "trust"},
    "report": _MIDDLE | {"explain"},
    "deploy": _MIDDLE,
    "vault": _MIDDLE,
    "catalogue": _MIDDLE | {"images"},
    "images": _MIDDLE,
    "composefile": _MIDDLE | {"images"},
    # A pull runs the vault on the node that holds it; never the reverse.
    "host": _MIDDLE | {"vault"},
    "cli": _MIDDLE | {"report", "deploy", "vault", "catalogue", "composefile", "images", "host", "explain"},
    "__main__": frozenset({"cli"}),
    "__init__": frozenset(),
}

# The inner rooms of each, in their order: one may import from those before it.
INNER: Mapping[str, tuple[str, ...]] = {
    "core": ("model", "contract", "definition", "resolve", "compose", "plan", "adopt"),
    "repo": ("git", "yaml", "load"),
    "host": ("node", "fill", "runtimes", "adapters", "providers", "apply", "pull", "restore", "doctor"),
    "cli": ("errors", "entry_point", "main", "output", "workspace", "keys", "nodes", "commands"),
}
# The command begins here, and imports the rest as late as it can.
DOORS = ("gitmesh.cli.entry_point", "gitmesh.cli.main")

# A node decides nothing.
NOT_ON_A_NODE = ("gitmesh.core.resolve", "gitmesh.core.compose", "gitmesh.repo.load")

PURE = frozenset({
    "__future__", "abc", "base64", "bisect", "collections", "copy", "dataclasses", "difflib", "enum",
    "functools", "graphlib", "hashlib", "heapq", "ipaddress", "itertools", "json", "math", "msgspec",
    "operator", "re", "string", "textwrap", "types", "typing", "unicodedata", "urllib.parse",
})  # fmt: skip
IMPURE_CALLS = frozenset({"open", "print", "input", "exec", "eval", "compile", "__import__", "breakpoint"})

# Who may change files, beside fsops: what they write is a temporary folder's or is git's own.
MAY_WRITE: Mapping[str, str] = {
    "gitmesh.fsops": "every durable write",
    "gitmesh.cli.commands.demo": "the demo's own temporary folder",
    "gitmesh.cli.commands.demo_postgres": "the demo's own temporary folder",
    "gitmesh.cli.output.job_summary": "the summary of a job, which GitHub's runner makes and reads",
    "gitmesh.repo.git.merge": "the three sides of a merge, in its own temporary folder",
    "gitmesh.repo.git.transport": "an empty file for git, remade where it is missing",
}
WRITING_CALLS = frozenset({"os.rename", "os.replace", "os.fsync", "os.fdatasync", "os.link", "os.symlink",
                           "shutil.move", "shutil.copy", "shutil.copy2", "shutil.copyfile"})  # fmt: skip
WRITING_METHODS = frozenset({"write_text", "write_bytes", "symlink_to", "hardlink_to", "touch"})

MAY_BE_RANDOM: Mapping[str, str] = {
    "gitmesh.vault.make": "makes the mesh's secrets (C1)",
    "gitmesh.vault.sops": "makes the key of each file and the nonce of each value",
    "gitmesh.fsops": "the name of a staged file",
    "gitmesh.host.adapters.postgres_session": "the salt of a password's verifier",
    "gitmesh.host.adapters.rabbitmq": "the salt of a stored password",
}

KEYWORDS_FROM = 6


# --- the checks ----------------------------------------------------------------------------------------


def module_name(path: Path) -> str:
    """`gitmesh.core.model.mesh` for its file; a package for its `__init__`."""
    parts = path.relative_to(PROJECT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def room(module: str) -> str:
    """The first folder or file below gitmesh; `__init__` for the package itself."""
    parts = module.split(".")
    return parts[1] if len(parts) > 1 else "__init__"


@lru_cache(maxsize=1)
def nodes(tree: ast.AST) -> list[ast.AST]:
    """All that is in a tree. One rule after the other looks at the same, and a walk takes long."""
    return list(ast.walk(tree))


def imports(tree: ast.AST, package: str) -> Iterator[tuple[int, str]]:
    """Each imported name, dotted, with its line; `from a import b` gives `a.b`, since b may be a module."""
    for node in nodes(tree):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                above = package.split(".")[: len(package.split(".")) - node.level + 1]
                base = ".".join([*above, base] if base else above)
            yield from ((node.lineno, f"{base}.{alias.name}") for alias in node.names)


def wrong_way(module: str, tree: ast.AST) -> Iterator[str]:
    """Imports against the one way."""
    here = room(module)
    if here not in MAY_IMPORT:
        yield f"{module}: the house has no room {here}"
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if not name.startswith("gitmesh."):
            continue
        there = room(name)
        if there in ("__version__", here) or there in MAY_IMPORT[here]:
            continue
        yield f"{module}:{line}: {here} imports {there}"


def wrong_way_inside(module: str, tree: ast.AST) -> Iterator[str]:
    """Imports against the order of a room's inner rooms."""
    order, (_, *path) = INNER.get(room(module), ()), module.split(".")
    if not order or len(path) < 2 or module in DOORS:
        return
    if path[1] not in order:
        yield f"{module}: {path[0]} has no inner room {path[1]}"
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        later = [f"gitmesh.{path[0]}.{each}" for each in order[order.index(path[1]) + 1 :]]
        if _within(name, frozenset(later)):
            yield f"{module}:{line}: {path[1]} imports {name.split('.')[2]}"


def classes_twice(sources: Mapping[str, str]) -> dict[str, list[str]]:
    """Names that more than one class has, with their modules."""
    modules: dict[str, list[str]] = {}
    for module, source in sources.items():
        for name in re.findall(r"^class (\w+)", source, re.MULTILINE):
            modules.setdefault(name, []).append(module)
    return {name: each for name, each in modules.items() if len(each) > 1}


def impure(module: str, tree: ast.AST) -> Iterator[str]:
    """What core may not do: import beyond the value modules, read, write or run anything."""
    if room(module) != "core":
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if not name.startswith("gitmesh.") and not _within(name, PURE):
            yield f"{module}:{line}: core imports {name}"
    for node in nodes(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in IMPURE_CALLS:
            yield f"{module}:{node.lineno}: core calls {node.func.id}"


def _within(name: str, allowed: frozenset[str]) -> bool:
    return any(name == each or name.startswith(f"{each}.") for each in allowed)


def writes(module: str, tree: ast.AST) -> Iterator[str]:
    """Changes of files outside the one module for them, where no test could make them fail."""
    if module in MAY_WRITE:
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if name in WRITING_CALLS:
            yield f"{module}:{line}: imports {name}; durable writes go through gitmesh.fsops"
    for node in nodes(tree):
        if isinstance(node, ast.Call) and (what := _writing(node)):
            yield f"{module}:{node.lineno}: {what}; durable writes go through gitmesh.fsops"


def _writing(call: ast.Call) -> str | None:
    name = ast.unparse(call.func)
    if name in WRITING_CALLS:
        return name
    if isinstance(call.func, ast.Attribute) and call.func.attr in WRITING_METHODS:
        return f".{call.func.attr}"
    if name in ("open", "io.open") or (isinstance(call.func, ast.Attribute) and call.func.attr == "open"):
        return _opens_to_write(call, name)
    return None


def _opens_to_write(call: ast.Call, name: str) -> str | None:
    if name == "os.open":
        flags = ast.unparse(call)
        if flags.startswith("os.open(os.devnull,"):
            return None
        return name if re.search(r"O_(WRONLY|RDWR|CREAT|APPEND|TRUNC)", flags) else None
    position = 1 if name in ("open", "io.open") else 0
    modes = [each.value for each in call.keywords if each.arg == "mode"] + call.args[position : position + 1]
    for mode in modes:
        if isinstance(mode, ast.Constant) and isinstance(mode.value, str) and set(mode.value) & set("wax+"):
            return f"{name} with mode {mode.value!r}"
    return None


def secret_making(module: str, tree: ast.AST) -> Iterator[str]:
    """Randomness outside the vault's own module (C1)."""
    if module in MAY_BE_RANDOM:
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if name.partition(".")[0] in ("secrets", "random") or name == "os.urandom":
            yield f"{module}:{line}: imports {name}; only the vault makes secrets"
    for node in nodes(tree):
        if isinstance(node, ast.Attribute) and ast.unparse(node) == "os.urandom":
            yield f"{module}:{node.lineno}: os.urandom; only the vault makes secrets"


def by_position(module: str, tree: ast.AST) -> Iterator[str]:
    """Nouns that are made of so many values that nobody can tell which is which."""
    for node in nodes(tree):
        if isinstance(node, ast.Call) and len(node.args) >= KEYWORDS_FROM:
            name = ast.unparse(node.func).rpartition(".")[2].lstrip("_")
            if name == "cls" or name[:1].isupper():
                yield f"{module}:{node.lineno}: {len(node.args)} values for {name}, without keywords"


def unexplained(module: str, source: str) -> Iterator[str]:
    """Exceptions from a checker without a reason beside them, and work put off."""
    for token in tokenize.generate_tokens(StringIO(source).readline):
        if token.type != tokenize.COMMENT:
            continue
        if re.search(r"\b(TODO|FIXME|XXX)\b", token.string):
            yield f"{module}:{token.start[0]}: work put off"
        found = re.search(r"(?:noqa|type: ignore)(?::\s*[A-Z0-9, ]+|\[[a-z, -]+\])?(.*)", token.string)
        if found and not re.search(r"[a-z]{2}", found.group(1)):
            yield f"{module}:{token.start[0]}: an exception without its reason"


def broken_rules(module: str, source: str) -> list[str]:
    """Everything that one module breaks."""
    tree = ast.parse(source)
    found = [
        each
        for check in (wrong_way, wrong_way_inside, impure, writes, secret_making, by_position)
        for each in check(module, tree)
    ]
    return [*found, *unexplained(module, source)]


def reached(start: str, graph: Mapping[str, set[str]]) -> dict[str, str]:
    """The modules that importing `start` imports, each with the one that first reached it."""
    came_from: dict[str, str] = {}
    waiting = [start]
    while waiting:
        here = waiting.pop()
        for there in sorted(graph.get(here, ())):
            if there not in came_from and there != start:
                came_from[there] = here
                waiting.append(there)
    return came_from


def graph_of(sources: Mapping[str, str]) -> dict[str, set[str]]:
    """Which module imports which, of the given ones."""
    return {
        module: {
            known
            for _, name in imports(ast.parse(source), module.rpartition(".")[0])
            for known in (name, name.rpartition(".")[0])
            if known in sources
        }
        for module, source in sources.items()
    }


def decides(graph: Mapping[str, set[str]]) -> Iterator[str]:
    """Ways from the host to what resolves, composes or loads."""
    for start in sorted(each for each in graph if room(each) == "host"):
        for there, last in reached(start, graph).items():
            if _within(there, frozenset(NOT_ON_A_NODE)):
                yield f"{start} reaches {there} (through {last}); a node decides nothing"


# --- the house ------------------------------------------------------------------------------------------


def house() -> dict[str, str]:
    """Every module of gitmesh, and its source."""
    return {module_name(path): path.read_text() for path in sorted(PACKAGE.rglob("*.py"))}


def test_the_house_stands() -> None:
    sources = house()
    assert len(sources) > 20
    broken = [each for module, source in sources.items() for each in broken_rules(module, source)]
    assert not broken, "\n" + "\n".join(broken)


def test_exceptions_from_a_checker_have_their_reason_everywhere() -> None:
    files = [PROJECT / "dev", *(PROJECT / "tests").rglob("*.py"), *(PROJECT / "benchmarks").rglob("*.py")]
    broken = [each for path in files for each in unexplained(path.name, path.read_text())]
    assert not broken, "\n" + "\n".join(broken)


def test_one_name_is_one_class() -> None:
    assert classes_twice({"a": "class A:", "b": "class A(B):\nclass B:"}) == {"A": ["a", "b"]}
    assert classes_twice(house()) == {}


def test_a_command_is_in_the_file_of_its_name() -> None:
    files = {name: where.partition(":")[0] for each in COMMANDS.values() for name, where in each.items()}
    assert {name: each.removesuffix("_") for name, each in files.items()} == {
        name: f"gitmesh.cli.commands.{name.replace('-', '_')}" for name in files
    }


def test_a_node_decides_nothing() -> None:
    broken = list(decides(graph_of(house())))
    assert not broken, "\n" + "\n".join(broken)


@pytest.mark.rule("C1")
def test_only_the_vault_makes_secrets() -> None:
    broken = [each for module, source in house().items() for each in secret_making(module, ast.parse(source))]
    assert not broken, "\n" + "\n".join(broken)


def test_who_may_do_more_is_there() -> None:
    """An exception for a module that is gone would be one for whoever takes its name."""
    rooms = {room(module) for module in house()}
    assert set(MAY_IMPORT) >= rooms
    assert {*MAY_WRITE, *MAY_BE_RANDOM, *DOORS} <= house().keys()


# --- each check finds something ---------------------------------------------------------------------------

BAD = [
    ("gitmesh.core.model.a", "from gitmesh.repo import load", "core imports repo"),
    ("gitmesh.core.model.a", "from gitmesh import fsops", "core imports fsops"),
    ("gitmesh.core.model.a", "from ...repo import load", "core imports repo"),
    ("gitmesh.trust.a", "import gitmesh.repo.git.tree", "trust imports repo"),
    ("gitmesh.vault.a", "def f():\n    from gitmesh.host import pull", "vault imports host"),
    ("gitmesh.report.a", "from gitmesh.cli import main", "report imports cli"),
    ("gitmesh.deploy.a", "from gitmesh.host import pull", "deploy imports host"),
    ("gitmesh.core.model.a", "from gitmesh.core.resolve import seats", "model imports resolve"),
    ("gitmesh.host.a", "", "host has no inner room a"),
    ("gitmesh.trust.a", "Root(1, 2, 3, 4, 5, 6)", "without keywords"),
    ("gitmesh.attic.a", "", "no room attic"),
    ("gitmesh.core.model.a", "import os", "core imports os"),
    ("gitmesh.core.model.a", "import pickle", "core imports pickle"),
    ("gitmesh.core.model.a", "import pygit2", "core imports pygit2"),
    ("gitmesh.core.model.a", "from urllib.request import urlopen", "core imports urllib.request.urlopen"),
    ("gitmesh.core.model.a", "x = open('a')", "core calls open"),
    ("gitmesh.host.node.a", "import os\nos.replace('a', 'b')", "os.replace"),
    ("gitmesh.host.node.a", "from os import fsync", "imports os.fsync"),
    ("gitmesh.host.node.a", "open('a', 'w')", "open with mode 'w'"),
    ("gitmesh.host.node.a", "open('a', mode='ab')", "open with mode 'ab'"),
    ("gitmesh.host.node.a", "path.open('r+')", "path.open with mode 'r+'"),
    ("gitmesh.host.node.a", "path.write_text('a')", ".write_text"),
    ("gitmesh.host.node.a", "import os\nos.open('a', os.O_CREAT | os.O_WRONLY)", "os.open"),
    ("gitmesh.host.node.a", "import secrets", "imports secrets"),
    ("gitmesh.trust.a", "from random import choice", "imports random.choice"),
    ("gitmesh.trust.a", "import os\nos.urandom(3)", "os.urandom"),
    ("gitmesh.repo.git.a", "x = 1  # TODO later", "work put off"),
    ("gitmesh.repo.git.a", "import os  # noqa: F401", "without its reason"),
    ("gitmesh.repo.git.a", "import os  # noqa", "without its reason"),
    ("gitmesh.repo.git.a", "x = f()  # type: ignore[no-any-return]", "without its reason"),
]


@pytest.mark.parametrize(("module", "source", "said"), BAD)
def test_what_is_wrong_is_found(module: str, source: str, said: str) -> None:
    assert any(said in each for each in broken_rules(module, source))


GOOD = [
    (
        "gitmesh.core.model.a",
        "from __future__ import annotations\nfrom collections.abc import Mapping\nimport re",
    ),
    ("gitmesh.core.model.a", "from urllib.parse import quote\nfrom gitmesh.core.model.mesh import Node"),
    ("gitmesh.host.node.a", "from gitmesh import fsops\nfrom gitmesh.vault.run import run"),
    ("gitmesh.host.node.a", "'a'.replace('b', 'c')\nopen('a')\nopen('a', 'rb')\npath.open('rb')"),
    ("gitmesh.host.node.a", "import os\nos.open('a', os.O_RDONLY)\nos.open(os.devnull, os.O_WRONLY)"),
    ("gitmesh.vault.make", "import secrets"),
    ("gitmesh.repo.git.a", "import os  # noqa: F401 - named by a plug-in"),
    ("gitmesh.repo.git.a", "x = f()  # type: ignore[no-any-return]  # its stubs say Any"),
]


@pytest.mark.parametrize(("module", "source"), GOOD)
def test_what_is_right_is_left_alone(module: str, source: str) -> None:
    assert broken_rules(module, source) == []


def test_a_way_round_is_found() -> None:
    sources = {
        "gitmesh.host.pull.pipeline": "from gitmesh.vault import run",
        "gitmesh.vault.run": "from gitmesh.repo.load.commit import load",
        "gitmesh.repo.load.commit": "",
    }
    found = list(decides(graph_of(sources)))
    assert found == [
        "gitmesh.host.pull.pipeline reaches gitmesh.repo.load.commit (through gitmesh.vault.run); "
        "a node decides nothing"
    ]


def test_no_pattern_repeats_a_group_possessively() -> None:
    """Python before 3.11.5, as in Debian 12, matches such a one wrongly. An atomic group does the same."""
    possessive = re.compile(r"(?<![\\(])\)(?:[*+?]|\{[0-9,]+\})\+")
    assert [each.name for each in PACKAGE.rglob("*.py") if possessive.search(each.read_text())] == []
