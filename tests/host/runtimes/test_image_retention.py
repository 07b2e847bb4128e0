"""Which unused images a node removes. The conformance tests remove one with real podman."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.runtimes.podman import images
from tests.host.sample_declaration import DECLARATION


@pytest.fixture
def release(tmp_path, monkeypatch):
    """A function that gives a service another image, and returns the images that remain."""

    def switch_to(image, now, service="shop"):
        containers = {"web": ContainerSpec(image=image)}
        specs[f"{service}@athens"] = AssignmentSpec(
            service, containers=containers, disposable="-pr-" in service
        )
        declaration = replace(DECLARATION, assignments=specs)
        images.fetch_image(root, declaration, Values(), image=image, now=now, deadline=0)
        images.remove_unused_images(root, images.declared_images(declaration), now)
        return present

    present, specs = set(), {}
    monkeypatch.setattr(images, "image_exists", lambda image: image.replace(":tested@", "@") in present)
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


@pytest.mark.parametrize("other", ["shop-pr-1", "shop-staging"])
def test_other_users_of_a_repository_keep_the_previous_image(release, other):
    release(version(0), 0)
    release(version(1), 1)
    for number in range(2, 12):
        present = release(version(number), number, other)
    assert present == set(map(version, (0, 1, *range(6, 12))))


def test_an_image_promoted_from_a_preview_belongs_to_production(release):
    release(version(0).replace("@", ":tested@"), 0, "shop-pr-1")
    release(version(0), 1)
    release(version(1), 2)
    for number in range(3, 12):
        present = release(version(number), number, "shop-pr-1")
    assert version(0) in present


def test_previews_share_one_limit(release):
    for number in range(12):
        present = release(version(number), number, f"shop-pr-{number % 2}")
    assert present == set(map(version, range(5, 12)))
