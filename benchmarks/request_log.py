"""Measure what the request log costs Caddy: `python -m benchmarks.request_log`.

Each variant is one Caddy with a route from the adapter, on a CPU of its own. On another CPU, a client sends a
browser's requests over HTTPS, and nginx answers them. The variants take short turns, so that they share any
disturbance.
"""

from __future__ import annotations

import argparse
import os
import shutil
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median, quantiles
from typing import Any

from gitmesh.core.model.request_log import REQUEST_LOG, REQUEST_LOG_FOLDER
from gitmesh.host.adapters.base import ADMIN_SOCKET, Backend, Consumer, NotReadyError
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.http_api import request_json
from tests.host.servers import ADDRESS, Server, caddy_at_socket, free_port, temporary_server

_SITE, _CONNECTIONS, _PAGE_BYTES, _TURN_SECONDS = "shop.example.org", 16, 8000, 0.2
_REQUEST = f"""GET /products/1234/reviews?page=2&sort=newest HTTP/1.1
Host: {_SITE}
User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0
Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8
Accept-Language: en-GB,en;q=0.5
Accept-Encoding: gzip, deflate, br, zstd
Referer: https://{_SITE}/products/1234
Cookie: session={"a" * 64}; theme=dark
Sec-Fetch-Dest: document
Sec-Fetch-Mode: navigate
Sec-Fetch-Site: same-origin

""".replace("\n", "\r\n").encode()


def _with_all_fields(logs: Any) -> None:
    del logs["gitmesh_requests"]["encoder"], logs["default"]["encoder"]


def _with_filtered_fields(logs: Any) -> None:
    parts = ("headers", "tls", "remote_ip", "remote_port", "client_ip", "proto")
    for each in (logs["gitmesh_requests"], logs["default"]):
        fields = each["encoder"]["fields"]
        fields |= dict.fromkeys((f"request>{part}" for part in parts), fields.pop("request"))
        fields["request>uri"] = {"filter": "regexp", "regexp": r"\?.*"}


_OFF = "off"
_VARIANTS: dict[str, Callable[[Any], None] | None] = {
    _OFF: None,
    "on": None,
    "on, with Caddy's fields filtered": _with_filtered_fields,
    "on, with Caddy's default fields": _with_all_fields,
}


@dataclass
class LoadedCaddy:
    """A Caddy, its clients' connections, and each turn's requests per second and CPU seconds per request."""

    server: Server
    connections: list[ssl.SSLSocket]
    rates: list[float] = field(default_factory=list)
    costs: list[float] = field(default_factory=list)

    def take_turn(self) -> None:
        cpu, started, count = self._cpu_seconds(), time.perf_counter(), 0
        for each in self.connections:
            each.sendall(_REQUEST)
        is_last = False
        while not is_last:
            is_last = time.perf_counter() - started > _TURN_SECONDS
            for each in self.connections:
                _receive_page(each)
                count += 1
                if not is_last:
                    each.sendall(_REQUEST)
        self.rates.append(count / (time.perf_counter() - started))
        self.costs.append((self._cpu_seconds() - cpu) / count)

    def _cpu_seconds(self) -> float:
        assert self.server.running
        threads = Path(f"/proc/{self.server.running.pid}/task").glob("*/schedstat")
        return sum(int(each.read_text().split()[0]) for each in threads) / 1e9


def _receive_page(connection: ssl.SSLSocket) -> None:
    received = connection.recv(1 << 16)
    if not received.startswith(b"HTTP/1.1 200"):
        raise RuntimeError(f"unexpected response: {received[:100]!r}")
    while not received.endswith(b"$"):
        if not (received := connection.recv(1 << 16)):
            raise RuntimeError("Caddy closed the connection")


def _nginx_in(folder: Path) -> Server:
    port, kinds = free_port(), ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{each}_temp_path tmp;" for each in kinds)
    site = f"server {{ listen {ADDRESS}:{port}; root .; location / {{ try_files /page =404; }} }}"
    http = f"access_log off; keepalive_requests 1000000; {paths} {site}"
    (folder / "page").write_text("x" * (_PAGE_BYTES - 1) + "$")
    (folder / "nginx.conf").write_text(f"daemon off; pid pid; events {{}} http {{ {http} }}")
    program = shutil.which("nginx", path=f"{os.defpath}:/usr/sbin") or "nginx"
    return Server((program, "-p", str(folder), "-c", "nginx.conf"), folder, "nobody", port)


def _caddy_with_metrics(folder: Path) -> Server:
    server, file = caddy_at_socket(folder), folder / "Caddyfile"
    file.write_text(file.read_text().replace("{\n", "{\nmetrics\n", 1))  # as in the bundled module
    return server


def _start(stack: ExitStack, variant: str, upstream: int) -> LoadedCaddy:
    server = stack.enter_context(temporary_server(_caddy_with_metrics))
    options = {} if variant == _OFF else {REQUEST_LOG: True}
    backend = Backend(ADDRESS, location=str(server.folder), options=options)
    route = Consumer(
        "shop@n1.web", "shop_n1", {"name": _SITE, "upstream": f"{ADDRESS}:{upstream}"}, address=ADDRESS
    )
    check_certificate = CaddyEdge().ensure_all(backend, [route])[route.as_]
    for _ in range(600):
        with suppress(NotReadyError):
            check_certificate()
            break
        time.sleep(0.1)
    if change := _VARIANTS[variant]:
        api = str(server.folder / ADMIN_SOCKET)
        config = request_json("Caddy", api, "GET", "/config/", None, limit=30)[1]
        change(config["logging"]["logs"])
        if request_json("Caddy", api, "POST", "/config/", config, limit=30)[0] >= 400:
            raise RuntimeError(f"Caddy rejected the variant {variant}")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    address = ADDRESS, int((server.folder / "https").read_text())
    plain = (socket.create_connection(address, 30) for _ in range(_CONNECTIONS))
    return LoadedCaddy(
        server, [stack.enter_context(tls.wrap_socket(each, server_hostname=_SITE)) for each in plain]
    )


def _ratio(values: list[float], baseline: list[float]) -> str:
    low, middle, high = quantiles(one / other for one, other in zip(values[1:], baseline[1:], strict=True))
    return f"{middle:.3f} ({low:.3f} to {high:.3f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--turns", type=int, default=100, help="turns per variant, after one to warm up")
    parser.add_argument("--alternatives", action="store_true", help="also measure rejected configurations")
    given = parser.parse_args()
    variants = list(_VARIANTS)[: None if given.alternatives else 2]
    cpus = sorted(os.sched_getaffinity(0))
    with ExitStack() as stack:
        os.sched_setaffinity(0, cpus[:1])
        upstream = stack.enter_context(temporary_server(_nginx_in)).port
        os.sched_setaffinity(0, cpus[-1:])
        caddies = {variant: _start(stack, variant, upstream) for variant in variants}
        os.sched_setaffinity(0, cpus[:1])
        for turn in range(given.turns + 1):
            for each in list(caddies.values())[:: 1 if turn % 2 else -1]:
                each.take_turn()
        print("medians; ratios compare each turn with the log off, and give their quartiles")
        for variant, each in caddies.items():
            is_logged = any(
                file.stat().st_size for file in (each.server.folder / REQUEST_LOG_FOLDER).glob("*")
            )
            if is_logged == (variant == _OFF):
                raise RuntimeError(f"the variant {variant} did not take effect")
            off = caddies[_OFF]
            rate = f"{median(each.rates):6.0f} requests/s, {_ratio(each.rates, off.rates)}"
            cost = f"{median(each.costs) * 1e6:4.0f} µs of CPU, {_ratio(each.costs, off.costs)}"
            print(f"{variant:32} {rate}; {cost}")


if __name__ == "__main__":
    main()
