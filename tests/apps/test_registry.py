"""The `registry` module's logins and clean-up, with Debian's docker-registry."""

import fcntl
import os
from threading import Timer

import pytest

from gitmesh.core.model.file_formats import render
from tests.apps.browser import checked
from tests.apps.bundled import module_folder, read_module
from tests.apps.processes import module_processes
from tests.apps.scenarios.registry import AGE_IMAGES, push_image, push_manifest
from tests.apps.wait import wait_until
from tests.images.local_registry import describe_blob

pytestmark = [pytest.mark.system, pytest.mark.real]
VALUES = {"admin:value": "push-key", "read:value": "read-key", "node:value": "node-key", "uploads:value": "u"}
SHOP = "/v2/team/shop"


@pytest.fixture
def registry(tmp_path):
    with module_processes(tmp_path, "registry", VALUES) as processes:
        processes.start("registry")
        processes.start("gateway")
        processes.await_port(5000)
        checked(log_in(processes, "push").get("/v2/"))
        yield processes


def log_in(registry, user):
    client = registry.browser("http://registry.test:5000")
    client.auth = (user, f"{user}-key")
    return client


def clean(registry, deployed=(), seconds=60, **backed_up):
    """Run the clean-up with one daily restore point, and return its exit status."""
    services = [" ".join([name, *(each["digest"] for each in used)]) for name, used in backed_up.items()]
    files = {
        "deployed": deployed,
        "backed-up": render("yaml", {"services": services}),
        "clean": (module_folder("registry") / "clean.sh").read_text(),
    }
    for name, content in files.items():
        path = f"{registry.folder}/registry/root/opt/mesh/{name}"
        registry.enclosure.run("sh", "-c", 'printf %s "$1" > "$0"', path, str(content))
    command = f"/usr/bin/timeout {seconds} sh /opt/mesh/clean 14 1 0 0"
    result = registry.exec("registry", *command.split())
    print(result.said)
    return result.status


def age_lists(registry):
    """Let a century pass since the last clean-up."""
    data = registry.folder / "data"
    for each in sorted([*data.glob("backed-up/**/[12]*"), *data.glob("deployed/*")]):
        os.utime(each, (0, 0))
        each.rename(each.with_name(f"{int(each.name[:4]) - 100}{each.name[4:]}"))


def is_stored(registry, image):
    url = f"{SHOP}/manifests/{image['digest']}"
    return log_in(registry, "node").get(url, headers={"Accept": image["mediaType"]}).ok


def test_only_push_writes_and_nobody_deletes(registry):
    push = log_in(registry, "push")
    image = push_image(push, "v1", "one")
    for login in (lambda request: request, ("push", "read-key"), ("other", "push-key")):
        refused = push.get(f"{SHOP}/tags/list", auth=login)
        assert refused.status_code == 401 and refused.headers["WWW-Authenticate"].startswith("Basic")
    for reader in (log_in(registry, "read"), log_in(registry, "node")):
        assert reader.get(f"{SHOP}/tags/list").json()["tags"] == ["v1"]
        assert reader.post(f"{SHOP}/blobs/uploads/").status_code == 403
        assert reader.put(f"{SHOP}/manifests/v1", data="{}").status_code == 403
    for reference in ("v1", image["digest"]):
        assert push.delete(f"{SHOP}/manifests/{reference}").status_code == 403


def test_clean_up_keeps_needed_and_recent_images(registry):
    assert clean(registry) == 0
    push = log_in(registry, "push")
    builds = [push_image(push, "v1", each) for each in ("amd64", "arm64")]
    index = push_manifest(push, "v1", "index", manifests=builds)
    overwriter, restorable = push_image(push, "v1", "unused"), push_image(push, "v0", "restorable")
    registry.exec("registry", *AGE_IMAGES.split())
    recent = push_image(push, "v2", "recent")
    age_by_a_day = "find /var/lib/registry/docker -mtime -1 -exec /usr/bin/touch -d yesterday {} +"
    registry.exec("registry", *age_by_a_day.split())

    assert clean(registry, [index, restorable], shop=[restorable]) == 0
    age_lists(registry)
    assert clean(registry, [index], shop=[index]) == 0
    assert all(is_stored(registry, each) for each in (index, *builds, restorable, recent))
    assert not is_stored(registry, overwriter)
    assert sorted(push.get(f"{SHOP}/tags/list").json()["tags"]) == ["v0", "v2"]
    blobs = {each.read_text() for each in registry.folder.glob("data/docker/registry/v2/blobs/*/*/*/data")}
    assert "unused" not in blobs and blobs > {"amd64", "arm64", "restorable", "recent"}

    assert clean(registry, [index], shop=[index]) == 0
    assert not is_stored(registry, restorable)
    assert is_stored(registry, push_image(push, "v1", "unused"))


def test_proposed_image_stays_until_its_pull_request_has_ended(registry):
    push = log_in(registry, "push")
    still_open, ended = (push_image(push, f"proposed-{key}", key) for key in ("a1", "b2"))
    marker = push_image(push, "closed-b2", "later")
    registry.exec("registry", *AGE_IMAGES.split())

    assert clean(registry) == 0
    assert [is_stored(registry, each) for each in (still_open, ended, marker)] == [True, False, False]
    assert push.get(f"{SHOP}/tags/list").json()["tags"] == ["proposed-a1"]


def test_images_outlive_a_removed_service(registry):
    push = log_in(registry, "push")
    stateless, restorable = (push_image(push, each, each) for each in ("stateless", "restorable"))
    registry.exec("registry", *AGE_IMAGES.split())
    assert clean(registry, [stateless, restorable], shop=[restorable]) == 0

    assert clean(registry, shop=[]) == clean(registry, shop=[]) == 0
    assert is_stored(registry, stateless)
    age_lists(registry)
    assert clean(registry, shop=[]) == clean(registry, shop=[]) == 0
    assert is_stored(registry, restorable) and not is_stored(registry, stateless)

    assert clean(registry) == clean(registry) == 0  # its backups are purged
    assert not is_stored(registry, restorable)


def test_outdated_list_spares_later_pushes(registry):
    push = log_in(registry, "push")
    known = push_image(push, "v1", "known")
    registry.exec("registry", *AGE_IMAGES.split())
    assert clean(registry, [known]) == 0
    os.utime(registry.folder / "data/last-list", (0, 0))
    later = push_image(push, "v2", "later")
    registry.exec("registry", *AGE_IMAGES.split())

    assert clean(registry, [known]) == 0
    assert is_stored(registry, later)
    assert clean(registry) == 0
    assert not is_stored(registry, later)


def test_failed_clean_up_remembers_the_backed_up_images(registry):
    push = log_in(registry, "push")
    damaged, restorable = (push_image(push, each, each) for each in ("damaged", "restorable"))
    (manifest,) = registry.folder.glob(f"data/**/{damaged['digest'].removeprefix('sha256:')}/data")
    manifest.write_text("{")
    registry.exec("registry", *AGE_IMAGES.split())
    assert clean(registry, [damaged, restorable], shop=[restorable]) != 0
    age_lists(registry)
    assert clean(registry, shop=[]) == 0
    assert is_stored(registry, restorable)


def test_clean_up_waits_for_a_push(registry):
    push, config = log_in(registry, "push"), describe_blob(b"early", "config")
    upload = push.post(f"{SHOP}/blobs/uploads/").headers["Location"]
    checked(push.put(upload, params={"digest": config["digest"]}, data="early"))
    assert clean(registry, seconds=5) == 124
    assert is_stored(registry, push_manifest(push, "v1", "manifest", config=config, layers=[]))


def test_push_waits_for_the_clean_up_while_pulls_continue(registry):
    push, locks = log_in(registry, "push"), registry.folder / "data/run"
    image = push_image(push, "v1", "one")
    upload = push.post(f"{SHOP}/blobs/uploads/").headers["Location"]
    with (locks / "cleaning").open() as cleaning, (locks / "writing").open() as writing:
        for each in (cleaning, writing):
            fcntl.flock(each, fcntl.LOCK_EX)
        assert is_stored(registry, image)
        cleaning.close()
        Timer(1, writing.close).start()
        checked(push.put(upload, params={"digest": describe_blob(b"late", "config")["digest"]}, data="late"))
        assert writing.closed


def test_health_needs_the_writer_except_during_a_clean_up(registry):
    command = read_module("registry")["containers"]["registry"]["health"]["command"]
    locks = registry.folder / "data/run"

    def is_healthy():
        return registry.exec("registry", *command).status == 0

    wait_until(is_healthy, within=30)
    with (locks / "cleaning").open() as cleaning, (locks / "writing").open() as writing:
        for each in (cleaning, writing):
            fcntl.flock(each, fcntl.LOCK_EX)
        assert is_healthy()
        cleaning.close()  # the other lock keeps the writer from starting
        assert not is_healthy()
    wait_until(is_healthy, within=30)
