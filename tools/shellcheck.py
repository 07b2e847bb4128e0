"""Run ShellCheck on the script files outside tests/, the bundled modules' scripts and generated scripts."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

from gitmesh.catalogue.bundled import definitions, release_files
from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.document import read
from tools.generated_scripts.python_source import UnrenderedScriptError, python_scripts
from tools.generated_scripts.samples import ACCEPTED
from tools.generated_scripts.script import Script
from tools.generated_scripts.workflows import workflow_scripts
from tools.software import PROJECT

_FOLDERS = (".ci", "benchmarks", "catalogue", "gitmesh", "hooks", "mesh-repo-template")
_SHEBANG = re.compile(rb"#!.*\b(ba)?sh\b")
_MESH_REFERENCE = re.compile(r"(?<!\$)\$\{[a-z][\w-]*:[a-z][^}]*\}")


def find_script_files() -> Iterator[Path]:
    for folder in _FOLDERS:
        for path in sorted((PROJECT / folder).rglob("*")):
            is_program = path.is_file() and not path.suffix and _SHEBANG.match(path.read_bytes())
            if is_program or path.suffix == ".sh":
                yield path


def find_inline_scripts(name: str, value: Json) -> Iterator[tuple[str, str]]:
    """Yield the dotted key and the script of each `sh -c` command or inline file in a module document."""
    match value:
        case ["sh" | "bash" as shell, "-c" | "-ec", str(script), *_]:
            yield name, f"#!/bin/{shell}\n{_MESH_REFERENCE.sub('value', script)}"
        case str() if _SHEBANG.match(value.encode()):
            shebang, _, script = value.partition("\n")
            yield from find_inline_scripts(name, [shebang.rpartition("/")[2], "-c", script])
        case dict():
            if value.get("entrypoint") == ["sh", "-c"]:
                yield from find_inline_scripts(name, ["sh", "-c", *value["command"]])
            for key, child in value.items():
                yield from find_inline_scripts(f"{name}.{key}", child)


def find_generated_scripts() -> Iterator[Script]:
    """Raises `UnrenderedScriptError`."""
    yield from workflow_scripts()
    package = PROJECT / "gitmesh"
    for path in sorted(package.rglob("*.py")):
        module = ".".join(path.relative_to(PROJECT).with_suffix("").parts)
        yield from python_scripts(
            str(path.relative_to(package)), path.read_text(), partial(import_module, module)
        )


def write_generated_scripts(scripts: Iterable[Script], folder: Path) -> Iterator[Path]:
    """Write each script to a file that is named after its source line."""
    for number, script in enumerate(dict.fromkeys(one for each in scripts for one in each.with_nested())):
        header = f"#!/bin/{script.shell}\n"
        header += "".join(
            f"# shellcheck disable={codes}\n" for mark, codes in ACCEPTED.items() if mark in script.text
        )
        # A directive covers the whole file only if it precedes the first command.
        header += "set -e\n" if script.errexit else ":\n"
        file = folder / f"{script.origin.replace('/', '.')}:{script.line}.{number}"
        file.write_text(header + script.text)
        yield file


def main() -> int:
    scripts, files = list(find_script_files()), release_files()
    with TemporaryDirectory() as folder:
        for path, module in definitions(files).items():
            for key, script in find_inline_scripts(module, read(path, files[path])[0]):
                extracted = Path(folder, key.replace("/", "-"))
                extracted.write_text(script)
                scripts.append(extracted)
        try:
            scripts += write_generated_scripts(find_generated_scripts(), Path(folder))
        except UnrenderedScriptError as error:
            sys.exit(str(error))
        return subprocess.run(["shellcheck", *scripts], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
