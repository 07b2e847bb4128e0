"""Read the nginx configuration that gitmesh prints."""

from __future__ import annotations

import re


def server_block(output: str) -> str:
    (block,) = re.findall(r"(?ms)^server \{.*?^\}", output)
    return str(block)
