"""`gitmesh start --dns-provider`: its checks, its advice and the secrecy of the credentials."""

from __future__ import annotations

import pytest

from tests.cli.commands.test_start import Laptop, laptop

__all__ = ["laptop"]
pytestmark = pytest.mark.integration
TOKEN = "secret-token"


def options(laptop: Laptop, text: str = f"CF_DNS_API_TOKEN={TOKEN}\n") -> list[str]:
    (laptop.ssh / "dns.env").write_text(text)
    return ["--dns-provider=cloudflare", f"--dns-credentials={laptop.ssh}/dns.env"]


def test_plan_adds_lego_without_showing_the_token(laptop: Laptop) -> None:
    done = laptop.start("--dry-run", *options(laptop))
    assert done.exit_code == 0 and TOKEN not in done.output
    assert "gitmesh add lego --node delphi --set provider=cloudflare --yes" in done.output
    assert laptop.changed_nothing()


@pytest.mark.parametrize("text", ["", TOKEN, f"A=b\n{TOKEN}==\n", "CF_DNS_API_TOKEN=\n"])
def test_malformed_credentials_are_refused(laptop: Laptop, text: str) -> None:
    done = laptop.start("--yes", *options(laptop, text))
    assert done.exit_code == 2 and "dns.env" in done.output and TOKEN not in done.output
    assert not (laptop.ssh / "log").exists()


@pytest.mark.parametrize(
    "mistake", [f"--dns-credentials={TOKEN}", "--dns-provider=Route 53", "--behind-proxy=127.0.0.1"]
)
def test_wrong_option_is_refused(laptop: Laptop, mistake: str) -> None:
    done = laptop.start("--yes", *options(laptop), mistake)
    assert done.exit_code == 2 and mistake.partition("=")[0] in done.output and TOKEN not in done.output


def test_both_options_and_a_public_domain_are_required(laptop: Laptop) -> None:
    assert [laptop.start("--yes", each).exit_code for each in options(laptop)] == [2, 2]
    assert laptop.start("--yes", *options(laptop), domain="home.arpa").exit_code == 2


@pytest.mark.parametrize(
    ("address", "is_suggested"), [("192.168.1.20", True), ("100.64.0.22", True), ("203.0.113.7", False)]
)
def test_dns_challenge_is_suggested_for_a_private_address(
    laptop: Laptop, address: str, is_suggested: bool
) -> None:
    laptop.names = {address}
    plan = ("--dry-run", "--public", address)
    assert ("--dns-provider" in laptop.start(*plan).output) == is_suggested
    assert "--dns-provider" not in laptop.start(*plan, *options(laptop)).output


def test_dns_credentials_may_have_a_byte_order_mark(laptop: Laptop) -> None:
    assert laptop.start("--dry-run", *options(laptop, f"\ufeffCF_DNS_API_TOKEN={TOKEN}\r\n")).exit_code == 0
