"""Debian's Miniflux. The upstream image has no entrypoint script.

https://github.com/miniflux/v2/blob/main/packaging/docker/alpine/Dockerfile
"""

from tests.apps.image import AppImage

IMAGES = {
    "docker.io/miniflux/miniflux": AppImage(
        debian=("miniflux", "dbconfig-no-thanks"),
        changes=("ENV LISTEN_ADDR=0.0.0.0:8080", "USER 65534", 'CMD ["/usr/bin/miniflux"]'),
    )
}
