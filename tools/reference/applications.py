"""The page that lists the bundled modules with their grades."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from gitmesh.catalogue.bundled import release_files
from gitmesh.catalogue.listing import Entry, list_entries
from gitmesh.repo.yaml.document import read
from tools.reference.markdown import heading_link, table

_GRADES = {
    "resolves": "The module resolves, both with and without its optional providers.",
    "runs": "`gitmesh add` makes it healthy on a booted machine. A site offers no set-up page to visitors.",
    "single-sign-on": "A user of the bundled `sso` provider signs in.",
    "restores": "Data is written, backed up and deleted, and `gitmesh restore` brings it back.",
}
_INTRODUCTION = """\
Install any of these with `gitmesh add NAME`. See [add a service](../how-to/add-service.md).

The grades are [generated from tests](../development/testing.md#application-tests). A dash means that no test
has passed, or that the grade does not apply."""
_LIMITS = """\
"Tested with" names the software that ran. Unless it says "upstream image", the test replaced the module's
image with one built from those packages, so the upstream image and its entrypoint are untested."""


def blocks() -> Iterator[str]:
    entries, labels = list_entries(), [each.replace("-", " ", 1).capitalize() for each in _GRADES]
    yield "# Bundled applications and providers"
    yield _INTRODUCTION
    yield table(("Grade", "Test"), zip(labels, _GRADES.values(), strict=True))
    yield _LIMITS
    for kind in ("application", "provider"):
        yield f"## {kind.capitalize()}s"
        rows = (_grade_row(each) for each in entries if each.kind == kind)
        yield table(("Name", "Description", *labels, "Tested with"), rows)
    yield "## Images and requirements"
    for each in entries:
        yield f"### {each.name}"
        yield "\n".join(
            f"- {label}: {', '.join(f'`{value}`' for value in dict.fromkeys(values))}"
            for label, values in _details(each).items()
            if values
        )


def _grade_row(entry: Entry) -> list[str]:
    tested = {
        f"{each['version']} ({each['source']})" for each in entry.grades.values() if isinstance(each, dict)
    }
    marks = ("yes" if each in entry.grades else "-" for each in _GRADES)
    untested = "never run" if _details(entry)["Images"] else "has no image"
    return [heading_link(entry.name), entry.about, *marks, ", ".join(sorted(tested)) or untested]


def _details(entry: Entry) -> Mapping[str, Sequence[str]]:
    path = f"modules/{entry.name}/module.yaml"
    module: Any = read(path, release_files()[path])[0]
    parts = [*module.get("containers", {}).values(), *module.get("jobs", {}).values()]
    requires = module.get("requires", {})
    contracts = [each for each in requires.values() if each.get("module") not in (None, "secret")]
    contracts += [{**each, "module": "forward-auth"} for each in contracts if each.get("sign-in")]
    return {
        "Images": [each["image"].partition("@")[0] for each in parts if "image" in each],
        "Requires": [each["module"] for each in contracts if not each.get("optional")],
        "Optional": [each["module"] for each in contracts if each.get("optional")],
        "Provides": entry.provides,
        "Settings": [name for name, each in requires.items() if "operator" in each],
    }
