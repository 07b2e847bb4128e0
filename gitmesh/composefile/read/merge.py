"""Compose files over each other, once every key is in its long form. Pure."""

from __future__ import annotations

from gitmesh.composefile.common.value import ComposeValue

_WHOLE = frozenset(("command", "entrypoint", "test"))
"""Lists that the later file says whole; it adds to all others."""


def merge_values(below: ComposeValue, above: ComposeValue, key: str = "") -> ComposeValue:
    """`below` with what `above` says of it. Where `above` is tagged, it is alone, or both are gone."""
    if above.tag == "override":
        return above
    if isinstance(below.content, dict) and isinstance(above.content, dict):
        merged = dict(below.content)
        for name, value in above.content.items():
            if value.tag == "reset":
                merged.pop(name, None)
            elif name in merged and value.content is None and merged[name].map:
                continue
            else:
                merged[name] = merge_values(merged[name], value, name) if name in merged else value
        return above.of(merged)
    if isinstance(below.content, list) and isinstance(above.content, list) and key not in _WHOLE:
        return above.of([*below.content, *above.content])
    return above


def without_resets(value: ComposeValue) -> ComposeValue:
    """The value without what was only said to take something away."""
    if isinstance(value.content, dict):
        return value.of(
            {key: without_resets(each) for key, each in value.content.items() if each.tag != "reset"}
        )
    return value
