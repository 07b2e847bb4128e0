"""Explain why a draft still contains a secret's value, without quoting the value."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.composefile.common.previous_import import EXTENSION_KEY
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.secrets.public_values import named_values
from gitmesh.composefile.secrets.secret import ComposeSecret
from gitmesh.core.model.mesh import Json


def describe_leak(builder: ModuleBuilder, secret: ComposeSecret, draft: Mapping[str, Json]) -> str:
    """Name the secret, its other occurrence in `draft` or a copied file, and the fixes."""
    files = {name: blob.decode(errors="replace") for name, blob in builder.files.items()}
    place = next(_occurrences(secret.value, {**draft, **files}, ()), "the import report")
    variables = named_values(builder.analysis.project)
    variable = next((name for name, text in variables if text == secret.value), None)
    mark = f"add `{EXTENSION_KEY}: {{public: [{variable or 'NAME'}]}}` at the top level of the Compose file"
    if variable is None:
        mark = f"set a variable NAME to it in .env, and {mark}"
    return builder.secrets.masked(
        f"the secret `{variable or secret.variable}` at {secret.at} would appear in plain text in {place}. "
        "Remove that occurrence, or give the secret another value during the import. "
        f"If the value is not secret, {mark}"
    )


def _occurrences(value: str, tree: Json, keys: tuple[str, ...]) -> Iterator[str]:
    """Describe each key and text under `keys` that contains `value`."""
    path = f"`{'.'.join(keys)}`"
    if isinstance(tree, Mapping):
        for key, child in tree.items():
            if value in str(key):
                yield f"a key of {path}" if keys else "the name of a file"
            yield from _occurrences(value, child, (*keys, str(key)))
    elif isinstance(tree, list):
        for child in tree:
            yield from _occurrences(value, child, keys)
    elif isinstance(tree, str) and value in tree:
        line = tree.count("\n", 0, tree.index(value)) + 1
        yield f"line {line} of {path}" if "\n" in tree else path
