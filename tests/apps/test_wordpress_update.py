"""WordPress's update script never leaves a site with the files of two versions."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.apps.bundled import module_folder

SCRIPT = (module_folder("wordpress") / "update.sh").read_text()
OWN = ("wp-config.php", ".htaccess", "wp-content/index.php")


def release(version: str) -> dict[str, str]:
    core = ("index.php", "wp-includes/version.php", f"wp-admin/only-in-{version}.php")
    return dict.fromkeys(core, f"$wp_version = '{version}';\n")


def write(folder: Path, version: str) -> Path:
    for path, text in (release(version) | dict.fromkeys(OWN, folder.name)).items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(text)
    return folder


def update(site: Path, version: str, prelude: str = "") -> int:
    image = write(site.with_name(version), version)
    script = SCRIPT.replace("/usr/src/wordpress", str(image)).replace("/var/www/html", str(site))
    return subprocess.run(["bash", "-c", prelude + script], check=False).returncode


def interrupt_update(site: Path, version: str) -> None:
    assert update(site, version, "find() { kill -KILL $$; }\n") == -9
    assert version in (site / "index.php").read_text()


def assert_has(site: Path, version: str) -> None:
    found = {str(each.relative_to(site)): each.read_text() for each in site.rglob("*") if each.is_file()}
    assert found == release(version) | dict.fromkeys(OWN, site.name)


@pytest.mark.parametrize(("older", "newer"), [("7.1", "7.1.1"), ("7.1.9", "7.1.10"), ("7.2-RC1", "7.2")])
def test_updates_but_never_downgrades(tmp_path: Path, older: str, newer: str) -> None:
    site = write(tmp_path / "site", older)
    for image in (newer, older):
        assert update(site, image) == 0
        assert_has(site, newer)


@pytest.mark.parametrize("image", ["7.1", "7.2"], ids=["reverted", "repeated"])
def test_interrupted_update_ends_with_the_deployed_version(tmp_path: Path, image: str) -> None:
    site = write(tmp_path / "site", "7.1")
    interrupt_update(site, "7.2")
    assert update(site, image) == 0
    assert_has(site, image)


def test_older_image_does_not_start_a_partly_updated_site(tmp_path: Path) -> None:
    site = write(tmp_path / "site", "7.1.5")
    interrupt_update(site, "7.2")
    assert update(site, "7.1") == 1
    assert update(site, "7.1.5") == 0
    assert_has(site, "7.1.5")
