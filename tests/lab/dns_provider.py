"""A DNS provider for lego's tests, and an image with Debian's lego."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.lab.image import Image
from tests.real import require

TOKEN = "SECRET$to*ken #/&="
_PROGRAMS = Path(__file__).parent / "programs"
ZONE_SERVER = ("pebble-challtestsrv", "-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6=")
API_SERVER = ("/usr/bin/python3", str(_PROGRAMS / "dns_api.py"))


def lego_image(authority: str) -> Image:
    """Return an image that trusts `authority` and, like Alpine, has BusyBox's shell and tools."""
    require(shutil.which("lego"), "lego is not installed")
    return Image(
        programs=("/usr/bin/lego", "/usr/bin/flock"),
        files={"lego": (_PROGRAMS / "lego.sh").read_text(), "etc/ssl/certs/ca-certificates.crt": authority},
        copied={
            f"usr/bin/{each}": "/bin/busybox" for each in ("sh", "cut", "sha256sum", "sort", "sync", "tee")
        },
        changes=("ENV PATH=/usr/bin", 'ENTRYPOINT ["/lego"]'),
    )


def credentials(address: str, token: str = TOKEN) -> str:
    """Return a credentials file for the provider and pebble at `address`, in the styles that people write."""
    return (
        "# The DNS account\n"
        f"export HTTPREQ_ENDPOINT=http://{address}:8056 # the API\r\n"
        'HTTPREQ_USERNAME = "ada"\n'
        f"HTTPREQ_PASSWORD='{token}'  # the zone's token\n"
        "HTTPREQ_POLLING_INTERVAL=0\n\n"
        f"LEGO_SERVER=https://{address}:14000/dir\n"
        f"LEGO_DNS_RESOLVERS={address}:8053\n"
        # pebble-challtestsrv has no NS records, which the propagation check needs.
        "LEGO_DNS_PROPAGATION_WAIT=1s"
    )
