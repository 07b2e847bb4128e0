"""The scripts in generated CI files."""

from __future__ import annotations

import re
from collections.abc import Iterator

from ruamel.yaml import YAML
from ruamel.yaml.nodes import MappingNode, Node, ScalarNode, SequenceNode

from gitmesh.app.ci_files.generate import TEMPLATES, render_template
from tools.generated_scripts.script import Script

_VALUES = {
    "arguments": "shop . --target=web",
    "branch": "main",
    "filters": "branches: [main]",
    "forge": "github",
    "mesh": "ops/hellas",
    "service": "shop-staging",
    "services": "shop-staging blog-staging",
    "requests": "https://api.github.com/repos/ops/previews/issues",
}


def workflow_scripts() -> Iterator[Script]:
    for template in sorted(TEMPLATES.glob("*.yml")):
        text = render_template(template.name, "github", **_VALUES).decode()
        if missing := re.search(r"__[A-Z]+__", text):
            raise LookupError(f"{template.name}: add a value for {missing[0]} to {__file__}")
        for line, script in _steps(YAML(typ="base").compose(text)):
            yield Script(template.name, line, script, "bash", errexit=True)


def _steps(node: Node) -> Iterator[tuple[int, str]]:
    """Yield the line and text of each `run` step and of each GitLab script."""
    if isinstance(node, SequenceNode):
        for child in node.value:
            yield from _steps(child)
    elif isinstance(node, MappingNode):
        for key, child in node.value:
            if key.value == "run" and isinstance(child, ScalarNode):
                yield key.start_mark.line + 1, child.value
            elif key.value in ("before_script", "script", "after_script"):
                items = child.value if isinstance(child, SequenceNode) else [child]
                commands = [each.value for each in items if each.tag != "!reference"]
                yield key.start_mark.line + 1, "\n".join(commands)
            else:
                yield from _steps(child)
