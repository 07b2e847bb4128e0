"""The example files in the module guides."""

from __future__ import annotations

import re

from tests.real import PROJECT


def documented_examples(page: str) -> list[dict[str, bytes]]:
    """Return each example's files. Adjacent blocks form one example, and their first comments name files."""
    text = (PROJECT / "docs" / page).read_text()
    examples = []
    for example in re.findall(r"(?s)(?:```(?:yaml\n|sh\n#!).*?```\n+)+", text):
        blocks = re.findall(r"(?s)```\w+\n(#![^\n]*\n)?# (\S+)\n(.*?)```", example)
        assert len(blocks) * 2 == example.count("```")
        examples.append({name: (shebang + body).encode() for shebang, name, body in blocks})
    return examples
