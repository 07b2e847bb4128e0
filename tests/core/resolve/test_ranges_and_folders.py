"""Port ranges, directories of files and supplementary groups, from the module to podman's options."""

import pytest

from gitmesh.core.declare.network import published_network
from gitmesh.core.model.isolation import Port
from gitmesh.core.model.port_range import occupied_ports
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.facts import assignment_facts
from gitmesh.core.plan.path_plan import path_steps
from gitmesh.core.plan.public_changes import public_changes
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.oversized import size_refusals
from gitmesh.fsops import RootDir
from gitmesh.host.apply.placement import Placement, place_files, remove_obstacles
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.policy import Policy
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.runtimes.base import FILES, container_files
from gitmesh.host.runtimes.run_options import build_run_options
from gitmesh.repo.load.commit import load
from tests.cases.support import mesh_files
from tests.core.commit_sequence import declared
from tests.core.resolve.support import BASE_CASE

ID, IMAGE = "tool@athens", f"docker.io/library/tool:1@sha256:{'a' * 64}"
RANGE = "number: 10000-10100, protocol: udp, reach: public"
FOLDER = "files: {/srv/www/: {from: public/}}"
SITE = {"index.html": b"${not:expanded}", "img/a logo.png": bytes(range(256))}


def tool(container="tty: false", port="", site=SITE, assignment="{}", name="tool"):
    requires = f"requires: {{media: {{host: port, {port}}}}}\n" if port else ""
    settings = f"image: '{IMAGE}', publish: [{'media' if port else ''}], {container}"
    module = f"module: {name}\n{requires}containers: {{c: {{{settings}}}}}\n"
    return {
        f"modules/{name}/module.yaml": module.encode(),
        f"assignments/athens/{name}.yaml": assignment.encode(),
        **{f"modules/{name}/public/{path}": content for path, content in site.items()},
    }


def with_base(files):
    return mesh_files(BASE_CASE) | files


def resolved(files, refused=()):
    mesh, refusals = load(with_base(files))
    resolution = resolve(mesh, EMPTY)
    assert [each.code for each in (*refusals, *resolution.refusals)] == list(refused)
    return resolution


def filled(files):
    return fill(declared(resolved(files)), Values()).assignments[ID]


def options(files, name):
    found = build_run_options(ID, "c", filled(files).containers["c"], (), str).options
    return [value for option, value in found if option == name]


@pytest.mark.parametrize(
    ("port", "assignment", "published"),
    [
        (RANGE, "{}", "0.0.0.0:10000-10100:10000-10100/udp"),
        ("listens: 80-89, reach: local", "{}", "127.0.0.1:80-89:80-89/tcp"),
        (RANGE, "place: {media: 20000}", "0.0.0.0:20000-20100:20000-20100/udp"),
        ("listens: 80-89, reach: local", "place: {media: 90}", "127.0.0.1:90-99:80-89/tcp"),
    ],
)
def test_range_is_one_option(port, assignment, published):
    assert options(tool(port=port, assignment=assignment), "publish") == [published]


@pytest.mark.parametrize(
    ("files", "code"),
    [
        (tool(port="number: 10000-19999"), Code.SCHEMA),
        (tool(port="number: 20-10"), Code.SCHEMA),
        (tool(port="number: 65530-65540"), Code.SCHEMA),
        (tool(port="number: 10-20, listens: 10"), Code.SCHEMA),
        (tool(port=RANGE, assignment="place: {media: 65500}"), Code.PLACE_BAD),
        (tool(port=RANGE) | tool(port="number: 10100, protocol: udp", name="late"), Code.PORT_HELD),
        (tool("update: start-first, health: image", port="number: 10-20"), Code.START_FIRST_UNSAFE),
        (tool("groups: [keep-groups]"), Code.SCHEMA),
        (tool(FOLDER, site=dict.fromkeys(range(1001), b"")), Code.SCHEMA),
        (tool(FOLDER, site={}), Code.FILE_MISSING),
        (tool(f"{FOLDER}, tmpfs: {{/srv/www/cache: 1m}}"), Code.SCHEMA),
        (tool("files: {/srv: {from: public}, /srv/key: text}"), Code.SCHEMA),
        (tool("files: {/etc: {from: public}}"), Code.SCHEMA),
    ],
)
def test_refused(files, code):
    resolved(files, [code])


def test_files_of_desktops_and_editors_are_not_deployed():
    litter = dict.fromkeys((".DS_Store", "img/._a.png", "img/Thumbs.db", "a.html~", ".a.html.swp"), b"")
    files = tool(FOLDER, site={".well-known/security.txt": b"", **litter})
    assert list(filled(files).containers["c"].files) == ["/srv/www/.well-known/security.txt"]


def test_other_ports_are_allocated_around_a_range():
    resolution = resolved(tool(port="number: 31000-31100") | tool(port="listens: 80", name="late"))
    assert resolution.ports["late@athens", "media"] > 31100


def test_policy_isolation_and_plan_cover_the_whole_range():
    client = tool(name="late", assignment="connects: [tool]")
    resolution = resolved(tool(port=RANGE) | client)
    declaration = declared(resolution)
    assert ID in Policy(ports=(1, 10099)).vetoed(declaration)
    assert ID not in Policy(ports=(1, 10100)).vetoed(declaration)
    public = published_network(resolution).exposure["athens"].ports
    assert Port(10100, "udp") in public and Port(10101, "udp") not in public
    steps = path_steps(declared(resolved({})), declaration, "late@athens")
    assert [each.subject for each in steps] == [f"{ID}:10000-10100/udp"]
    assert any("10000-10100" in each.value for each in assignment_facts(declaration.assignments[ID]))


def test_moved_range_is_shown_whole():
    old, new = (resolved(tool(port=RANGE, assignment=each)) for each in ("{}", "place: {media: 20000}"))
    (change,) = public_changes(old, new)
    assert [each.partition(":")[2] for each in (change.old, change.new)] == ["10000-10100", "20000-20100"]
    assert occupied_ports(new.mesh, ID, new.record.of(ID).ports) == set(range(20000, 20101))


def test_groups_reach_podman():
    assert options(tool("groups: [44, video]"), "group-add") == ["44", "video"]


def test_directory_is_one_mount_and_loses_removed_files_before_the_start(tmp_path):
    folder = f"{FILES}/{ID}/c/srv/www"
    assert options(tool(FOLDER), "volume")[1:] == [f"/{folder}:/srv/www:ro"]
    applied = AppliedAssignment(result="applied")
    with RootDir(tmp_path) as root:
        for site in (SITE, {"img": b"now a file"}):
            items, placement = container_files(filled(tool(FOLDER, site=site))), Placement()
            remove_obstacles(root, items, applied, placement)
            assert not applied.files or (tmp_path / folder).is_dir()
            place_files(root, items, applied, placement, booted=False)
            applied = AppliedAssignment(result="applied", files=placement.files)
            found = (each for each in (tmp_path / folder).rglob("*") if each.is_file())
            assert {str(each.relative_to(tmp_path / folder)): each.read_bytes() for each in found} == site


def test_directory_counts_towards_the_size_limit():
    files = tool(FOLDER, site=dict.fromkeys("abcd", bytes(1 << 20)))
    (refusal,) = size_refusals(resolved(files), with_base(files))
    assert (refusal.code, refusal.at.keys[-1]) == (Code.FILE_TOO_LARGE, "/srv/www/")
