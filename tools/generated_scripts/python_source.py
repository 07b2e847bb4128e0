"""Find and render the scripts in a Python module.

A script is an argument of `ShellStep`, `sh -c` or another of the `RUNNERS`, or the result of one of the
`GENERATORS`. Any other string that looks like shell is rendered alone, so that no new generator is missed.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Iterator, Mapping
from types import ModuleType

from msgspec import Struct

from tools.generated_scripts.evaluate import evaluate
from tools.generated_scripts.samples import GENERATORS, NOT_SHELL, RUNNERS, Runner, sample_values
from tools.generated_scripts.script import Script

_LOOKS_LIKE_SHELL = re.compile(
    r"""\#!/ | (?<!\\)\$\([a-z{] | \$\($ | "\$[{@\w] | \$[0-9]\b | \b(ba)?sh\ -e?c\ ['"] | \bset\ -e
    | \|\|\ (true|exit|echo) | >\ ?/dev/null | \btest\ [-!] | \ \|\ (grep|sed|awk|cut|ssh|tar|nft)\b
    | \b(fi|esac)$ | ;\ done\b""",
    re.VERBOSE | re.MULTILINE,
)
_SHELLS = frozenset(("sh", "/bin/sh", "bash", "/bin/bash"))


class UnrenderedScriptError(Exception):
    """A script depends on a value that has no sample."""


class _Site(Struct, frozen=True):
    """An expression whose value is a script, and the function that contains it."""

    expression: ast.expr
    function: ast.FunctionDef | None = None
    shell: str = "sh"
    errexit: bool = False


def python_scripts(origin: str, source: str, load: Callable[[], ModuleType]) -> list[Script]:
    """Return the scripts in `source`, whose module `load` imports. Raises `UnrenderedScriptError`."""
    nodes = list(_walk(ast.parse(source), None))
    sites = [site for node, function in nodes if (site := _script_argument(node, function))]
    sites += [_Site(ast.parse(each, mode="eval").body) for each in GENERATORS.get(origin, ())]
    scripts = [script for site in sites for script in _render(origin, site, vars(load()))]
    for node, function in sorted(nodes, key=lambda each: each[1] is None):  # functions use the constants
        if isinstance(node, ast.Constant | ast.JoinedStr) and _is_unchecked_shell(origin, node, scripts):
            scripts += _render(origin, _Site(node, function), vars(load()))
    return scripts


def _walk(
    node: ast.AST, function: ast.FunctionDef | None
) -> Iterator[tuple[ast.AST, ast.FunctionDef | None]]:
    """Yield each node with its function, except docstrings and the parts of f-strings."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    yield node, function
    for child in ast.iter_child_nodes(node):
        if not (isinstance(node, ast.JoinedStr) and isinstance(child, ast.Constant)):
            yield from _walk(child, node if isinstance(node, ast.FunctionDef) else function)


def _script_argument(node: ast.AST, function: ast.FunctionDef | None) -> _Site | None:
    """Return the script that a call or a list of arguments passes to a shell."""
    words = node.args if isinstance(node, ast.Call) else getattr(node, "elts", [])
    if isinstance(node, ast.Call) and (runner := _runner_of(node)):
        named = [each.value for each in node.keywords if each.arg == runner.parameter]
        given = [*words[runner.position :], *named]
        return _Site(given[0], function, runner.shell, runner.errexit) if given else None
    texts = [each.value if isinstance(each, ast.Constant) else None for each in words]
    for index, text in enumerate(texts[:-1]):
        if text in ("-c", "-ec") and (shells := _SHELLS.intersection(texts[:index])):
            shell = "bash" if any("bash" in each for each in shells) else "sh"
            return _Site(words[index + 1], function, shell, text == "-ec" or "-eo" in texts)
    return None


def _runner_of(call: ast.Call) -> Runner | None:
    match call.func:
        case ast.Attribute(ast.Name(owner), name) if f"{owner}.{name}" in RUNNERS:
            return RUNNERS[f"{owner}.{name}"]
        case ast.Name(name) | ast.Attribute(attr=name):
            return RUNNERS.get(name)
    return None


def _is_unchecked_shell(origin: str, string: ast.Constant | ast.JoinedStr, scripts: list[Script]) -> bool:
    parts = string.values if isinstance(string, ast.JoinedStr) else [string]
    literals = [
        each.value for each in parts if isinstance(each, ast.Constant) and isinstance(each.value, str)
    ]
    if not any(map(_LOOKS_LIKE_SHELL.search, literals)):
        return False
    if any(mark in each for mark in NOT_SHELL.get(origin, ()) for each in literals):
        return False
    # Formatting and quoting change the text between these pieces.
    pieces = [piece for each in literals for piece in re.split(r"""\{\w+\}|[{}'"\\$]""", each)]
    return not any(all(piece in script.text for piece in pieces) for script in scripts)


def _render(origin: str, site: _Site, names: Mapping[str, object]) -> Iterator[Script]:
    function, line = site.function, site.expression.lineno
    samples = sample_values(origin)
    for name, runner in RUNNERS.items():
        if function and function.name == name.rpartition(".")[2]:
            samples[runner.parameter] = "true"  # its callers' scripts are checked separately
    try:
        texts = set(evaluate(site.expression, function.body if function else (), names, samples))
    except Exception as error:  # the expression is arbitrary source code
        problem = f"{origin}:{line}: cannot render this script ({error!r})"
        raise UnrenderedScriptError(f"{problem}; see tools/generated_scripts/samples.py") from error
    for text in sorted(map(str, texts)):
        yield Script(origin, line, text, site.shell, site.errexit)
