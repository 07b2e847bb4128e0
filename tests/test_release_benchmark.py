"""The instruments of the release benchmark, without its booted machines."""

import socket
import ssl
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from benchmarks.measure import BenchmarkError
from benchmarks.releases.latency import added_round_trip, measure_round_trip, network_file
from benchmarks.releases.report import format_table, format_timeline, median_run, parse_journal
from benchmarks.releases.timing import Poll, PolledSite, TimedChange, time_change
from tests.lab.enclosure import enclosure, in_network_of
from tests.lab.network import MESH, WORLD, Network

NAME = "shop.example.org"


def run_of(first_response, exit_, polls=(), output=()):
    return TimedChange(100.0, first_response, exit_, polls, output)


def test_table_has_medians_ranges_ratios_and_failures():
    polls = [Poll(100.1, 1), Poll(100.2, None, "reset")]
    runs = {"one": [run_of(9, 9), run_of(2, 3), run_of(3, 8)], "other": [run_of(1.5, 2, polls)]}
    _, one, other, failure = format_table(runs)
    assert " ".join(one.split()) == "one 3.00 s (2.00 to 9.00) 1.00 8.00 s (3.00 to 9.00) 1.00 0 of 0"
    assert " ".join(other.split()) == "other 1.50 s (1.50 to 1.50) 2.00 2.00 s (2.00 to 2.00) 4.00 1 of 2"
    assert "reset" in failure and median_run(runs["one"]).first_response == 3


def test_timeline_merges_the_output_with_the_journal_of_the_run():
    journal = parse_journal(
        "99.5 delphi a[1]: early\n101.25 delphi a[1]: pull\n    more\n104.0 delphi a: late\n"
    )
    lines = list(format_timeline(run_of(2, 3, output=[(100.5, "push"), (102.5, "done")]), journal))
    assert [float(each.split()[0]) for each in lines] == [0.5, 1.25, 2, 2.5, 3]
    assert [lines[number].split()[-1] for number in (0, 1, 3)] == ["push", "pull", "done"]


@pytest.fixture
def site(tmp_path):
    """A site that serves the file `page`, or fails while it is empty."""
    page, certificate, key = tmp_path / "page", tmp_path / "site.crt", tmp_path / "site.key"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
    names = ("-addext", f"subjectAltName=DNS:{NAME}", "-keyout", key, "-out", certificate)
    subprocess.run([*request.split(), *names], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)

    class PageHandler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = page.read_bytes().strip()
            self.send_response(200 if body else 502)
            self.end_headers()
            self.wfile.write(body)

    page.touch()
    with enclosure() as around:
        with in_network_of(around.first):
            server = HTTPServer(("127.0.0.1", 0), PageHandler)
        with server:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
            Thread(target=server.serve_forever, daemon=True).start()
            yield PolledSite(NAME, server.server_address, certificate, Path(f"/proc/{around.first}/ns/net"))
            server.shutdown()


@pytest.mark.real
def test_outage_counts_only_once_the_site_has_responded(site, tmp_path):
    page = tmp_path / "page"
    created = time_change(["sh", "-c", f"echo version 1 > {page}; echo created"], site, 1)
    assert created.polls and not created.failures
    assert [text for _, text in created.output] == ["created"]

    # The new version appears after the exit, and its writer keeps the output open.
    released = time_change(["sh", "-c", f": > {page}; (sleep 2; echo version 2 > {page}) &"], site, 2)
    assert released.failures and released.exit < released.first_response


@pytest.mark.real
@pytest.mark.parametrize(
    ("script", "version"), [("true", 1), ("true", 2), ("echo version 2 > page; false", 2)]
)
def test_command_must_succeed_and_change_the_version(site, tmp_path, script, version):
    (tmp_path / "page").write_text("version 1")
    with pytest.raises(BenchmarkError):
        time_change(["sh", "-c", f"cd {tmp_path}; {script}"], site, version, within=1)


@pytest.mark.real
def test_packets_are_delayed_in_both_directions():
    addresses = {"near": f"{MESH}.9", "far": f"{WORLD}.7"}
    with enclosure() as router:
        network = Network(router)
        network.lay()
        for name, address in addresses.items():
            network.join(name, address)
        network.route(addresses)
        with in_network_of(network_file(router, "far")):
            server = socket.create_server((addresses["far"], 0))
        with server:
            with added_round_trip(router, tuple(addresses.values()), 0.04):
                assert measure_round_trip(network_file(router, "near"), server.getsockname()) >= 0.04
            measure_round_trip(network_file(router, "near"), server.getsockname())  # the route works again
