"""Evaluate an expression in gitmesh's source without running the function around it.

Only the statements that build its value run, with the module's real constants and functions. Samples replace
whatever comes from a mesh or a machine.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from typing import Any
from unittest.mock import patch


def evaluate(
    expression: ast.expr, body: Sequence[ast.stmt], names: Mapping[str, object], samples: Mapping[str, object]
) -> Iterator[object]:
    """Yield the value with every condition taken as true, and then with every condition taken as false.

    `body` is the enclosing function's, and `names` are the module's. `samples` are keyed by source text.
    """
    for condition in (True, False):
        substitute = _Substitution(samples, condition)
        result = ast.Assign([ast.Name("_result", ast.Store())], expression)
        statements = [*_statements_before(expression, body, condition), result]
        needed = _needed_statements([substitute.visit(deepcopy(each)) for each in statements])
        code = compile(ast.fix_missing_locations(ast.Module(needed, [])), "<script>", "exec")
        scope = {**names, "_samples": samples}
        with patch("subprocess.Popen", side_effect=RuntimeError("the script depends on a program's output")):
            exec(code, scope)  # noqa: S102 - gitmesh's own source
        yield scope["_result"]


class _Substitution(ast.NodeTransformer):
    def __init__(self, samples: Mapping[str, object], condition: bool) -> None:
        self._samples = samples
        self._condition = condition

    def visit(self, node: ast.AST) -> Any:
        if isinstance(node, ast.IfExp):
            return self.visit(node.body if self._condition else node.orelse)
        is_read = isinstance(node, ast.expr) and not isinstance(getattr(node, "ctx", None), ast.Store)
        if is_read and (text := ast.unparse(node)) in self._samples:
            return ast.Subscript(ast.Name("_samples", ast.Load()), ast.Constant(text), ast.Load())
        return self.generic_visit(node)


def _statements_before(goal: ast.expr, body: Sequence[ast.stmt], condition: bool) -> Iterator[ast.stmt]:
    """Yield the simple statements on the way to `goal`. A loop runs once, with its first item."""
    for each in body:
        if each.lineno > goal.lineno:
            return
        has_goal = goal in ast.walk(each)
        if isinstance(each, ast.If):
            is_taken = any(goal in ast.walk(one) for one in each.body) if has_goal else condition
            yield from _statements_before(goal, each.body if is_taken else each.orelse, condition)
        elif isinstance(each, ast.For):
            yield ast.Assign([ast.Tuple([each.target, _REST], ast.Store())], each.iter)
            yield from _statements_before(goal, each.body, condition)
        elif isinstance(each, ast.With | ast.Try | ast.Match | ast.While):
            yield from _statements_before(goal, list(_inner_statements(each)), condition)
        elif not has_goal:
            yield each


_REST = ast.Starred(ast.Name("_rest", ast.Store()), ast.Store())


def _inner_statements(node: ast.AST) -> Iterator[ast.stmt]:
    for child in ast.iter_child_nodes(node):
        yield from [child] if isinstance(child, ast.stmt) else _inner_statements(child)


def _needed_statements(statements: list[ast.stmt]) -> list[ast.stmt]:
    """Return the statements on which `_result` depends."""
    names, needed = {"_result"}, []
    for each in reversed(statements):
        if names & _changed_names(each):
            needed.append(each)
            names |= _names(each, ast.Load) - _names(each, ast.Store)  # not a comprehension's own variables
    return needed[::-1]


def _changed_names(statement: ast.stmt) -> set[str]:
    match statement:
        case ast.Assign(targets=[target, *_]) | ast.AugAssign(target=target) | ast.AnnAssign(target=target):
            return (
                _names(target.value, ast.Load)
                if isinstance(target, ast.Subscript)
                else _names(target, ast.Store)
            )
        case ast.Expr(ast.Call(ast.Attribute(ast.Name(name), "append" | "extend" | "insert"))):
            return {name}
        case ast.ImportFrom(names=imported):
            return {each.asname or each.name for each in imported}
    return set()


def _names(node: ast.AST, use: type[ast.expr_context]) -> set[str]:
    return {each.id for each in ast.walk(node) if isinstance(each, ast.Name) and isinstance(each.ctx, use)}
