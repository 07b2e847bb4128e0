"""Debian's Redis. For a user other than root, the module needs nothing from the upstream entrypoint."""

from tests.apps.image import AppImage

IMAGES = {
    "docker.io/library/redis": AppImage(
        debian=("redis-server",), files={"usr/local/bin/docker-entrypoint.sh": '#!/bin/sh\nexec "$@"\n'}
    )
}
