"""Plan the edits in `every_key.yaml`."""

import re
from pathlib import Path

import yaml

from tests.core.plan.edited_mesh import plan_between

SECTIONS = yaml.safe_load(Path(__file__).with_name("every_key.yaml").read_text())
SHARED_DEFINITIONS = {name.split()[1] for name in SECTIONS if " " in name}
USUAL_NAMES = {
    "registries": "docker.io", "from": "database", "asks": "size", "fields": "host", "containers": "app",
    "jobs": "tidy", "provides": "store", "files": "/etc/app",
}  # fmt: skip
"""The entry that `*` stands for, by the key above it."""


def expand_braces(pattern):
    if not (found := re.search(r"\{(.*?)\}", pattern)):
        return [pattern]
    choices = (pattern[: found.start()] + each + pattern[found.end() :] for each in found[1].split(","))
    return [key for each in choices for key in expand_braces(each)]


EDITS = {
    (section, key): edit if isinstance(edit, dict) else {"to": edit}
    for section, edits in SECTIONS.items()
    for pattern, edit in edits.items()
    for key in expand_braces(pattern)
    if key != "in"
}


def nested(path, value):
    return {path[0]: nested(path[1:], value)} if path else value


def combined(first, second):
    """Return one patch with the edits of both. Unlike `merged`, this keeps the nulls that remove keys."""
    if not (isinstance(first, dict) and isinstance(second, dict)):
        return second
    return first | {key: combined(first.get(key), value) for key, value in second.items()}


def plan_edit(section, key, edit):
    return plan_between(*patches_of(section, key, edit))


def patches_of(section, key, edit):
    place = edit.get("at", SECTIONS[section]["in"])
    path = [*place]
    for word in key.split("."):
        path.append(edit.get("name") or USUAL_NAMES[path[-1]] if word == "*" else word)
    given = edit.get("files", {})
    if "given" in edit:
        given = combined(given, nested(place, edit["given"]))
    return given, nested(place, edit.get("also", {})), nested(path, edit["to"])
