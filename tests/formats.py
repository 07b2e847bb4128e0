"""Select the release of a test's mesh.

Fixtures name the current release. Only a test of an earlier format's behaviour names another.
"""

import re

from gitmesh import __version__
from gitmesh.core.model.format_versions import FORMAT

CURRENT_RELEASE = __version__
CURRENT_FORMAT = FORMAT
"""The document format of `CURRENT_RELEASE`."""


def with_release(settings: str, release: str | None) -> str:
    """Return the text of a mesh.yaml with another release, or with none."""
    line = f"gitmesh: '{release}'\n" if release else ""
    changed, count = re.subn(r"(?m)^gitmesh:.*\n", line, settings)
    assert count == 1, "the fixture names one release"
    return changed
