"""Render everything that an exception could leak into a log."""

from __future__ import annotations

import traceback


def format_with_locals(error: BaseException | None) -> str:
    """Return the exception chain and the locals of every frame outside the tests."""
    shown = []
    while error is not None:
        shown.append(repr(error))
        for frame, _ in traceback.walk_tb(error.__traceback__):
            if "/tests/" not in frame.f_code.co_filename:
                shown.append(repr(frame.f_locals))
        error = error.__cause__ or error.__context__
    return "\n".join(shown)
