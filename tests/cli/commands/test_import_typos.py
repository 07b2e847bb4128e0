"""A typo in any line of a public Compose template (from `../shared`) does no damage.

`GITMESH_SLIPS` sets the number of typos to try. Each test ID contains its seed.
"""

import os
import random
import re
import shutil

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from tests.cli.commands import test_adopt_imported
from tests.cli.mesh_setup import gitmesh
from tests.composefile.app_templates import write_template
from tests.real import shared

mesh = test_adopt_imported.mesh
TYPOS = {
    "deleted": lambda line: "",
    "copied": lambda line: line * 2,
    "indented": lambda line: f"  {line}",
    "outdented": lambda line: line.removeprefix("  "),
    "joined": lambda line: line.rstrip() + " ",
    "without its dash": lambda line: line.replace("- ", "", 1),
    "with a dash": lambda line: re.sub(r"^ *", r"\g<0>- ", line, count=1),
    "a colon for =": lambda line: line.replace("=", ": ", 1),
    "= for a colon": lambda line: line.replace(": ", "=", 1),
    "no space": lambda line: line.replace(": ", ":", 1),
    "spaces around =": lambda line: line.replace("=", " = ", 1),
    "misspelt": lambda line: re.sub(r"(\w)(\w)(?=\w[:=])", r"\2\1", line, count=1),
    "no value": lambda line: re.sub(r"([:=]).+", r"\1", line),
    "a number": lambda line: re.sub(r"(: |=|- ).+", r"\g<1>1.10", line),
    "an open quote": lambda line: re.sub(r"(: |=)", r'\1"', line, count=1),
    "curly quotes": lambda line: re.sub(r'(: |=|- )"?(.+?)"?$', r"\1“\2”", line),
    "an open brace": lambda line: line.replace("}", "", 1),
}


def make_typo(folder, chance):
    """Corrupt one random line, and return the file and its original text."""
    while True:
        file = folder / chance.choice(["compose.yaml"] * 4 + [".env"])
        text = file.read_text()
        lines = text.splitlines(keepends=True) or [""]
        at, slip = chance.randrange(len(lines)), chance.choice(sorted(TYPOS))
        line = lines[at]
        lines[at] = TYPOS[slip](line)
        if line.partition("#")[0].strip() and lines[at] != line:
            print(f"{file.parts[-3]}/{file.name}:{at + 1} {slip}: {lines[at] or line!r}")
            file.write_text("".join(lines))
            return file, text


def leaves(value, keys=()):
    if not isinstance(value, dict):
        return {keys: value}
    return {path: leaf for key, each in value.items() for path, leaf in leaves(each, (*keys, key)).items()}


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(int(os.environ.get("GITMESH_SLIPS", "20"))))
def test_typo_leaks_no_secret_and_is_reversible(mesh, seed):
    chance = random.Random(seed)
    source = chance.choice(sorted(each for each in shared("templates").iterdir() if each.is_dir()))
    template, folder = write_template(source, mesh.parent / "from" / source.name), mesh / "modules/app"
    for each in ("gitea", "miniflux", "umami", "vaultwarden"):  # unused, and slow to load
        shutil.rmtree(mesh / "modules" / each)

    secrets, said = (
        [each for each in template.secrets if len(each) > 7],
        [],
    )  # shorter secrets also occur inside names

    def imported():
        done = gitmesh("import", "compose", template.folder, "--name", "app", "--yes", "--repo", mesh)
        if not isinstance(done.exception, SystemExit | CommandError | None):
            raise done.exception
        said[:] = re.findall(r"(\S+): the Compose files .* keeps the old definition", done.output)
        texts = [done.output, *(each.read_text() for each in folder.rglob("*") if each.is_file())]
        lines = "\n".join(texts).splitlines()
        assert not [line for line in lines if any(each in line for each in secrets)], "told"
        assert "fix that in the module" in done.output or not open_mesh(mesh).refused
        file = folder / "module.yaml"
        return leaves(read(file.name, file.read_bytes())[0]) if file.exists() else {}

    first = imported()
    file, clean = make_typo(template.folder, chance)
    slipped = file.read_text()
    imported()
    file.write_text(clean)
    mended = imported()
    other = {keys: (each, mended.get(keys)) for keys, each in first.items() if mended.get(keys) != each}
    listed = {each.rpartition(".")[2] for each in said}
    assert not {keys: each for keys, each in other.items() if listed.isdisjoint(keys)}, "lost"
    shutil.rmtree(folder, ignore_errors=True)
    file.write_text(slipped)
    imported()
