"""Generate a forge's CI files, which install the running gitmesh from a wheel in the mesh repository."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import UsageError
from gitmesh.app.nodes.own_wheel import WHEEL, build_requirements, build_wheel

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
_IMAGE = "docker.io/library/python:3.14"
"""An image with git, and the newest Python that has the fast YAML reader."""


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
    files = {path: _render_template(name, kind) for path, name in templates.items()}
    wheel_path = f".{kind}/{WHEEL}"
    files[wheel_path] = build_wheel()
    # GitHub workflows from 0.2.0 install this file too.
    heading = b"# The gitmesh that CI installs. `gitmesh forge setup` updates this file.\n"
    files[f".{kind}/requirements.txt"] = heading + build_requirements(wheel_path, files[wheel_path])
    return CiFiles(files, "check / check (pull_request)" if kind in ("gitea", "forgejo") else "check")


def _render_template(name: str, kind: str) -> bytes:
    # These are the runners' default labels. Forgejo's default image cannot create a virtual environment.
    runner = f"docker\n    container:\n      image: {_IMAGE}" if kind == "forgejo" else "ubuntu-latest"
    text = (TEMPLATES / name).read_text()
    return text.replace("__KIND__", kind).replace("__RUNNER__", runner).replace("__IMAGE__", _IMAGE).encode()
