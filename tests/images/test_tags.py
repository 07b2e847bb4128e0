"""Selecting the newest matching image tag."""

import re

import pytest
from msgspec.structs import replace

from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.catalogue.bundled_images import bundled_images
from gitmesh.core.model.image_versions import is_downgrade
from gitmesh.images.tags import major_numbers, newest
from gitmesh.images.update import image_lines, judge_tag, newer_tags
from tests.real import PROJECT

TAGS = (
    *("16.11", "17", "17.5", "17.6", "17.9", "17.10", "18", "18.1", "19beta1", "19.0-rc1", "latest"),
    *("17.7-alpine", "18.0-alpine", "18.1-alpine3.22", "20240101", "2021.12", "99ab3f0"),
    *("v0.9.4", "v0.10.0", "v1.0.0-beta.1", "4.1.0-ls9", "4.1.0-ls31", "4.2.0", "arm64v8-4.2.0-ls32"),
)


def test_documented_tag_table_is_correct():
    rows = re.findall(
        r"^\| `(\S+)` \| `(\S+)` \| `(\S+)` \|$", (PROJECT / "docs/how-to/update-images.md").read_text(), re.M
    )
    assert len(rows) == 6
    assert [(tag, newest(tag, TAGS, major_numbers(tag)), newest(tag, TAGS, 0)) for tag, *_ in rows] == rows


@pytest.mark.parametrize("tag", ["18.2", "19beta1", "12ab3f0", "17.6-bookworm"])
def test_tag_without_newer_match_is_kept(tag):
    assert newest(tag, TAGS, 0) == tag


def test_numeric_suffix_of_full_version_is_build_number():
    tags = ["6.5.0-3", "6.5.0-12", "6.5.1", "17-4", "3.9.9-temurin-21"]
    assert newest("6.4.1-45", tags, 1) == "6.5.0-12"
    assert [newest(tag, tags, 0) for tag in ("17-3", "3.9.9-temurin-17")] == ["17-3", "3.9.9-temurin-17"]


@pytest.mark.parametrize("form", ["{}", "sha-{}", "main-{}", "1.4.0-{}", "g{}", "a{:.6}", "sha-{:.5}"])
def test_commit_hashes_are_not_ordered(form):
    pinned, other = form.format("4821907"), form.format("9310452")
    assert newest(pinned, [other], 0) == pinned
    assert not is_downgrade(f"app:{other}", f"app:{pinned}")


def test_dates_are_ordered_and_hashes_are_not_build_numbers():
    assert newest("bookworm-20240101", ["bookworm-20250203"], 0) == "bookworm-20250203"
    assert newest("1.4.0-2", ["1.4.0-3", "1.4.0-9310452"], 0) == "1.4.0-3"


@pytest.mark.parametrize(
    ("tag", "published", "expected"),
    [
        ("3.0.0-rc.0", "3.0.0-rc.1 3.0.0 3.0.1 3.1.0-rc.0", "3.0.1"),
        ("3.0.0-rc.2", "3.0.0-beta.11 3.0.0-rc.10", "3.0.0-rc.10"),
        ("v2.0.0-beta1-alpine", "v2.0.0 v2.0.0-alpine", "v2.0.0-alpine"),
        ("2026.12.0b1", "2026.12.0b2 2026.12.0", "2026.12.0"),
        ("18beta1", "18rc1 18 18.1", "18"),
        ("3.0.0", "3.0.1-rc.1 3.1.0b1", "3.0.0"),
        ("1.2-dev", "1.3 1.3-dev", "1.3-dev"),
        ("main-1b2345", "main-9a1234 main-7", "main-1b2345"),
    ],
)
def test_a_pre_release_leads_to_its_release(tag, published, expected):
    assert newest(tag, published.split(), 1) == expected


def line_of(tag, **keys):
    (line,) = image_lines("modules/app/module.yaml", {"containers": {"app": {"image": f"app:{tag}", **keys}}})
    return line


@pytest.mark.parametrize(
    ("tag", "published", "maintained", "verdict"),
    [
        ("latest", "latest 1.0", {}, "unknown"),
        ("1.4.0-4821907", "1.4.0-4821907", {}, "unknown"),
        ("17.6-bullseye", "17.7 17.7-trixie", {"17": "2999-01-01"}, "unknown"),
        ("7.1.5-php8.3", "7.1.5-php8.4", {}, "current"),
        ("7.1.5-php8.3", "7.2.0-php8.4", {}, "unknown"),
        ("4.2.0", "amd64-4.2.0 pr-512 1893 2021.12.16", {}, "current"),
        ("17.6", "18.1", {"17": "2999-01-01"}, "current"),
        ("17.6", "18.1", {"17": "2020-01-01"}, "held-back"),
        ("17.6", "18.1", {"16": "2999-01-01", "x": "2999-01-01", "17": 5}, "held-back"),
    ],
)
def test_verdicts_on_tags(tag, published, maintained, verdict):
    assert judge_tag(line_of(tag, maintained=maintained), tag, published.split()).verdict == verdict


def test_an_image_below_the_range_is_not_updated_beyond_it():
    line = line_of("2.2.0", versions={"from": "2.4", "to": "2.5"})
    assert newer_tags(line, ["2.5.9", "2.6.0"]) == ("2.5.9", "2.6.0")


def test_every_bundled_image_is_within_its_supported_versions() -> None:
    for module in shipped_modules():
        for line in bundled_images(module):
            assert line.versions and line.tag in line.versions, (module, line.image)


@pytest.mark.parametrize(
    ("container", "tag", "published", "routine", "major"),
    [
        ("postgres.postgres", "17.1", "17.2 18.2 19.0", "17.2", "18.2"),
        ("postgres.postgres", "18.1", "17.2 18.2 19.0", "18.2", "19.0"),
        ("immich.database", "14-vectorchord", "16-vectorchord", "14-vectorchord", "14-vectorchord"),
        ("immich.machine-learning", "v3.1.0", "v3.1.1 v4.0.0", "v3.1.1", "v4.0.0"),
        ("grafana.grafana", "13.2.0", "13.2.0-security-01", "13.2.0-security-01", "13.2.0-security-01"),
        ("grafana.grafana", "13.2.0-security-01", "13.2.1 13.2.1-security-01-ubuntu", "13.2.1", "13.2.1"),
        ("jellyfin.jellyfin", "10.11.1", "10.11.2 12 12.0 12.1 12.1.20260915-012347", "10.11.2", "12.1"),
        ("jellyfin.jellyfin", "10.11.1", "10.11", "10.11.1", "10.11.1"),
        ("umami.umami", "postgresql-v2.20.2", "3.0 3.0.1", "postgresql-v2.20.2", "3.0.1"),
    ],
)
def test_updates_of_bundled_images(container, tag, published, routine, major):
    module, name = container.split(".")
    (line,) = (each for each in bundled_images(module, "0.4.0") if each.keys[1] == name)
    line = replace(line, image=f"{line.repository}:{tag}")
    assert newer_tags(line, published.split()) == (routine, major)
