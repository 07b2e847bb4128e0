"""`gitmesh image`, with skopeo and a real registry as the mirror of all others."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import click
import jsonschema
import pytest

from gitmesh import __version__
from gitmesh.app.images.updates import running_images, select_images
from gitmesh.app.start.images import PinImagesStep
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.catalogue.bundled import release_files, stamped
from gitmesh.core.model.image_check import ImageVerdict
from gitmesh.images.update import ImageUpdate, TagStanding, image_lines
from gitmesh.repo.conversions.modules import without_omitted_keys
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.catalogue.test_vendor import vendor
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.cli.small_mesh import commit, git, write_mesh
from tests.images.local_registry import serving
from tests.recipe_runner import sections
from tests.template import TEMPLATE

pytestmark = pytest.mark.real
NOTES = "module: notes\r\ncontainers:\r\n  app:\r\n    image: 'example/notes{}'  # ours\r\n"


@pytest.fixture
def registry(tmp_path):
    with serving(tmp_path) as found:
        yield found


@pytest.fixture
def mesh(registry, tmp_path, monkeypatch):
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    mirrors = {host: {"mirror": registry.address} for host in ("docker.io", "ghcr.io")}
    edit(folder / "mesh.yaml", ["registries"], mirrors)
    monkeypatch.chdir(folder)
    return folder


def edit(file, keys, value):
    file.write_bytes(put(file.read_bytes(), keys, value))


def write_notes_module(mesh, rest):
    file = mesh / "modules/notes/module.yaml"
    file.parent.mkdir()
    file.write_bytes(NOTES.format(rest).encode())
    (mesh / "assignments/athens/notes.yaml").touch()
    return file


def run(*arguments, code=0):
    done = gitmesh(*arguments)
    assert done.exit_code == code, done.output
    assert code or "refused[" not in done.stderr or "wrote " not in done.stdout
    return done.stdout if "json" in arguments else done.output


@pytest.mark.parametrize(("written", "tag"), [(":2.4", "2.4"), ("", "latest"), (":2.4@sha256:…", "2.4")])
def test_pin_adds_only_missing_digests(mesh, registry, written, tag):
    digest = registry.push(f"example/notes:{tag}")
    write_notes_module(mesh, written)
    before = file_contents(mesh)
    run("image", "pin")
    assert file_contents(mesh) == before | {
        "modules/notes/module.yaml": NOTES.format(f":{tag}@{digest}").encode()
    }
    run("check")
    assert run("image", "pin").startswith("no images need to change\nif you edited a tag")


def test_check_names_the_command_that_pins(mesh):
    write_notes_module(mesh, ":2.4")
    (refusal,) = json.loads(run("check", "--format", "json", code=3))["refusals"]
    assert [each["command"] for each in refusal["answers"]] == ["gitmesh image pin"]


def test_a_digest_is_replaced_only_in_a_module_that_is_named(mesh, registry):
    old, new = registry.push("example/notes:2.4"), registry.push("example/notes:2.5")
    file = write_notes_module(mesh, f":2.5@{old}")
    run("image", "pin")
    assert old in file.read_text()
    assert "2.5 has a new digest" in run("image", "pin", "notes")
    assert new in file.read_text()


def test_update_stays_within_the_major_version_and_shows_the_plan(mesh, registry):
    digests = {tag: registry.push(f"library/postgres:{tag}") for tag in ("18.7", "18.20", "19.1")}
    before = file_contents(mesh)
    assert "postgres 18.7 -> 18.20; 19.1 is available with --major" in run("image", "outdated", "postgres")
    assert file_contents(mesh) == before
    assert "postgres restarts" in run("image", "update", "postgres")
    assert f":18.20@{digests['18.20']}" in (mesh / "modules/postgres/module.yaml").read_text()
    output = run("image", "update", "postgres", "--major")
    assert "18.20 -> 19.1" in output and "help upgrade-database" in output


def test_outdated_gives_each_image_a_verdict(mesh, registry):
    file, expected = write_notes_module(mesh, ""), {}
    for name, tags, verdict in [
        ("app", "1.0", "current"),
        ("candidate", "3.0.0-rc.0 3.0.0", "outdated"),
        ("held", "1.0 2.0", "held-back"),
        ("hashed", "sha-4821907", "unknown"),
    ]:
        digest = registry.push_tags(f"example/{name}", tags.split())
        edit(file, ["containers", name, "image"], f"example/{name}:{tags.split()[0]}@{digest}")
        expected[name] = verdict
    digest = registry.push_tags("library/postgres", ["18.90", "19.1"])
    edit(file, ["containers", "maintained", "image"], f"postgres:18.90@{digest}")
    edit(file, ["containers", "maintained", "maintained"], {"18": "2999-01-01"})
    parsed = json.loads(run("image", "outdated", "notes", "--format", "json"))
    jsonschema.validate(parsed, json.loads((asset("schemas") / "edited.json").read_text()))
    found = {each["container"]: each for each in parsed["images"]}
    assert {name: each["verdict"] for name, each in found.items()} == expected | {"maintained": "current"}
    assert (found["maintained"]["major"], found["held"]["outdated"]) == ("19.1", False)
    assert set(re.findall(r"(?m)^notes\.(\w+)", run("image", "outdated", "notes"))) == found.keys() - {"app"}


def test_outdated_omits_unused_modules_and_released_tags(mesh, registry, monkeypatch):
    file, asked = write_notes_module(mesh, ""), []
    tag = "git-0123456789ab-ba9876543210"
    edit(file, ["containers", "app", "image"], f"example/app:{tag}@{registry.push(f'example/app:{tag}')}")

    def update_image(line, *_, **__):
        asked.append(line.module)
        standing = TagStanding(ImageVerdict.UNKNOWN)
        return ImageUpdate(line, line.tag, line.digest, standing=standing)

    monkeypatch.setattr("gitmesh.cli.commands.image.update_image", update_image)
    (mesh / "assignments/athens/notes.yaml").unlink()
    run("image", "outdated")
    assert asked and "notes" not in asked
    (mesh / "assignments/athens/notes.yaml").touch()
    assert "notes.app" not in run("image", "outdated") and "notes" in asked
    assert "notes.app" in run("image", "outdated", "notes")


@pytest.mark.parametrize("value", [{"17": "soon"}, {"seventeen": "2029-11-08"}, True])
def test_check_refuses_an_invalid_maintained_series(mesh, value):
    edit(mesh / "modules/postgres/module.yaml", ["containers", "postgres", "maintained"], value)
    assert "schema" in [
        each["code"] for each in json.loads(run("check", "--format", "json", code=3))["refusals"]
    ]


def selected(*arguments):
    (found,) = json.loads(run("image", *arguments, "--format", "json"))["images"]
    return found["tag"], list(found.get("risks", ()))


def test_only_major_leaves_the_supported_versions(mesh, registry):
    old, *_ = (registry.push(f"example/notes:{tag}") for tag in ("2.4.0", "2.5.9", "2.6.0"))
    file = write_notes_module(mesh, f":2.4.0@{old}")
    edit(file, ["containers", "app", "versions"], {"from": "2.4", "to": "2.5"})
    assert selected("update", "notes") == ("2.5.9", [])
    assert selected("update", "notes", "--major") == ("2.6.0", ["unsupported"])
    registry.push("example/notes:2.6.1")
    assert selected("update", "notes") == ("2.6.1", ["unsupported"])


@pytest.mark.parametrize("release", ["0.4.0", __version__])
def test_copy_without_its_range_keeps_that_of_its_release(mesh, registry, release):
    main = "modules/gitea/module.yaml"
    (mesh / main).write_bytes(without_omitted_keys(stamped(release_files(release), release)[main], b""))
    edit(mesh / main, ["containers", "gitea", "image"], f"docker.io/gitea/gitea:28.4.0@sha256:{'a' * 64}")
    registry.push("gitea/gitea:99.0.0")
    assert selected("update", "gitea", "--major") == ("99.0.0", ["unsupported"])


@pytest.mark.parametrize(
    ("tag", "created", "expected"),
    [
        ("1.20231001.0", "2023-10-01", ("1.4.9", [])),
        ("1.90.0", "2023-10-01", ("1.90.0", ["older-build"])),
        ("1.5.0", "1970-01-01", ("1.5.0", [])),
    ],
)
@pytest.mark.system
def test_tags_of_an_abandoned_scheme(mesh, registry, tag, created, expected):
    old, _ = (registry.push(f"example/notes:{each}", created="2025-05-01") for each in ("1.4.8", "1.4.9"))
    registry.push(f"example/notes:{tag}", created=created)
    write_notes_module(mesh, f":1.4.8@{old}")
    assert selected("update", "notes") == expected


def test_nextcloud_moves_one_major_version(mesh, registry):
    old, *_ = (registry.push(f"library/nextcloud:{major}.0.1") for major in range(34, 38))
    edit(write_notes_module(mesh, ""), ["containers", "app", "image"], f"nextcloud:34.0.1@{old}")
    assert selected("update", "notes", "--major") == ("35.0.1", [])
    assert selected("set", "notes", "37.0.1") == ("37.0.1", ["skips-major"])


@pytest.mark.parametrize("has_skopeo", [True, False])
def test_start_pins_what_the_registry_offers(mesh, registry, monkeypatch, has_skopeo):
    shutil.rmtree(mesh / "assignments")
    if not has_skopeo:
        monkeypatch.setattr("gitmesh.images.registry.shutil", Mock(which=lambda _: None))
        monkeypatch.setattr(
            "gitmesh.app.images.remote_skopeo.run_as_root",
            lambda _route, command, stdin, timeout: subprocess.run(command, input=stdin, capture_output=True),
        )
    newest, _ = (registry.push(f"library/postgres:{tag}") for tag in ("18.90", "19.1"))
    caddy = "modules/caddy/module.yaml"
    PinImagesStep(place=mesh, host="root@delphi").run()
    assert f":18.90@{newest}" in (mesh / "modules/postgres/module.yaml").read_text()
    assert (mesh / caddy).read_bytes() == (TEMPLATE / caddy).read_bytes()


def test_update_changes_data_version(mesh, registry):
    main = "modules/umami/module.yaml"
    (mesh / main).write_bytes(release_files("0.4.0")[main])
    registry.push("umami-software/umami:postgresql-v2.91.0")
    run("image", "update", "umami")
    assert "version: '2.91'" in (mesh / main).read_text()
    run("check")


@pytest.mark.parametrize("built", [("amd64",), ("amd64", "s390x")])
def test_image_for_wrong_architecture_is_rejected(mesh, registry, built):
    registry.push("example/notes:2.4", built)
    file = write_notes_module(mesh, ":2.4")
    edit(mesh / "nodes/athens.yaml", ["machine", "arch"], "aarch64")
    assert "but athens is aarch64" in run("image", "pin", code=1)
    assert "sha256" not in file.read_text()
    edit(mesh / "nodes/athens.yaml", ["machine", "arch"], "x86_64")
    run("image", "pin")


def test_warns_if_node_architecture_is_unknown(mesh, registry):
    registry.push("example/notes:2.4", ("amd64", "arm64"))
    write_notes_module(mesh, ":2.4")
    assert "built only for" not in run("image", "pin")
    registry.push("example/notes:2.4", ("amd64",))
    assert "only for amd64, and nodes/athens.yaml does not specify" in run("image", "pin", "notes")
    parsed = json.loads(run("image", "pin", "notes", "--format", "json"))
    assert "nodes/athens.yaml" in parsed["images"][0]["warning"]
    edit(mesh / "nodes/athens.yaml", ["machine", "arch"], "x86_64")
    assert "built only for" not in run("image", "pin", "notes")


def test_update_is_atomic_per_module(mesh, registry):
    registry.push("library/postgres:18.20")
    registry.push("example/notes:2.5")
    edit(write_notes_module(mesh, ":2.4"), ["containers", "worker", "image"], "example/gone:2.4")
    parsed = json.loads(run("image", "update", "notes", "postgres", "--format", "json", code=1))
    jsonschema.validate(parsed, json.loads((asset("schemas") / "edited.json").read_text()))
    assert parsed["changes"] == [{"file": "modules/postgres/module.yaml", "action": "changed"}]
    assert [each["container"] for each in parsed["images"] if "error" in each] == ["worker"]


def test_lookup_errors_are_reported(mesh, monkeypatch):
    assert "did you mean `gitea`" in run("image", "update", "gittea", code=2)
    write_notes_module(mesh, "' [")
    assert "modules/notes/module.yaml" in run("image", "pin", code=1)
    monkeypatch.setattr("gitmesh.images.registry.SKOPEO", "no-skopeo")
    assert "apt-get install skopeo" in run("image", "pin", "gitea", code=1)


def test_the_pattern_for_renovate_finds_every_shipped_image():
    template = TEMPLATE
    (manager,) = json.loads((template / ".github/renovate.json").read_text())["customManagers"]
    pattern = manager["matchStrings"][0].replace("(?<", "(?P<")
    found, named = [], []
    for file in template.glob("modules/*/module.yaml"):
        assert re.search(manager["managerFilePatterns"][0].strip("/"), str(file.relative_to(template)))
        found += re.findall(pattern, file.read_text())
        named += image_lines("", read("", file.read_bytes())[0])
    assert found == [(each.repository, each.tag, each.digest) for each in named] != []


def test_an_image_in_an_override_is_pinned_and_updated_as_its_module_allows(mesh, registry, tmp_path):
    digests = {tag: registry.push(f"example/notes:{tag}") for tag in ("2.4.0", "2.4.1", "2.5.0")}
    theirs = NOTES.format(f":2.4.0@{digests['2.4.0']}") + "    upgrade: {minor: manual}\r\n"
    commit(write_mesh(tmp_path / "shop", {"modules/notes/module.yaml": theirs}))
    vendor(mesh, tmp_path / "shop")
    override = "modules/notes/module.override.yaml"
    write_mesh(mesh, {override: "containers: {app: {image: 'example/notes:2.4.0'}}\n"})
    run("image", "pin")
    assert digests["2.4.0"] in (mesh / override).read_text()
    run("image", "update", "notes")
    assert digests["2.4.1"] in (mesh / override).read_text()


def test_images_of_a_catalogue_get_a_verdict_but_no_update(mesh, registry, tmp_path):
    digest = registry.push_tags("example/notes", ["2.4.0", "2.4.1", "3.0.0"])
    theirs = NOTES.format(f":2.4.0@{digest}")
    definitions = {
        f"modules/{name}/module.yaml": theirs.replace("notes", name, 1) for name in ("notes", "unused")
    }
    commit(write_mesh(tmp_path / "shop", definitions))
    vendor(mesh, tmp_path / "shop")
    (mesh / "assignments/athens/notes.yaml").touch()
    override = "containers: {app: {maintained: {'2': '2999-01-01'}}}\n"
    write_mesh(mesh, {"modules/notes/module.override.yaml": override})
    parsed = json.loads(run("image", "outdated", "notes", "--format", "json"))
    jsonschema.validate(parsed, json.loads((asset("schemas") / "edited.json").read_text()))
    (found,) = parsed["images"]
    assert (found["module"], found["catalogue"], found["verdict"]) == ("notes", "shop", "outdated")
    assert (found["tag"], found["newest"]) == ("2.4.1", None)
    output = run("image", "outdated", "notes")
    assert "gitmesh catalogue update shop" in output and "gitmesh image update" not in output

    checkout = open_mesh(mesh)
    for lines in (select_images(checkout, (), writes=False), running_images(checkout)):
        assert {each.module for each in lines} & {"notes", "unused"} == {"notes"}
    assert "notes" not in {each.module for each in select_images(checkout, (), writes=True)}
    run("image", "update", "notes", code=2)


def test_update_reports_settings_copied_from_old_image(mesh, registry):
    old = registry.push("example/notes:2.4", User="1000", Entrypoint=["/entry"], Cmd=["serve"])
    registry.push("example/notes:2.5", User="1001", Entrypoint=["/new"], Cmd=["serve"])
    file = write_notes_module(mesh, f":2.4@{old}")
    wrapped = ["sh", "-ec", 'exec "$@"', "sh", "/entry"]
    for key, value in {"user": "1000", "entrypoint": wrapped, "command": ["serve"]}.items():
        edit(file, ["containers", "app", key], value)
    output = run("image", "update", "notes")
    assert "`user`" in output and '"1001"' in output and '["/new"]' in output and "`command`" not in output


def test_update_reports_volume_user_and_port_changes(mesh, registry):
    old = registry.push("example/notes:2.4", Volumes={"/old": {}}, ExposedPorts={"80/tcp": {}})
    volumes = {"/old": {}, "/data": {}, "/uploads": {}}
    registry.push("example/notes:2.5", Volumes=volumes, User="app", ExposedPorts={"8080/tcp": {}})
    file = write_notes_module(mesh, f":2.4@{old}")
    edit(file, ["requires", "data"], {"host": "directory"})
    edit(file, ["containers", "app", "mounts"], {"/data": "data"})
    volume, user, port = (
        each for each in run("image", "update", "notes").splitlines() if "the new image" in each
    )
    assert "/uploads" in volume and "`app`" in user and "may still be set to 80;" in port


def write_web_and_worker(mesh):
    file = write_notes_module(mesh, f":1.0@sha256:{'0' * 64}")
    for name, image in (("worker", "example/notes:1.0"), ("cache", "redis:8")):
        edit(file, ["containers", name], {"image": f"{image}@sha256:{'0' * 64}"})
    return file


def test_set_changes_only_the_selected_images(mesh, registry):
    file, digest = write_web_and_worker(mesh), registry.push("example/notes:1.1")
    before = file_contents(mesh)
    for tag, code in (("8", 1), ("other:1.1", 2), ("a b", 2), (f"example/notes:1.1@sha256:{'1' * 64}", 1)):
        run("image", "set", "notes", tag, code=code)
    assert file_contents(mesh) == before
    run("image", "set", "notes", f"1.1@{digest}", "--container", "worker")
    assert file.read_text().count(digest) == 1
    run("image", "set", "notes", "1.1", code=2)


def test_a_bare_tag_selects_the_image_with_the_modules_name(mesh, registry):
    file, digest = write_web_and_worker(mesh), registry.push("example/notes:1.1")
    run("image", "set", "notes", "1.1")
    assert file.read_text().count(digest) == 2
    file.write_text(file.read_text().replace("example/notes", "example/other"))
    run("image", "set", "notes", "1.1", code=2)


def test_setting_the_image_as_a_value_suggests_image_set(mesh, registry):
    digest = registry.push("example/notes:1.1")
    file = write_notes_module(mesh, f":1.0@{digest}")
    (mesh / "assignments/athens/notes.yaml").touch()
    hint = run("set", "notes", "image=1.1", code=2).partition("try: gitmesh")[2]
    run(*hint.replace("TAG", "1.1").split())
    assert f":1.1@{digest}" in file.read_text()
    run("image", "pin", "notes@athens")


def test_new_tag_of_the_same_image_needs_no_pin(mesh, registry):
    digest = registry.push("example/notes:1.1")
    file = write_notes_module(mesh, f":1.0@{digest}")
    assert "gitmesh image pin" not in run("image", "set", "notes", "1.1")
    assert f":1.1@{digest}" in file.read_text()


@pytest.mark.system
def test_ci_recipe_commits_the_exact_tag_once(mesh, registry, tmp_path):
    write_web_and_worker(mesh)
    digest = registry.push("example/notes:1.1")
    registry.push("example/notes:1.2")
    commit(mesh)
    git(tmp_path, "clone", "--bare", "mesh", "origin.git")
    origin = tmp_path / "origin.git"
    recipe, _pull_request = sections("how-to/own-application.md")["Release an image from another pipeline"]
    (job := tmp_path / "job").mkdir()
    for tag, code in (("missing", 1), ("1.1", 0), ("1.1", 0)):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        variables = os.environ | {"PATH": path, "MESH_URL": str(origin), "IMAGE": f"example/notes:{tag}"}
        variables["TMPDIR"] = str(job)
        assert subprocess.run(["sh", "-c", recipe], cwd=job, env=variables).returncode == code
    assert git(origin, "rev-list", "--count", "main") == "2"
    assert git(origin, "show", "main:modules/notes/module.yaml").count(f"notes:1.1@{digest}") == 2


def test_second_tag_of_an_image_is_accepted_once_the_registry_confirms_it(mesh, registry):
    def is_reported():
        refusals = json.loads(gitmesh("check", "--format", "json").stdout).get("refusals", ())
        return "image-differs" in [each["code"] for each in refusals]

    digest, newer = registry.push("example/notes:2.4.1"), registry.push("example/notes:2.5")
    file = write_notes_module(mesh, f":latest@{digest}")
    git(mesh, "init", "-q")
    commit(mesh)
    file.write_bytes(file.read_bytes().replace(b"latest", b"2.4.1"))
    run("image", "pin")  # asks no registry
    assert is_reported()
    run("image", "pin", "notes")
    assert not is_reported() and "wrote" not in run("image", "pin", "notes")
    run("image", "set", "notes", "2.5")
    assert not is_reported() and file.read_bytes() == NOTES.format(f":2.5@{newer}").encode()


def test_override_that_edits_only_the_tag_of_a_catalogue_image_is_reported(mesh, registry, tmp_path):
    old, new = (registry.push(f"example/notes:{tag}") for tag in ("2.4.0", "2.4.1"))
    commit(write_mesh(tmp_path / "shop", {"modules/notes/module.yaml": NOTES.format(f":2.4.0@{old}")}))
    vendor(mesh, tmp_path / "shop")
    (mesh / "assignments/athens/notes.yaml").touch()
    git(mesh, "init", "-q")
    commit(mesh)
    override = "modules/notes/module.override.yaml"
    write_mesh(mesh, {override: f"containers:\n  app:\n    image: example/notes:2.4.1@{old}\n"})
    assert "image-differs" in run("check", "--format", "json", code=3)
    run("image", "pin", "notes")
    assert new in (mesh / override).read_text()
    assert "image-differs" not in run("check", "--format", "json")


@pytest.mark.parametrize("accepts", [True, False])
def test_a_terminal_confirms_a_risky_update_before_it_is_written(mesh, registry, monkeypatch, accepts):
    old = registry.push("example/notes:1.4.8", created="2025-05-01")
    registry.push("example/notes:1.90.0", created="2023-10-01")
    file = write_notes_module(mesh, f":1.4.8@{old}")
    monkeypatch.setattr("gitmesh.cli.commands.image.is_interactive", lambda: True, raising=False)
    monkeypatch.setattr("click.confirm", Mock(side_effect=None if accepts else click.Abort))
    done = gitmesh("image", "update", "notes")
    assert done.stderr.count("2023-10-01") == 1
    assert ("1.90.0" in file.read_text(), done.exit_code == 0) == (accepts, accepts)
