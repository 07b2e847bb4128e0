"""Source rules that ruff and import-linter cannot express, each with examples that violate it."""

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
LEGACY_IMPORTS = PROJECT / "tests/legacy_imports.txt"

PURE = frozenset({
    "__future__", "abc", "base64", "bisect", "collections", "copy", "dataclasses", "difflib", "enum",
    "functools", "graphlib", "hashlib", "heapq", "ipaddress", "itertools", "json", "math", "msgspec",
    "operator", "re", "string", "textwrap", "types", "typing", "unicodedata", "urllib.parse", "contextlib",
    "shlex",
})  # fmt: skip
IMPURE_CALLS = frozenset({"open", "print", "input", "exec", "eval", "compile", "__import__", "breakpoint"})
JOINED_PLACEHOLDER = re.compile(r"gitmesh (image )?set \S+ \S+[=:](VALUE|NAME|PATH|NUMBER|NODE|TAG)\b")

# Modules that may write files. Except for fsops, they write only temporary files or another tool's.
MAY_WRITE: Mapping[str, str] = {
    "gitmesh.fsops": "every durable write",
    "gitmesh.app.backup.unpack": "copies from a backup, which gitmesh never reads again",
    "gitmesh.app.demo.mesh": "the demo's own temporary folder",
    "gitmesh.app.demo.postgres": "the demo's own temporary folder",
    "gitmesh.app.demo.services": "the demo's own temporary folder",
    "gitmesh.app.overview.write": "generated pages, which the next build replaces",
    "gitmesh.cli.output.job_summary": "the summary of a job, which GitHub's runner makes and reads",
    "gitmesh.host.backup.buckets": "sparse placeholders in the scratch folder",
    "gitmesh.host.backup.download": "moves the files that restic restored",
    "gitmesh.repo.git.merge": "the three sides of a merge, in its own temporary folder",
    "gitmesh.repo.git.transport": "an empty file for git, remade where it is missing",
    "gitmesh.app.release.push_login": "links in a temporary directory",
    "gitmesh.app.publish.ignored_files": "links and copies in a temporary worktree",
}
WRITING_CALLS = frozenset({"os.rename", "os.replace", "os.fsync", "os.fdatasync", "os.link", "os.symlink",
                           "shutil.move", "shutil.copy", "shutil.copy2", "shutil.copyfile"})  # fmt: skip
WRITING_METHODS = frozenset({"write_text", "write_bytes", "symlink_to", "hardlink_to", "touch"})

MAY_BE_RANDOM: Mapping[str, str] = {
    "gitmesh.vault.generate": "makes the mesh's secrets (C1)",
    "gitmesh.vault.sops": "makes the key of each file and the nonce of each value",
    "gitmesh.host.pull.transfers.worker": "the passwords of a temporary rsync daemon",
    "gitmesh.host.data.drivers.database": "the password of a temporary login that loads one dump",
    "gitmesh.fsops": "the name of a staged file",
    "gitmesh.host.adapters.postgres_session": "the salt of a password's verifier",
    "gitmesh.host.adapters.rabbitmq": "the salt of a stored password",
}

MAY_COMMIT: Mapping[str, str] = {
    "gitmesh.app.publish.scratch": "every change to an existing mesh",
    "gitmesh.app.demo.mesh": "the demo's own repository",
}

# Modules and packages that may recognise or remove a byte order mark.
MAY_HANDLE_MARKS: Mapping[str, str] = {
    "gitmesh.text.decoding": "decodes the files that users supply",
    "gitmesh.repo.yaml": "a mesh's files are strict UTF-8, and an edit keeps their mark",
    "gitmesh.host.data.drivers.backup_file": "a dump is streamed as bytes, in its database's encoding",
    "gitmesh.composefile.emit.mounts": "a mounted file is copied with its mark",
    "gitmesh.composefile.secrets.literals": "likewise",
}
MARK_HANDLING = re.compile(
    r"""\bBOM_UTF|\bdetect_encoding\b|["'](?:\\ufeff|\\xef\\xbb\\xbf|\\xff\\xfe|\\xfe\\xff)["']"""
    r"""|(?<!encode\()["']utf[-_]?(?:8[-_]sig|16|32)"""
)

MAY_NAME_RELEASES: Mapping[str, str] = {
    "gitmesh.repo.conversions": "reads what earlier releases stored",
    "gitmesh.core.model.format_versions": "names the current format, and recognises the previous release",
}
MAY_READ_MESSAGES: Mapping[str, str] = {
    "gitmesh.assess.reported_facts": "turns a report's frozen phrases into typed facts",
    "gitmesh.assess.message_layout": "arranges messages for display",
}
RELEASE = re.compile(r"(?<![\w.:@/-])0\.[1-9]\.0(?![\w-]|\.\d)")
TERMINAL_CALLS = frozenset({"print", "input", "sys.exit", "sys.stdout.write", "sys.stderr.write"})
KEYWORDS_FROM = 6


def module_name(path: Path) -> str:
    """Return a file's dotted module name, or the package name for `__init__.py`."""
    parts = path.relative_to(PROJECT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def top_package(module: str) -> str:
    """Return the first name below `gitmesh`, or `__init__` for the package itself."""
    parts = module.split(".")
    return parts[1] if len(parts) > 1 else "__init__"


@lru_cache(maxsize=1)
def nodes(tree: ast.AST) -> list[ast.AST]:
    """Return all nodes of `tree`. The result is cached because every rule walks the same tree."""
    return list(ast.walk(tree))


def imports(tree: ast.AST, package: str) -> Iterator[tuple[int, str]]:
    """Yield each import's line and dotted name. `from a import b` gives `a.b`, as b may be a module."""
    for node in nodes(tree):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                above = package.split(".")[: len(package.split(".")) - node.level + 1]
                base = ".".join([*above, base] if base else above)
            yield from ((node.lineno, f"{base}.{alias.name}") for alias in node.names)


def duplicate_classes(sources: Mapping[str, str]) -> dict[str, list[str]]:
    """Map each class name that is defined more than once to its modules."""
    modules: dict[str, list[str]] = {}
    for module, source in sources.items():
        for name in re.findall(r"^class (\w+)", source, re.MULTILINE):
            modules.setdefault(name, []).append(module)
    return {name: each for name, each in modules.items() if len(each) > 1}


def impurities(module: str, tree: ast.AST) -> Iterator[str]:
    """Report imports and calls in `core` that could read, write or execute anything."""
    if top_package(module) != "core":
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if not name.startswith("gitmesh.") and not _is_within(name, PURE):
            yield f"{module}:{line}: core imports {name}"
    for node in nodes(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in IMPURE_CALLS:
            yield f"{module}:{node.lineno}: core calls {node.func.id}"


def _is_within(name: str, allowed: frozenset[str]) -> bool:
    return any(name == each or name.startswith(f"{each}.") for each in allowed)


def direct_writes(module: str, tree: ast.AST) -> Iterator[str]:
    """Report file writes that bypass `fsops`, because tests cannot inject failures into them."""
    if module in MAY_WRITE:
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if name in WRITING_CALLS:
            yield f"{module}:{line}: imports {name}; durable writes go through gitmesh.fsops"
    for node in nodes(tree):
        if isinstance(node, ast.Call) and (what := _describe_write(node)):
            yield f"{module}:{node.lineno}: {what}; durable writes go through gitmesh.fsops"


def _describe_write(call: ast.Call) -> str | None:
    name = ast.unparse(call.func)
    if name in WRITING_CALLS:
        return name
    if isinstance(call.func, ast.Attribute) and call.func.attr in WRITING_METHODS:
        return f".{call.func.attr}"
    if name in ("open", "io.open") or (isinstance(call.func, ast.Attribute) and call.func.attr == "open"):
        return _describe_writable_open(call, name)
    return None


def _describe_writable_open(call: ast.Call, name: str) -> str | None:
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


def randomness_use(module: str, tree: ast.AST) -> Iterator[str]:
    """Report sources of randomness outside the modules that may use them (C1)."""
    if module in MAY_BE_RANDOM:
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if name.partition(".")[0] in ("secrets", "random") or name == "os.urandom":
            yield f"{module}:{line}: imports {name}; only the vault makes secrets"
    for node in nodes(tree):
        if isinstance(node, ast.Attribute) and ast.unparse(node) == "os.urandom":
            yield f"{module}:{node.lineno}: os.urandom; only the vault makes secrets"


def positional_constructors(module: str, tree: ast.AST) -> Iterator[str]:
    """Report constructor calls with too many positional arguments."""
    for node in nodes(tree):
        if isinstance(node, ast.Call) and len(node.args) >= KEYWORDS_FROM:
            name = ast.unparse(node.func).rpartition(".")[2].lstrip("_")
            if name == "cls" or name[:1].isupper():
                yield f"{module}:{node.lineno}: {len(node.args)} values for {name}, without keywords"


def long_signatures(module: str, tree: ast.AST) -> Iterator[str]:
    """Report functions with many positional parameters. Click always passes a command's by keyword."""
    for node in nodes(tree):
        if isinstance(node, ast.FunctionDef):
            count = sum(each.arg not in ("self", "cls") for each in node.args.args)
            is_command = any(".command" in ast.unparse(each) for each in node.decorator_list)
            if count >= KEYWORDS_FROM and not is_command:
                yield f"{module}:{node.lineno}: {node.name} has {count} positional parameters; add `*`"


def terminal_use(module: str, tree: ast.AST) -> Iterator[str]:
    """Report printing, prompting and exiting in the application layer and the API."""
    if top_package(module) not in ("app", "api"):
        return
    for node in nodes(tree):
        if isinstance(node, ast.Call) and (name := ast.unparse(node.func)) in TERMINAL_CALLS:
            yield f"{module}:{node.lineno}: calls {name}; return a value or raise an error"


def commit_commands(module: str, tree: ast.AST) -> Iterator[str]:
    """Report git commands that commit, in argument lists and in the scripts of shell steps."""
    if module in MAY_COMMIT or top_package(module) not in ("app", "cli", "api"):
        return
    for node in nodes(tree):
        if isinstance(node, ast.Call) and re.search(r"git$|git_output$|run$", ast.unparse(node.func)):
            words = [each.value for each in ast.walk(node) if isinstance(each, ast.Constant)]
            if "commit" in words or "commit-tree" in words:
                yield f"{module}:{node.lineno}: commits; pass the change to app.publish.publisher"
        if (
            isinstance(node, ast.Call)
            and ast.unparse(node.func) == "ShellStep"
            and "git commit" in ast.unparse(node)
        ):
            yield f"{module}:{node.lineno}: commits; pass the change to app.publish.publisher"


def joined_placeholders(module: str, tree: ast.AST) -> Iterator[str]:
    """Scripts replace whole words in the commands that errors, notes and fixes suggest."""
    for node in nodes(tree):
        if isinstance(node, ast.JoinedStr | ast.Constant):
            parts = node.values if isinstance(node, ast.JoinedStr) else [node]
            text = "".join(str(each.value) if isinstance(each, ast.Constant) else "x" for each in parts)
            if JOINED_PLACEHOLDER.search(text):
                yield f"{module}:{node.lineno}: a suggested command's placeholder is not a separate word"


def release_names(module: str, tree: ast.AST) -> Iterator[str]:
    """Report code that names a release of gitmesh, because every mesh has the same behaviour."""
    if module == "gitmesh" or _is_within(module, frozenset(MAY_NAME_RELEASES)):
        return
    docstrings = {each.value for each in nodes(tree) if isinstance(each, ast.Expr)}
    for node in nodes(tree):
        is_text = isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings
        if is_text and RELEASE.search(node.value):
            yield f"{module}:{node.lineno}: names a release; convert old data in gitmesh.repo.conversions"
    for line, name in imports(tree, module.rpartition(".")[0]):
        if name == "gitmesh.repo.conversions.releases.predates":
            yield f"{module}:{line}: names a release; give the comparison a name in gitmesh.repo.conversions"


def message_inspection(module: str, tree: ast.AST) -> Iterator[str]:
    """Report judgements that read a message. They may only quote one, or store it in a new object."""
    if top_package(module) != "assess" or module in MAY_READ_MESSAGES:
        return
    for line, name in imports(tree, module.rpartition(".")[0]):
        if re.match(r"gitmesh\.(core\.model\.frozen_text($|\.[a-z])|text\.program_errors\.[A-Z])", name):
            yield f"{module}:{line}: inspects a message with {name}; add a field to ConditionFacts"
    for node in nodes(tree):
        for each in ast.iter_child_nodes(node):
            if isinstance(each, ast.Attribute) and each.attr == "message" and not _only_quotes(node):
                yield f"{module}:{each.lineno}: inspects a message; add a field to ConditionFacts"


def _only_quotes(parent: ast.AST) -> bool:
    if isinstance(parent, ast.Call):
        name = ast.unparse(parent.func)
        return name == "bool" or (name.isidentifier() and name[0].isupper())
    return isinstance(parent, ast.FormattedValue | ast.Tuple | ast.List | ast.keyword)


def comment_violations(module: str, source: str) -> Iterator[str]:
    """Report to-do comments and checker suppressions that give no reason."""
    if not re.search("TODO|FIXME|XXX|noqa|type: ignore", source):  # tokenising is slow
        return
    for token in tokenize.generate_tokens(StringIO(source).readline):
        if token.type != tokenize.COMMENT:
            continue
        if re.search(r"\b(TODO|FIXME|XXX)\b", token.string):
            yield f"{module}:{token.start[0]}: to-do comment"
        found = re.search(r"(?:noqa|type: ignore)(?::\s*[A-Z0-9, ]+|\[[a-z, -]+\])?(.*)", token.string)
        if found and not re.search(r"[a-z]{2}", found.group(1)):
            yield f"{module}:{token.start[0]}: suppression without a reason"


def own_decoding(module: str, source: str) -> Iterator[str]:
    """Report code that handles encodings itself, because each such reader accepts different files."""
    if _is_within(module, frozenset(MAY_HANDLE_MARKS)):
        return
    for found in MARK_HANDLING.finditer(source):
        line = source.count("\n", 0, found.start()) + 1
        yield f"{module}:{line}: handles an encoding or byte order mark; use gitmesh.text.decoding"


def broken_rules(module: str, source: str) -> list[str]:
    """Return all rule violations in one module."""
    tree = ast.parse(source)
    found = [
        each
        for check in (
            terminal_use,
            commit_commands,
            long_signatures,
            impurities,
            direct_writes,
            randomness_use,
            positional_constructors,
            joined_placeholders,
            release_names,
            message_inspection,
        )
        for each in check(module, tree)
    ]
    return [*found, *comment_violations(module, source), *own_decoding(module, source)]


def source_by_module() -> dict[str, str]:
    """Map each gitmesh module name to its source."""
    return {module_name(path): path.read_text() for path in sorted(PACKAGE.rglob("*.py"))}


@pytest.mark.rule("I1", "I11", "I12")
@pytest.mark.system  # `./dev lint` runs every tier of this file, so CI would otherwise run it twice
def test_source_follows_the_rules() -> None:
    sources = source_by_module()
    assert len(sources) > 20
    broken = [each for module, source in sources.items() for each in broken_rules(module, source)]
    assert not broken, "\n" + "\n".join(broken)


@pytest.mark.system  # likewise
def test_suppressions_outside_the_package_have_a_reason() -> None:
    files = [PROJECT / "dev", *(PROJECT / "tests").rglob("*.py"), *(PROJECT / "benchmarks").rglob("*.py")]
    broken = [each for path in files for each in comment_violations(path.name, path.read_text())]
    assert not broken, "\n" + "\n".join(broken)


def test_class_names_are_unique() -> None:
    assert duplicate_classes({"a": "class A:", "b": "class A(B):\nclass B:"}) == {"A": ["a", "b"]}
    assert duplicate_classes(source_by_module()) == {}


def test_command_files_are_named_after_their_command() -> None:
    files = {name: where.partition(":")[0] for each in COMMANDS.values() for name, where in each.items()}
    assert {name: each.removesuffix("_") for name, each in files.items()} == {
        name: f"gitmesh.cli.commands.{name.replace('-', '_')}" for name in files
    }


@pytest.mark.rule("C1", "I5")
def test_only_the_vault_makes_secrets() -> None:
    broken = [
        each
        for module, source in source_by_module().items()
        if re.search(r"random|(import|from) .*\bsecrets\b", source)
        for each in randomness_use(module, ast.parse(source))
    ]
    assert not broken, "\n" + "\n".join(broken)


def test_exempt_modules_exist() -> None:
    """Reject stale exemptions, which would apply to any new module with the same name."""
    exempt = {
        *MAY_WRITE,
        *MAY_BE_RANDOM,
        *MAY_COMMIT,
        *MAY_HANDLE_MARKS,
        *MAY_NAME_RELEASES,
        *MAY_READ_MESSAGES,
    }
    assert exempt <= source_by_module().keys()


BAD = [
    ("gitmesh.app.a", "clone.git('commit', '-m', title)", "commits"),
    ("gitmesh.app.a", "ShellStep(folder, f'git commit -m {title}')", "commits"),
    ("gitmesh.app.a", "print(1)", "calls print"),
    ("gitmesh.api", "sys.exit(1)", "calls sys.exit"),
    ("gitmesh.trust.a", "def f(a, b, c, d, e, f): ...", "6 positional parameters"),
    ("gitmesh.trust.a", "Root(1, 2, 3, 4, 5, 6)", "without keywords"),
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
    ("gitmesh.app.a", "x = f'gitmesh set {id_} {key}=VALUE'", "not a separate word"),
    ("gitmesh.app.a", "path.read_text('utf-8-sig')", "byte order mark"),
    ("gitmesh.app.a", "blob.decode('utf-16')", "byte order mark"),
    ("gitmesh.app.a", "blob.startswith(codecs.BOM_UTF16_LE)", "byte order mark"),
    ("gitmesh.app.a", r"text.removeprefix('\ufeff')", "byte order mark"),
    ("gitmesh.host.a", "can_read(formats, '0.4.0')", "names a release"),
    ("gitmesh.app.a", "x = f'{key} needs gitmesh 0.7.0.'", "names a release"),
    ("gitmesh.app.a", "from gitmesh.repo.conversions.releases import predates", "names a release"),
    ("gitmesh.assess.a", "hosts.intersection(each.message.split())", "inspects a message"),
    ("gitmesh.assess.a", "'lost' in each.message", "inspects a message"),
    ("gitmesh.assess.a", "LOST.search(each.message)", "inspects a message"),
    ("gitmesh.assess.a", "text = each.message", "inspects a message"),
    ("gitmesh.assess.a", "from gitmesh.core.model.frozen_text import parse_pause", "inspects a message"),
    ("gitmesh.repo.git.a", "x = 1  # TODO later", "to-do comment"),
    ("gitmesh.repo.git.a", "import os  # noqa: F401", "without a reason"),
    ("gitmesh.repo.git.a", "import os  # noqa", "without a reason"),
    ("gitmesh.repo.git.a", "x = f()  # type: ignore[no-any-return]", "without a reason"),
]


@pytest.mark.parametrize(("module", "source", "message"), BAD)
@pytest.mark.rule("I1", "I11", "I12")
def test_violations_are_reported(module: str, source: str, message: str) -> None:
    assert any(message in each for each in broken_rules(module, source))


GOOD = [
    (
        "gitmesh.core.model.a",
        "from __future__ import annotations\nfrom collections.abc import Mapping\nimport re",
    ),
    ("gitmesh.core.model.a", "from urllib.parse import quote\nfrom gitmesh.core.model.mesh import Node"),
    ("gitmesh.host.node.a", "from gitmesh import fsops\nfrom gitmesh.vault.run import run"),
    ("gitmesh.host.node.a", "'a'.replace('b', 'c')\nopen('a')\nopen('a', 'rb')\npath.open('rb')"),
    ("gitmesh.host.node.a", "import os\nos.open('a', os.O_RDONLY)\nos.open(os.devnull, os.O_WRONLY)"),
    ("gitmesh.vault.generate", "import secrets"),
    ("gitmesh.assess.a", "Gap(kind, each.message, f'failed: {each.message}')"),
    ("gitmesh.repo.conversions.a", "x = '0.4.0'"),
    ("gitmesh.host.a", "'''Points of 0.3.0 lack it.'''\nx = ('10.7.0.11', '0.0.0.0', 'app:0.2.0')"),
    ("gitmesh.repo.git.a", "import os  # noqa: F401 - named by a plug-in"),
    ("gitmesh.repo.git.a", "x = f()  # type: ignore[no-any-return]  # its stubs say Any"),
]


@pytest.mark.parametrize(("module", "source"), GOOD)
def test_valid_code_passes(module: str, source: str) -> None:
    assert broken_rules(module, source) == []


def test_no_pattern_repeats_a_group_possessively() -> None:
    """Require atomic groups: Python before 3.11.5 (Debian 12) mismatches possessive groups."""
    possessive = re.compile(r"(?<![\\(])\)(?:[*+?]|\{[0-9,]+\})\+")
    assert [each.name for each in PACKAGE.rglob("*.py") if possessive.search(each.read_text())] == []


def imported_test_files(source: str, package: str) -> set[str]:
    """Return the `test_*.py` modules that `source` imports."""
    names = {name for _, name in imports(ast.parse(source), package)}
    return {found[0] for name in names if (found := re.match(r"tests\.(\w+\.)*?test_\w+", name))}


def test_imports_of_test_files_are_found() -> None:
    source = "from tests.test_a import test_x\nfrom . import test_b, support\nimport tests.cli.test_c"
    assert imported_test_files(source, "tests.ci") == {"tests.test_a", "tests.ci.test_b", "tests.cli.test_c"}


def test_no_new_file_imports_a_test_file() -> None:
    """Shared code belongs in support modules, so that each test file can run or be deleted alone."""
    sources = {path: path.read_text() for path in (PROJECT / "tests").rglob("*.py")}
    found = {
        f"{module_name(path)} {imported}"
        for path, source in sources.items()
        if re.search(r"(?m)^\s*(from|import) .*\btest_|^\s+test_\w+,$", source)  # parsing all takes seconds
        for imported in imported_test_files(source, module_name(path.parent))
    }
    listed = {line for line in LEGACY_IMPORTS.read_text().splitlines() if not line.startswith("#")}
    assert not found - listed, "move the shared code into a support module"
    assert not listed - found, f"delete these lines from {LEGACY_IMPORTS.name}"
