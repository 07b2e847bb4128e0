"""Find the git commands in gitmesh's messages, explain pages and hooks."""

import ast
import re
from collections import defaultdict

from tests.real import PROJECT

_SUBCOMMANDS = (
    "add am apply bisect blame branch bundle check-ignore checkout cherry-pick clean clone commit config "
    "diff fast-export fast-import fetch filter-branch filter-repo fsck gc init lfs log ls-remote merge mv "
    "prune pull push rebase reflog remote repack replace reset restore rev-list revert rm show "
    "sparse-checkout stash status submodule subtree switch symbolic-ref tag update-index update-ref "
    "worktree "
)
_COMMAND = re.compile(
    rf"(?<![\w.-])git (?:-[Cc] \S+ |--git-dir=\S+ )*(?:{'|'.join(_SUBCOMMANDS.split())})(?![\w-])"
    r"(?:\$\(.*?\)|(?! &&| \|\|? |  #| and |\. )[^`\n;),])*"
)
_RUN_BY_GITMESH = (
    "app/demo/mesh.py",
    "app/recover/stages.py::load",
    "app/roles/controller_access.py",
    "app/roles/start_steps.py",
    "app/start/existing_mesh.py",
    "build_info.py",
    "repo/git/transport.py::arguments",
    "repo/git/transport.py::readable",
)
"""Files, or variables in them, with commands that gitmesh runs itself instead of suggesting them."""


def suggested_commands():
    """Return the files that have each command. `{}` stands for a part that is computed."""
    found = defaultdict(set)
    for name, text in _texts():
        for command in _COMMAND.findall(text):
            found[command.strip()].add(name)
    return found


def _texts():
    package = PROJECT / "gitmesh"
    for file in package.rglob("*.py"):
        name, source = file.relative_to(package).as_posix(), file.read_text()
        if name not in _RUN_BY_GITMESH and re.search(r'\bgit[ "]', source):
            yield from ((name, text) for text in _strings(ast.parse(source), name))
    for file in package.glob("explain/*.md"):
        for text in re.findall(r"(?s)```.*?```|`[^`]+`", file.read_text()):
            yield f"explain/{file.name}", text if text.startswith("```") else " ".join(text.split())
    for file in (PROJECT / "hooks").iterdir():
        yield from (
            (f"hooks/{file.name}", each)
            for each in re.findall(r"(?:try|or,).*?: ([^\\\n']+)", file.read_text())
        )


def _strings(node, name):
    """Yield the strings and argument lists below `node`, except docstrings."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Assign(targets=[ast.Name(id=variable)]) if f"{name}::{variable}" in _RUN_BY_GITMESH:
            return
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(map(_literal, parts))
        case (
            ast.List(elts=[ast.Constant(value="git"), *words])
            | ast.Tuple(elts=[ast.Constant(value="git"), *words])
        ):
            yield " ".join(("git", *map(_literal, words)))
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _strings(child, name)


def _literal(node):
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_literal, node.values))
    return str(node.value) if isinstance(node, ast.Constant) else "{}"
