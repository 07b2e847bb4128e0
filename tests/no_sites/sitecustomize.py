"""Keep a test's gitmesh subprocess from requesting a mesh's sites. Python imports this from PYTHONPATH."""

import _socket
import sys

_look_up = _socket.getaddrinfo


def _refuse_sites(host, *arguments, **options):
    """Every connection by `socket.create_connection` begins with this, even one to an IP address."""
    frame = sys._getframe()
    while frame and frame.f_globals.get("__name__") != "gitmesh.app.nodes.site":
        frame = frame.f_back
    if frame and not str(host).startswith("127."):
        raise OSError(f"tests do not request {host}")
    return _look_up(host, *arguments, **options)


if __name__ == "sitecustomize":
    _socket.getaddrinfo = _refuse_sites
