"""Ordinary variants of typed and pasted values are read as meant, or refused."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from gitmesh.app.edits.assignment_edits import set_values
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.images.updates import ImageLookups, select_for_tag
from gitmesh.app.keys.dns_credentials import DnsCredentialsError, prepare_dns_credentials
from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.services import previews as service
from gitmesh.app.workspace.arguments import parse_value, validate_value
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.bundled import release_files
from gitmesh.cli.commands.set import _parse_pairs, set_value
from gitmesh.composefile.read.dotenv import read_variables
from gitmesh.core.model.refusal import Code
from gitmesh.images.registry import MissingImageError, RegistryError
from gitmesh.images.update import ImageUpdate
from gitmesh.repo.load.mesh_file import check_mesh_file
from gitmesh.trust.secret import Secret
from tests.cli.small_mesh import write_mesh
from tests.core.resolve.test_crossings import HANDED
from tests.core.resolve.test_previews import FILES, MODULE, PREVIEW, STAGE, edited, previews, resolved
from tests.formats import CURRENT_RELEASE
from tests.template import bundled_module

DIGEST = f"sha256:{'a' * 64}"


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    return open_mesh(write_mesh(tmp_path_factory.mktemp("variants") / "mesh", FILES))


def changed(checkout, changes):
    return checkout.with_files({path: text.encode() for path, text in changes.items()})


def test_dns_credentials_lose_their_line_continuations():
    kept = 'B="x y;" # note\nexport C = c # note\nD={"type": "account"}\nE=#e=='
    assert (
        prepare_dns_credentials(Secret(f"A=a \\\r\n{kept} \\".encode())).reveal().decode() == f"A=a\r\n{kept}"
    )


@pytest.mark.parametrize("value", ["Basic dXNlcg==", "secret'", "#secret # note", "a;b c"])
def test_dns_credentials_that_are_read_correctly_stay_valid(value):
    content = f"A={value}\n".encode()
    assert prepare_dns_credentials(Secret(content)).reveal() == content


@pytest.mark.parametrize(
    "value",
    [
        "one B=two",
        "\u201ct\u201d",
        '"t',
        "t;",
        "t\u00a0",
        "\u200bt",
        "\tt",
        " # paste",
        "t\rB=u",
        '""',
        "t\\",
    ],
)
def test_dns_credentials_that_would_be_misread_are_refused(value):
    with pytest.raises(DnsCredentialsError):
        prepare_dns_credentials(Secret(f"A={value}\n".encode()))


@pytest.mark.parametrize(
    ("domain", "template", "name", "warns"),
    [
        ("example.org", "stage.example.org", "stage-pr-1.example.org", False),
        ("example.org", "blog.co.uk", "pr-1.blog.co.uk", False),
        ("example.org", "blog.duckdns.org", "blog-pr-1.duckdns.org", True),
        ("Home.Example.org.", "home.example.org", "pr-1.home.example.org", False),
    ],
)
def test_new_preview_stays_in_its_domain(checkout, monkeypatch, domain, template, name, warns):
    monkeypatch.setattr(service, "pin_preview_images", lambda *_: {"web": "2"})
    settings = f"domain: {domain}\npreviews: {{lifetime: 9999999d}}"
    changes = edited("mesh.yaml", "domain: example.org", settings) | edited(
        STAGE, "stage.example.org", template
    )
    before = changed(checkout, changes)
    edit = service.open_preview(before, "stage", 1, "2", 0)
    preview = before.with_files(edit.changes).mesh.assignments[PREVIEW]
    assert (preview.values["web.name"], len(edit.notes) > 1) == (name, warns)
    assert preview.disposable.expires.startswith("9999-")


def test_domain_spelling_changes_no_open_preview_or_container():
    changes = edited("mesh.yaml", "domain: example.org", "domain: Stage.Example.ORG") | previews(1)
    resolution = resolved(changes | edited(MODULE, "requires:", "requires:\n  facts: {mesh: facts}"))
    assert resolution.mesh.domain == "stage.example.org"
    assert resolution.mesh.assignments[PREVIEW].values["web.name"] == "stage-pr-1.example.org"
    assert resolution.bindings["shop@athens", "facts"].fields["domain"] == "Stage.Example.ORG"


def test_certificate_gets_the_canonical_domain():
    lego = {
        path: blob.decode()
        for path, blob in (release_files() | bundled_module("lego")).items()
        if path.startswith("modules/lego/") or path == "contracts/edge-certificate.yaml"
    }
    lego["assignments/athens/lego.yaml"] = "values: {provider: cloudflare}\n"
    changes = lego | edited("mesh.yaml", "domain: example.org", "domain: Example.ORG.")
    resolution = resolved(changes | {"handed/lego@athens.credentials.yaml": HANDED})
    assert resolution.bindings["lego@athens", "facts"].fields["domain"] == "example.org"


@pytest.mark.parametrize(
    ("tag", "error", "chosen"),
    [
        ("2", None, "front"),
        ("2", MissingImageError, "app"),
        ("2", RegistryError, None),
        ("a.example/shop:2", None, "app"),
    ],
)
def test_preview_prefers_the_serving_image(checkout, monkeypatch, tag, error, chosen):
    def look_up(_checkout, lines, *_):
        if error and lines[0].keys[1] == "front":
            return ImageLookups(errors=[(lines[0], error("failed"))])
        return ImageLookups([ImageUpdate(each, "2", DIGEST) for each in lines])

    monkeypatch.setattr(service, "look_up_images", look_up)
    module = f"""module: shop
requires: {{http: {{host: port, listens: 80}}}}
containers:
  app: {{image: 'a.example/shop:1@{DIGEST}'}}
  front: {{image: 'a.example/nginx:1@{DIGEST}', publish: [http]}}
"""
    edited_checkout = changed(checkout, {MODULE: module, STAGE: "module: shop\nenvironment: staging\n"})
    template = edited_checkout.mesh.assignments["stage@athens"]
    with nullcontext() if chosen else pytest.raises(CommandError):
        assert list(service.pin_preview_images(edited_checkout, template, tag)) == [chosen]


@pytest.mark.parametrize("reference", ["docker://ghcr.io/example/shop:2", "GHCR.IO/example/shop:2"])
def test_image_reference_variants(checkout, reference):
    assert len(select_for_tag(checkout, "stage", reference, ())[0]) == 1


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("A0=xxxxxxxxxx\n" + "".join(f"A{n + 1}={f'${{A{n}}}' * 10}\n" for n in range(6)), 6),
        ("A=" + "${B:-" * 1200 + "}" * 1200, 1),
    ],
    ids=["large", "deep"],
)
def test_runaway_variables_are_refused_with_their_line(text, line):
    problems = []
    read_variables(text, ".env", {}, problems)
    assert problems[0].at.line == line


@pytest.mark.parametrize(("spelling", "ranges"), [("none", ()), ("[]", ()), ("any", None)])
def test_outbound_has_the_same_spellings_in_files_and_set(checkout, spelling, ranges):
    in_file = changed(checkout, {STAGE: f"{FILES[STAGE]}outbound: {spelling}\n"})
    by_set = checkout.with_files(
        set_values(checkout, "stage@athens", {"outbound": spelling}, None, None).changes
    )
    for each in (in_file, by_set):
        assert (each.mesh.assignments["stage@athens"].outbound, each.mesh.broken) == (ranges, frozenset())


@pytest.mark.parametrize(
    ("size", "read"), [("512MB", "512m"), ("1.5G", f"{3 << 29}b"), ("9m", ""), ("x", "")]
)
def test_preview_memory_takes_the_sizes_of_limits(size, read):
    changes = {"mesh.yaml": f"{FILES['mesh.yaml']}previews: {{memory: {size}}}\n"}
    assert resolved(changes, refused=() if read else [Code.SCHEMA]).mesh.previews.memory == (read or "512m")


@pytest.mark.parametrize(("value", "warns"), [("=1", True), ("1=", False)])
def test_set_keeps_a_leading_equals_sign_but_warns(capsys, value, warns):
    words = set_value.make_context("set", ["shop", "env.A", value]).params["words"]
    assert _parse_pairs(words, unset=False, secret=False) == [("env.A", value)]
    assert bool(capsys.readouterr().err) == warns


@pytest.mark.parametrize(("lifetime", "is_refused"), [("9999999d", True), ("999999d", False)])
def test_lifetime_beyond_the_calendar(lifetime, is_refused):
    refusals = check_mesh_file({"gitmesh": CURRENT_RELEASE, "previews": {"lifetime": lifetime}})
    assert any(each.at.keys == ("previews", "lifetime") for each in refusals) == is_refused


def test_start_does_not_change_a_domain_for_its_spelling(checkout):
    mesh = changed(checkout, edited("mesh.yaml", "domain: example.org", "domain: Example.ORG")).mesh
    for domain, previous in (("Example.ORG", None), ("example.org", None), ("example.net", "Example.ORG")):
        first = SimpleNamespace(domain=domain, existing_mesh=lambda: mesh)
        assert FirstMachine.previous_domain(first) == previous


def test_set_names_the_network_of_an_address(checkout):
    with pytest.raises(UsageError, match=r"192\.168\.7\.0/24"):
        validate_value(checkout.mesh, checkout.mesh.modules["shop"], "web.allow", ["192.168.7.7/24"])


def test_set_drops_spaces_that_a_list_in_one_string_cannot_have(checkout):
    names = "requires:\n  names: {operator: {type: string, pattern: '[a-z,]*'}, default: ''}"
    mesh = changed(checkout, edited(MODULE, "requires:", names)).mesh
    assert parse_value(mesh, mesh.modules["shop"], "names", "a, b") == "a,b"
