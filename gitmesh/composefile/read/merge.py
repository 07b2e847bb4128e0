"""Merge Compose documents whose keys are in long form. Pure."""

from __future__ import annotations

from gitmesh.composefile.common.value import ComposeValue

_REPLACED_LISTS = frozenset(("command", "entrypoint", "test"))
"""The lists that an override replaces. All other lists are appended to."""


def merge_values(below: ComposeValue, above: ComposeValue, key: str = "") -> ComposeValue:
    """Merge `above` over `below`, honouring the `!override` and `!reset` tags."""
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
        return above.with_content(merged)
    if isinstance(below.content, list) and isinstance(above.content, list) and key not in _REPLACED_LISTS:
        return above.with_content([*below.content, *above.content])
    return above


def without_resets(value: ComposeValue) -> ComposeValue:
    if isinstance(value.content, dict):
        return value.with_content(
            {key: without_resets(each) for key, each in value.content.items() if each.tag != "reset"}
        )
    return value
