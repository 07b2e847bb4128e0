"""Which unused images a node removes. The conformance tests remove one with real podman."""

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.runtimes import images
from tests.host.sample_declaration import DECLARATION


@pytest.fixture
def release(tmp_path, monkeypatch):
    """A function that makes one image the only needed one, and returns the images that remain."""

    def switch_to(image, now):
        images.fetch_image(root, DECLARATION, Values(), image=image, now=now, deadline=0)
        images.remove_unused_images(root, {image}, now)
        return present

    present = set()
    monkeypatch.setattr(images, "image_exists", present.__contains__)
    monkeypatch.setattr(images, "download", lambda _root, name, *_, **__: present.add(name))
    monkeypatch.setattr(images, "run", lambda *command: present.remove(command[-1]))
    with RootDir(tmp_path) as root:
        yield switch_to


def version(number, name="shop"):
    return f"example.org/{name}@sha256:{number:064}"


def test_frequent_releases_evict_only_their_own_oldest_images(release):
    release(version(0, "wiki"), 0)
    for number in range(1, 10):
        present = release(version(number), number)
    assert present == {version(0, "wiki"), *map(version, range(4, 10))}


def test_rollback_image_outlives_many_bad_releases(release):
    for number in range(1, 10):
        release(version(0), 2 * number)
        assert version(0) in release(version(number), 2 * number + 1)


def test_retention_starts_when_an_image_is_replaced(release):
    release(version(0), 0)
    assert version(0) in release(version(1), 2 * images.IMAGE_RETENTION_SECONDS)
    assert version(0) not in release(version(1), 3 * images.IMAGE_RETENTION_SECONDS)
