"""Caddy must be able to load every certificate that gitmesh accepts or has already stored."""

import json
import subprocess
import textwrap
from codecs import BOM_UTF8

import pytest
from click.testing import CliRunner
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)

from gitmesh.cli.main import cli
from tests.certificates import self_signed
from tests.host.servers import caddy_in, newer_caddy_in
from tests.world import NODES

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def split(pem):
    start = pem.index(b"-----BEGIN PRIVATE")
    return pem[:start], pem[start:]


LEAF, KEY = split(self_signed("*.example.org"))
ISSUER = split(self_signed("issuer.test"))[0]
CANONICAL = LEAF + ISSUER + KEY
DAMAGED = {
    "joined key": LEAF + ISSUER.strip() + KEY,
    "joined chain": LEAF.strip() + ISSUER + KEY,
    "mark before chain": BOM_UTF8 + CANONICAL,
    "mark before key": LEAF + ISSUER + BOM_UTF8 + KEY,
    "indented": textwrap.indent(CANONICAL.decode(), "  ").encode(),
    "one line": CANONICAL.replace(b"\n", b" "),
}


def run(world, command, given=None):
    return CliRunner().invoke(cli, [*command.split(), "--repo", str(world.mesh)], input=given)


def delivered(world):
    world.commit_push()
    assert not world.deploy().refusals
    world.round()
    (file,) = (each for node in NODES for each in (world.root(node) / "run/gitmesh/secrets").rglob("*.pem"))
    return file.read_bytes()


@pytest.mark.real
@pytest.mark.parametrize("set_up", [caddy_in, newer_caddy_in])
def test_caddy_loads_only_the_canonical_form(tmp_path, set_up):
    program, file, config = set_up(tmp_path).command[0], tmp_path / "site.pem", tmp_path / "caddy.json"
    files = [{"certificate": str(file), "key": str(file)}]
    config.write_text(json.dumps({"apps": {"tls": {"certificates": {"load_files": files}}}}))
    for pem in (CANONICAL, *DAMAGED.values(), self_signed("a.org", curve=ec.SECP256K1)):
        file.write_bytes(pem)
        command = [program, "validate", "--config", config]
        done = subprocess.run(command, env={"HOME": str(tmp_path)}, capture_output=True, check=False)
        assert (done.returncode == 0) == (pem == CANONICAL), done.stderr


@pytest.mark.system
def test_certificate_is_stored_in_canonical_form(world, monkeypatch):
    monkeypatch.setattr("gitmesh.host.fill.holes.repair_pem", lambda pem: pem)  # as in 0.3.0
    for name, pem in DAMAGED.items():
        assert run(world, "set gitea web.certificate --secret", pem).exit_code == 0, name
        assert delivered(world) == CANONICAL, name


def test_node_repairs_a_stored_certificate_only_if_it_is_damaged(world):
    working = (b"Bag Attributes\n" + KEY + LEAF).replace(b"\n", b"\r\n").strip()
    for number, pem in enumerate((*DAMAGED.values(), working)):
        assert run(world, f"hand --new site-{number}", pem).exit_code == 0  # stores the bytes unchanged
        world.edit("assignments/athens/gitea.yaml", ["values", "web.certificate"], f"site-{number}")
        assert delivered(world) == (working if pem == working else CANONICAL)


def test_refusal_names_its_cause(world):
    encryption = BestAvailableEncryption(b"tulip")
    encrypted = load_pem_private_key(KEY, None).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption)
    causes = {
        "is encrypted": LEAF + encrypted,
        "no private key": LEAF,
        "no certificate": KEY,
        "wrong order": ISSUER + LEAF + KEY,
        "does not belong": ISSUER + KEY,
        "damaged": LEAF + ISSUER[:200] + b"\n" + KEY,
        "subject alternative name": self_signed(),
        "type of key": self_signed("*.example.org", curve=ec.SECP256K1),
    }
    for cause, pem in causes.items():
        done = run(world, "set gitea web.certificate --secret", pem)
        assert done.exit_code == 3 and cause in done.output, done.output
