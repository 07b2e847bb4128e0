"""Extract the operations that gitmesh uses from a forge's OpenAPI 2 or 3 description.

Usage: python -m tools.api_descriptions KIND DESCRIPTION > tests/forge/descriptions/KIND.json
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from functools import reduce
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

_COMMON = """GET:/user GET,POST:/user/keys POST:/user/repos POST:/orgs/*/repos GET,PATCH:R GET,POST:R/keys
    DELETE:R/keys/* GET:R/collaborators PUT:R/collaborators/* GET:R/teams GET,POST:R/pulls POST:R/statuses/*
    GET,POST:R/issues/*/comments PATCH:R/issues/comments/* GET:R/pulls/*/commits"""
OPERATIONS = {
    "github": f"""{_COMMON} GET:/meta GET:/users/* PUT:/orgs/*/teams/*R GET:R/invitations GET,POST:R/rulesets
        GET,PUT,DELETE:R/rulesets/* GET,PUT:R/actions/permissions GET:R/actions/runs/*/artifacts
        GET:R/actions/artifacts/*/* GET,PUT:R/contents/* GET:R/collaborators/*/permission GET,POST:R/issues
        PATCH:R/issues/* GET:R/pulls/* GET:R/issues/*/events""",
    "forgejo": f"""{_COMMON} GET:/orgs/* PUT:R/teams/* GET,POST:R/branch_protections
        PATCH:R/branch_protections/*""",
    "gitlab": """GET:/version GET:/namespaces/* POST:/projects GET,PUT:R GET,POST:R/deploy_keys
        DELETE:R/deploy_keys/* GET,POST:R/members GET:R/members/all POST:R/share GET,POST:R/protected_branches
        DELETE:R/protected_branches/* GET,POST:R/merge_requests GET:R/merge_requests/*/pipelines
        GET:R/pipelines/*/jobs GET:R/jobs/*/artifacts/* POST:R/statuses/* GET:R/merge_requests/*/commits
        GET:R/pipelines""",
}
"""Methods and paths, in which R is the repository and * is a parameter."""

_CONSTRAINTS = ("type", "enum", "required", "minimum", "maximum", "maxLength")


def extract(kind: str, description: Any) -> Iterator[tuple[str, Any]]:
    """Yield `METHOD PATH` with its query parameters and the schema of its body."""
    published = {
        (method.upper(), re.sub(r"\{[\w-]+\}|\*\w+", "*", path.removeprefix("/api/v4"))): operation
        for path, methods in description["paths"].items()
        for method, operation in methods.items()
    }
    for entry in OPERATIONS[kind].split():
        methods, path = entry.replace("R", "/projects/*" if kind == "gitlab" else "/repos/*/*").split(":")
        for method in methods.split(","):
            operation = published[method, path]
            body = operation.get("requestBody", {}).get("content", {}).get("application/json", {})
            parameters = [_resolve(each, description) for each in operation.get("parameters", ())]
            body = next((each for each in parameters if each["in"] == "body"), body)
            query = {
                each["name"]: each.get("schema", each).get("enum")
                for each in parameters
                if each["in"] == "query"
            }
            yield (
                f"{method} {path}",
                {"query": query, "body": _strict_schema(body.get("schema", {}), description)},
            )


def _resolve(node: Any, description: Any) -> Any:
    return reduce(dict.__getitem__, node["$ref"].split("/")[1:], description) if "$ref" in node else node


def _strict_schema(node: Any, description: Any) -> Any:
    """Return a JSON Schema without prose or references. It rejects unknown keys, which servers ignore."""
    node = _resolve(node, description)
    schema = {key: node[key] for key in _CONSTRAINTS if key in node and node[key] != "file"}
    if node.get("nullable") and "type" in schema:
        schema["type"] = [schema["type"], "null"]
    if "properties" in node:
        schema["properties"] = {
            key: _strict_schema(each, description) for key, each in node["properties"].items()
        }
        schema["additionalProperties"] = False
    if "items" in node:
        schema["items"] = _strict_schema(node["items"], description)
    for key in ("oneOf", "anyOf"):
        if key in node:
            schema[key] = [_strict_schema(each, description) for each in node[key]]
    return schema


def main(kind: str, file: str) -> None:
    load = json.loads if file.endswith(".json") else YAML(typ="safe").load
    operations = extract(kind, load(Path(file).read_text()))
    print("{", ",\n".join(f'"{name}": {json.dumps(each)}' for name, each in operations), "}", sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
