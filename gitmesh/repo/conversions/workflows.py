"""Make the GitHub workflows of 0.1.0 install the gitmesh that the repository pins, as later ones do."""

from __future__ import annotations

import re

FIRST_WORKFLOWS = (".github/workflows/check.yml", ".github/workflows/deploy.yml")

_INSTALL_STEP = re.compile(
    rb"^(?P<name>(?P<indent> *)- name: .*\n)"
    rb" +env:\s+(?:#.*\s+)*SOURCE: \$\{\{ vars\.GITMESH_SOURCE \}\}\r?\n"
    rb'(?P<script>(?:(?P=indent) .*\n)*?(?P=indent) .*)"gitmesh @ \$SOURCE"',
    re.MULTILINE,
)
_CHECKOUT_STEP = (
    b"- uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1",
    b"  with:",
    b"    persist-credentials: false",
)


def install_pinned_version(workflow: bytes) -> bytes:
    """Return the workflow without its use of the variable GITMESH_SOURCE. The operator's edits are kept."""
    steps = list(_INSTALL_STEP.finditer(workflow))
    if len(steps) != 1 or workflow.count(b"$SOURCE") != 1:
        return workflow
    (step,) = steps
    before, after = workflow[: step.start()], workflow[step.end() :]
    if b"actions/checkout@" not in before:  # the deploy job needed no file of the repository
        newline = b"\r\n" if b"\r\n" in workflow else b"\n"
        before += b"".join(step["indent"] + line + newline for line in _CHECKOUT_STEP)
    return before + step["name"] + step["script"] + b"-r .github/requirements.txt" + after
