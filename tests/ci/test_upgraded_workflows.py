"""After an upgrade, CI installs this gitmesh, whichever release generated the workflows."""

import tarfile
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from gitmesh.app.ci_files.generate import ci_files, pinned_version_changes
from gitmesh.app.nodes.own_wheel import WHEEL
from gitmesh.repo.conversions.workflows import FIRST_WORKFLOWS, install_pinned_version
from tests.real import PROJECT
from tests.world import git

pytestmark = pytest.mark.integration

CHECK, DEPLOY = FIRST_WORKFLOWS
REQUIREMENTS = ".github/requirements.txt"


def released_ci_files(release: str) -> dict[str, bytes]:
    with tarfile.open(PROJECT / f"tests/years/{release}.tar.xz") as archive:
        return {
            each.name.removeprefix("mesh/"): archive.extractfile(each).read()
            for each in archive
            if each.isfile() and each.name.startswith("mesh/.github/")
        }


def upgrade_changes(folder: Path, files: dict[str, bytes]) -> dict[str, bytes | None]:
    git(folder, "init", "-q", "-b", "main")
    for path, content in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(content)
    git(folder, "add", ".")
    git(folder, "commit", "-q", "-m", "Add CI")
    return pinned_version_changes(folder, "HEAD")


@pytest.mark.parametrize("release", ["0.1.0", "0.2.0"])
def test_every_job_installs_the_new_wheel(tmp_path: Path, release: str) -> None:
    files = released_ci_files(release)
    files |= upgrade_changes(tmp_path, files)
    assert files[f".github/{WHEEL}"] and WHEEL.encode() in files[REQUIREMENTS]
    for path in FIRST_WORKFLOWS:
        (job,) = YAML(typ="safe").load(files[path])["jobs"].values()
        checkout, install, *_ = job["steps"]
        assert checkout["uses"].startswith("actions/checkout@")
        assert checkout["with"]["persist-credentials"] is False
        assert f"-r {REQUIREMENTS}\n" in install["run"] and "env" not in install
    assert upgrade_changes(tmp_path, files) == {}  # nothing is left to change


@pytest.mark.parametrize("newline", [b"\n", b"\r\n"])
def test_edits_are_kept(newline: bytes) -> None:
    def edit(workflow: bytes) -> bytes:
        edited = workflow.replace(b"python3 -m", b"python3.13 -m") + b"      - run: ./notify # ours\n"
        return edited.replace(b"\n", newline)

    released = released_ci_files("0.1.0")[DEPLOY]
    assert install_pinned_version(edit(released)) == edit(install_pinned_version(released)) != edit(released)


def test_another_use_of_the_variable_prevents_the_conversion() -> None:
    released = released_ci_files("0.1.0")[CHECK]
    edited = released.replace(b'"gitmesh @ $SOURCE"\n', b'"gitmesh @ $SOURCE"\n          echo "$SOURCE"\n')
    assert install_pinned_version(edited) == edited != released


def test_unrelated_requirements_are_not_overwritten(tmp_path: Path) -> None:
    assert upgrade_changes(tmp_path, released_ci_files("0.1.0") | {REQUIREMENTS: b"yamllint\n"}) == {}


def test_current_workflows_stay_as_they_are(tmp_path: Path) -> None:
    assert upgrade_changes(tmp_path, ci_files("github", deploy=True).files) == {}
