"""Recognise a Compose project that is named after a folder such as `docker`."""

from __future__ import annotations

_GENERIC_WORDS = frozenset((
    "docker", "dockerfiles", "compose", "container", "containers", "podman", "stack",
    "deploy", "deployment", "deployments", "install", "setup", "hosting", "infra", "ops",
    "example", "examples", "sample", "samples", "basic", "simple", "minimal", "default", "standalone",
    "prod", "production", "staging", "dev", "development", "local", "latest", "main", "master",
    "debian", "ubuntu", "alpine", "apache", "fpm", "linux",
    "app", "server", "src", "config", "contrib", "scripts", "self", "hosted", "selfhosted",
))  # fmt: skip
"""Words that describe a folder's purpose or an image's variant instead of an application."""


def without_generic_words(name: str) -> str:
    return "-".join(each for each in name.split("-") if each not in _GENERIC_WORDS)


def is_generic_project(project: str) -> bool:
    return bool(project) and not without_generic_words(project.lower().replace("_", "-"))
