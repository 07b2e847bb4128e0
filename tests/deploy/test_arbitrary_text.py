"""Whatever `check` accepts, the controller can publish and a node can use."""

from __future__ import annotations

import math
import os
import random
from collections.abc import Mapping
from functools import cache
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.declaration import AnswerHole, assignment_holes
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.deploy.content import build_deploy_files, unverified_record
from gitmesh.host.fill.holes import Filler, SecretValue, Values
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.runtimes.units import MeshOwner, assignment_units, render_quadlet
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.edit import put
from gitmesh.repo.yaml.render import render
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.secret import Secret
from tests.cases.support import HERE, RESOLVED, mesh_files
from tests.deploy.text_places import Place, places_in
from tests.template import template

pytestmark = pytest.mark.integration

ROUNDS = int(os.environ.get("GITMESH_TEXTS", "1"))
DECOMPOSED = "Zu\u0308rich"
FRAGMENTS = (
    *(
        DECOMPOSED,
        "\u09df",
        "\u212b",
        "\u1112\u1161\u11ab",
        "\u0301",
        "q\u0307\u0323",
    ),
    *("é", "ß", "İ", "²", "٣", "東京", "😀", "\U0010ffff", "\ufffe", "\ufeff", "\u202e", "\u2028", "\x85"),
    *("\n", "\r", "\t", "\x1b", "\x7f", " ", *"\"'\\%$#=:,/*[({", "$${", "..", "9" * 5000, "1e400", "-1"),
)
NUMBERS = (2**53 - 1, -(2**53) + 1, 2**31, 0, -1)
_MAX_CONTEXTS = 4


def checkout_of(files: Mapping[str, bytes]) -> Checkout:
    mesh, refused = load(files)
    return Checkout(Path(), files, None, mesh, tuple(refused), EMPTY, "")


@cache
def meshes() -> list[Checkout]:
    """Return small meshes that use most features, with enrolled nodes and the newest formats."""
    found = []
    for files in (*(mesh_files(HERE / "resolved" / each) for each in RESOLVED), template()):
        files["mesh.yaml"] = put(files["mesh.yaml"], ["gitmesh"], __version__)
        for letter, path in zip(
            "ABCDEFGH", sorted(each for each in files if each.startswith("nodes/")), strict=False
        ):
            key = f"{letter * 42}A="
            keys = {"sign": f"ed25519:{key}", "seal": f"x25519:{key}", "epoch": 1}
            files[path] = put(files[path], ["keys"], keys)
        found.append(checkout_of(files))
    return [each for each in found if not each.resolve()[1]]


@cache
def contexts() -> dict[str, list[tuple[Checkout, Place]]]:
    """Return the meshes and files that have each place of the schemas."""
    found: dict[str, list[tuple[Checkout, Place]]] = {}
    seen: set[bytes] = set()
    for mesh in meshes():
        used = {f"modules/{each.module}/" for each in mesh.mesh.assignments.values()}
        files = {
            path: blob
            for path, blob in mesh.files.items()
            if blob not in seen and (not path.startswith("modules/") or path.startswith(tuple(used)))
        }
        seen.update(files.values())
        for name, places in places_in(files).items():
            found.setdefault(name, []).extend((mesh, each) for each in places)
    return found


def deploy_or_refuse(mesh: Checkout, place: Place, value: object) -> tuple[Refusal, ...]:
    """Write `value` and return the refusals. If there are none, publish the mesh and use it like a node."""
    text = render(place.write(value)).encode(errors="backslashreplace")
    edited = mesh.with_files({place.file: text})
    resolution, refusals = edited.resolve()
    assert not [each.message for each in refusals if each.code is Code.INTERNAL_ERROR]
    if not refusals:
        published = build_deploy_files(resolution, edited.files)
        unverified_record(published)
        for node in resolution.mesh.nodes:
            _use_on_node(published, f"nodes/{node}/")
    return refusals


def _use_on_node(published: Mapping[str, bytes], folder: str) -> None:
    read_slice(published[f"{folder}slice.json"], published, folder)
    declaration = read_declaration(published[f"{folder}declaration.json"], published, folder)
    secrets = dict.fromkeys(declaration.secrets, SecretValue("a", 1, Secret("a" * 32)))
    for id_, spec in declaration.assignments.items():
        if not any(isinstance(each, AnswerHole) for each in assignment_holes(spec)):
            filled = Filler(declaration, Values(secrets)).fill_assignment(id_, spec)
            assert isinstance(filled, FilledAssignment), filled.why
            for unit in assignment_units(MeshOwner(declaration.mesh, declaration.name), filled):
                render_quadlet(unit)


def _find_valid_context(candidates: list[tuple[Checkout, Place]]) -> tuple[Checkout, Place, bool]:
    """Return a file in which the place accepts a harmless value, so that other values reach every stage."""
    for mesh, place in candidates[:: math.ceil(len(candidates) / _MAX_CONTEXTS)]:
        if not deploy_or_refuse(mesh, place, "Zürich" if place.takes is str else 2):
            return mesh, place, True
    return mesh, place, False


@pytest.mark.rule("G5")
@pytest.mark.system
def test_every_place_deploys_or_refuses_arbitrary_values() -> None:
    failures, published = [], set()
    for name, candidates in contexts().items():
        chance = random.Random(name)
        mesh, place, is_valid = _find_valid_context(candidates)
        for number in range(1 + ROUNDS * is_valid):
            if place.takes is int:
                value: object = NUMBERS[number % len(NUMBERS)]
            else:
                value = "".join(chance.choices(FRAGMENTS, k=chance.randint(1, 3))) if number else DECOMPOSED
            try:
                refusals = deploy_or_refuse(mesh, place, value)
            except Exception as error:  # any error is a finding, and all are listed
                failures.append(f"{name} in {place.file}: {value!a:.60}: {error!r:.300}")
                continue
            if is_valid and value == DECOMPOSED and Code.YAML_SCALAR in {each.code for each in refusals}:
                published.add(place.name)
                assert place.file in {each.at.file for each in refusals}
    assert not failures, "\n".join(failures)
    assert {"module.containers.*.env.*", "assignment.values.env.EXTRA", "node.root"} <= published
    assert "module.about" not in published


@pytest.mark.parametrize("value", ["\0", "\ud800", 1.5, 2**53])
def test_values_without_an_encoding_are_refused(value: object) -> None:
    mesh, place = contexts()["assignment.values.env.EXTRA (str)"][0]
    (refusal,) = deploy_or_refuse(mesh, contexts()[f"{place.name} (int)"][0][1], value)
    assert refusal.at.file == place.file and refusal.at.span


def test_prefix_of_a_secret_file_must_fit_a_variable() -> None:
    mesh, place, _ = _find_valid_context(contexts()["module.containers.*.env.*.prefix (str)"])
    (refusal,) = deploy_or_refuse(mesh, place, "file\x9b")
    assert (refusal.at.file, refusal.at.keys[-1]) == (place.file, "prefix")
