"""Find values that may look random but are public, such as commit hashes. Pure."""

from __future__ import annotations

import re

from gitmesh.composefile.common.previous_import import EXTENSION_KEY
from gitmesh.composefile.common.services import image_of
from gitmesh.composefile.common.value import UNSET, scalars
from gitmesh.composefile.read.load import Project
from gitmesh.core.model.image_versions import tag_of
from gitmesh.credentials.words import is_secret, last_word, words

_VERSION_WORDS = frozenset(("VERSION", "COMMIT", "REVISION", "REV", "TAG"))
_HASH_WORDS = frozenset(("SHA", "HASH", "REF"))
_SOURCE_WORDS = frozenset(("GIT", "GITHUB", "VCS", "COMMIT", "REVISION", "BUILD"))
"""Words that make one of `_HASH_WORDS` a version. `ADMIN_HASH` may be a password."""
_WITH_HASH = re.compile(r"(?=.*[0-9a-f]{7})[\w.+-]+")
"""A version with a hash. A tag such as `postgres` could be someone's password by coincidence."""


def public_values(project: Project) -> set[str]:
    """Return the hashes in image tags and version variables, and the values that the user marked public."""
    variables = named_values(project)
    versions = {tag_of(image_of(service)) for service in project.services.values()}
    versions |= {text for name, text in variables if _names_version(name)}
    secrets = {text for name, text in variables if is_secret(name, text)}
    found = set()
    for version in filter(_WITH_HASH.fullmatch, versions):
        found |= {version, *re.findall("[0-9a-f]{7,}", version)} - secrets

    extension = project.other_keys.get(EXTENSION_KEY)
    listed = extension.get("public") if extension else None
    marked = {each.text for each in scalars(listed)} if listed else set()
    return found | {text for name, text in variables if name in marked and text and UNSET not in text}


def named_values(project: Project) -> list[tuple[str, str]]:
    """Return the name and value of each variable, first those of `.env` and then those of the services."""
    return [*project.variables.items(), *((name, value.text) for name, value in project.settings)]


def _names_version(name: str) -> bool:
    last = last_word(name)
    return last in _VERSION_WORDS or (last in _HASH_WORDS and bool(words(name) & _SOURCE_WORDS))
