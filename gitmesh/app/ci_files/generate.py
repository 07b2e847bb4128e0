"""Generate a forge's CI files, which install the running gitmesh from a wheel in the mesh repository."""

from __future__ import annotations

import fnmatch
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import UsageError
from gitmesh.app.nodes.own_wheel import WHEEL, build_requirements, build_wheel
from gitmesh.app.workspace.local_git import committed_bytes, committed_text, git_output
from gitmesh.repo.conversions.workflows import FIRST_WORKFLOWS, install_pinned_version

TEMPLATES = Path(__file__).parent / "templates"
_CHECK_TEMPLATES = {
    "github": {
        ".github/workflows/check.yml": "github-check.yml",
        ".github/workflows/comment.yml": "github-comment.yml",
    },
    "gitlab": {".gitlab-ci.yml": "gitlab-check.yml"},
    "gitea": {".gitea/workflows/check.yml": "gitea-check.yml"},
    "forgejo": {".forgejo/workflows/check.yml": "gitea-check.yml"},
}
_DEPLOY_TEMPLATES = {
    "github": {".github/workflows/deploy.yml": "github-deploy.yml"},
    "gitlab": {".gitlab/deploy.yml": "gitlab-deploy.yml"},
}
_IMAGE = "docker.io/library/python:3.15"
"""An image with git and the newest Python."""


class CiFiles(Struct, frozen=True):
    """File contents by path, and the name of the check that `main` must require."""

    files: dict[str, bytes]
    check: str

    def replaced_wheels(self, folder: Path) -> list[str]:
        """Return the wheels of other gitmesh versions in the mesh at `folder`, which an upgrade deletes."""
        found = (each.relative_to(folder) for each in sorted(folder.glob(".*/gitmesh-*.whl")))
        return [str(each) for each in found if each.name != WHEEL and f"{each.parent}/{WHEEL}" in self.files]


def ci_files(kind: str, *, deploy: bool = False) -> CiFiles:
    """Return the CI files for a kind of forge. With `deploy`, CI also runs the controller."""
    if deploy and kind not in _DEPLOY_TEMPLATES:
        raise UsageError(
            "deploying from CI needs GitHub or GitLab, which can hide the controller key from pull requests\n"
            "run the controller on a node instead"
        )
    if kind == "bare":
        return CiFiles({}, "")
    templates = {f".{kind}/check.sh": "check.sh"} | _CHECK_TEMPLATES[kind]
    templates |= _DEPLOY_TEMPLATES[kind] if deploy else {}
    files = {path: render_template(name, kind) for path, name in templates.items()}
    files |= _pinned_version(kind)
    return CiFiles(files, "check / check (pull_request)" if kind in ("gitea", "forgejo") else "check")


def pinned_version_changes(folder: Path, revision: str) -> dict[str, bytes | None]:
    """Return the changes to `revision` that make CI install this gitmesh. None deletes a file.

    Operators edit their workflows, so only a step that installs another gitmesh is changed there.
    """
    changes: dict[str, bytes | None] = {}
    for kind in _CHECK_TEMPLATES:
        workflows = _converted_workflows(folder, revision) if kind == "github" else {}
        requirements = committed_text(folder, revision, f".{kind}/requirements.txt")
        if not ("gitmesh" in requirements if requirements else workflows):
            continue
        paths = (git_output(folder, "ls-tree", "--name-only", revision, f".{kind}/") or "").splitlines()
        wheels = fnmatch.filter(paths, f".{kind}/gitmesh-*.whl")
        pinned = _pinned_version(kind) | workflows
        changes |= {path: None for path in wheels if path not in pinned}
        for path, content in pinned.items():
            if committed_bytes(folder, revision, path) != content:
                changes[path] = content
    return changes


def _converted_workflows(folder: Path, revision: str) -> dict[str, bytes]:
    found = {path: committed_bytes(folder, revision, path) or b"" for path in FIRST_WORKFLOWS}
    return {path: new for path, old in found.items() if (new := install_pinned_version(old)) != old}


def pins_version(path: str) -> bool:
    """Return whether `path` is one of the generated files that select the gitmesh version of CI."""
    patterns = [
        f".{kind}/{name}" for kind in _CHECK_TEMPLATES for name in ("gitmesh-*.whl", "requirements.txt")
    ]
    return any(fnmatch.fnmatch(path, each) for each in patterns)


def _pinned_version(kind: str) -> dict[str, bytes]:
    """Return this gitmesh's wheel and the requirements file that installs it."""
    wheel_path, wheel = f".{kind}/{WHEEL}", build_wheel()
    heading = b"# The gitmesh that CI installs. `gitmesh upgrade` updates this file.\n"
    return {wheel_path: wheel, f".{kind}/requirements.txt": heading + build_requirements(wheel_path, wheel)}


def render_template(name: str, kind: str, **values: str) -> bytes:
    """Return a template in which each `__KEY__` is replaced by its value."""
    # These are the runners' default labels. Forgejo's default image cannot create a virtual environment.
    runner = f"docker\n    container:\n      image: {_IMAGE}" if kind == "forgejo" else "ubuntu-latest"
    text = (TEMPLATES / name).read_text()
    for key, value in {"kind": kind, "runner": runner, "image": _IMAGE, **values}.items():
        text = text.replace(f"__{key.upper()}__", value)
    return text.encode()
