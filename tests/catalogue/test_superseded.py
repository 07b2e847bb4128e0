"""Which images count as superseded, and how copies in older formats get the newer keys and images."""

import re

import pytest

from gitmesh import __version__
from gitmesh.catalogue.bundled import files_of, module_path, release_files, stamped
from gitmesh.catalogue.bundled_images import bundled_images
from gitmesh.catalogue.merge import merge_definition
from gitmesh.catalogue.superseded import ServiceImages, superseded_images
from gitmesh.images.update import image_lines, newer_tags
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put

DIGEST = f"sha256:{'a' * 64}"


def copy_of(name, origin, tag):
    """Return a mesh whose module from the release `origin` has another tag, and that image."""
    main, line = module_path(name), bundled_images(name, origin)[0]
    files, image = stamped(files_of(release_files(origin), main), origin), f"{line.repository}:{tag}"
    return files | {main: put(files[main], [*line.keys, "image"], image)}, image


@pytest.mark.parametrize(
    ("name", "origin", "tag", "running", "command"),
    [
        ("miniflux", __version__, "2.2.19", None, "gitmesh image update miniflux"),
        ("postgres", __version__, "16.4", None, "gitmesh image update postgres --major"),
        ("gitea", __version__, "1.25.3-rootless", None, "gitmesh image update gitea --major"),
        ("miniflux", "0.3.0", "2.2.99", None, "gitmesh catalogue update miniflux"),
        ("miniflux", __version__, "2.9.1", "2.9.0", "gitmesh image set miniflux@athens --unset"),
        ("miniflux", __version__, "2.9.1", "2.9.2", None),
        ("miniflux", __version__, "2.9.1", "sha-4821907", None),
        ("postgres", __version__, "17", None, None),
        ("postgres", "0.7.0", "17.12", None, None),
        ("postgres", __version__, "17.12", None, None),
        ("postgres", "0.3.0", "17.6", None, "gitmesh catalogue update postgres"),
        ("postgres", __version__, "17.6", None, "gitmesh image update postgres"),
    ],
)
def test_note_ends_in_its_fix(name, origin, tag, running, command):
    files, image = copy_of(name, origin, tag)
    service = ServiceImages(f"{name}@athens", name, {name: f"{image.replace(tag, running or tag)}@{DIGEST}"})
    notes = superseded_images(files, [service], lambda _: [f"{running}@{DIGEST}"] if running else [])[
        service.id
    ]
    assert [each.rpartition(": ")[2] for each in notes] == ([command] if command else [])


@pytest.mark.parametrize(
    ("name", "origin", "tag"),
    [
        ("synapse", "0.6.0", "v1.163.2"),
        ("synapse", "0.6.0", "v1.167.0"),
        ("mediawiki", "0.6.0", "1.43.11"),
        ("mediawiki", "0.6.0", "1.43.12"),
        ("mariadb", "0.6.0", "11.8.9"),
        ("gitea", "0.7.0", "28.4.0-rootless"),
        ("gitea", "0.7.0", "28.5.0-rootless"),
        ("sso", "0.7.0", "28.5.0"),
        ("immich", "0.7.0", "v3.4.3"),
        ("paperless-ngx", "0.7.0", "3.5.1"),
        ("umami", "0.7.0", "3.5.0"),
        ("pgadmin", "0.7.0", "9.19"),
        ("registry", "0.7.0", "3.1.4"),
        ("redis", "0.7.0", "8.2.11"),
        ("redis", "0.7.0", "8.12.1"),
        ("ntfy", "0.7.0", "v2.40.0"),
        ("prometheus", "0.7.0", "v3.13.5"),
    ],
)
def test_mesh_is_told_of_a_security_release_and_gets_it(name, origin, tag):
    """The tags are those that `origin` shipped, and later ones that its `add` may have selected."""
    (files, image), fixed = copy_of(name, origin, tag), bundled_images(name)[0]
    service = ServiceImages(f"{name}@athens", name, {fixed.keys[1]: f"{image}@{DIGEST}"})
    (note,) = superseded_images(files, [service], lambda _: [])[service.id]
    assert note.endswith(f": gitmesh catalogue update {name}")
    assert fixed.image.encode() in merge_definition(files, module_path(name)).changes[module_path(name)]


def merged_images(files, name):
    """Return the module's images by container after an update without conflicts, and the mesh's files."""
    main = module_path(name)
    merged = merge_definition(files, main)
    assert not merged.conflicts
    files = files | merged.changes
    return {each.keys[1]: each for each in image_lines(main, read(main, files[main])[0])}, files


@pytest.mark.parametrize(
    ("origin", "tag", "kept", "next_tag"),
    [
        ("0.7.0", "17.12", "17.12", "17.21"),
        ("0.7.0", "17.20", "17.20", "17.21"),
        ("0.3.0", "17.6", "17.12", "17.21"),
        ("0.7.0", "18.1", "18.7", "18.8"),
    ],
)
def test_postgres_keeps_its_major_version_and_gets_its_patches(origin, tag, kept, next_tag):
    line = merged_images(copy_of("postgres", origin, tag)[0], "postgres")[0]["postgres"]
    assert line.tag == kept and kept in line.versions
    assert newer_tags(line, ["17.21", "18.8", "19.0"])[0] == next_tag


def test_immich_is_updated_without_its_database():
    images, files = merged_images(copy_of("immich", "0.7.0", "v3.4.2")[0], "immich")
    old, new = (
        {each.keys[1]: each.image for each in bundled_images("immich", x)} for x in ("0.7.0", __version__)
    )
    running = {name: each.image for name, each in images.items()}
    assert old["database"] != new["database"]
    assert running == new | {"database": old["database"]}
    later = [images["database"].tag.replace("14", each, 1) for each in ("16", "19")]
    assert set(newer_tags(images["database"], later)) == {images["database"].tag}
    service = ServiceImages("immich@athens", "immich", running)
    assert superseded_images(files, [service], lambda _: []) == {service.id: ()}


def test_merge_stays_within_a_range_that_the_operator_has_ended():
    main, (files, image) = module_path("redis"), copy_of("redis", "0.7.0", "8.2.13")
    files[main] = files[main].replace(b"to: '8'}", b"to: '8.2'}")
    assert f"image: {image}\n".encode() in merge_definition(files, main).changes[main]


def test_override_whose_update_is_not_deployed_yet_is_not_blamed():
    files, image = copy_of("miniflux", __version__, "2.9.1")
    service = ServiceImages("miniflux@athens", "miniflux", {"miniflux": f"{image[:-1]}0@{DIGEST}"})
    assert superseded_images(files, [service], lambda _: [f"2.9.2@{DIGEST}"]) == {service.id: ()}


def test_copy_that_an_old_mesh_received_without_maintained_series_gets_them():
    main = module_path("postgres")
    copy = stamped(files_of(release_files(), main))
    copy[main] = re.sub(rb"(?m)^    maintained: .*\n", b"", copy[main])
    assert b"versions:" in copy[main] and b"maintained:" not in copy[main]
    merged = merge_definition(copy, main)
    assert merged.changes == stamped({main: release_files()[main]})


def test_merge_replaces_a_selected_image_below_the_new_range(monkeypatch):
    main = module_path("jellyfin")
    files, _ = copy_of("jellyfin", "0.4.0", "10.11.99")
    ported = put(
        release_files("0.4.0")[main], ["containers", "jellyfin", "image"], "docker.io/jellyfin/jellyfin:12.1"
    )
    ported = put(ported, ["containers", "jellyfin", "versions"], {"from": "12", "to": "12"})
    newer = {**release_files("0.4.0"), main: ported}
    monkeypatch.setattr(
        "gitmesh.catalogue.merge.release_files",
        lambda origin=None: release_files(origin) if origin else newer,
    )
    assert b"jellyfin:12.1" in merge_definition(files, main).changes[main]
