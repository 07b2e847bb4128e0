"""The job summary of GitHub Actions."""

from __future__ import annotations

import os
from pathlib import Path


def append_job_summary(text: str) -> None:
    """Append Markdown to the job summary if GITHUB_STEP_SUMMARY is set. Raises OSError."""
    summary = os.environ.get("GITHUB_STEP_SUMMARY")
    if summary:
        with Path(summary).open("a", encoding="utf-8") as file:
            file.write(text)
