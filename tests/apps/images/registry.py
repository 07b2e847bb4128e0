"""Debian's docker-registry, with BusyBox's tools as in the upstream Alpine image.

https://github.com/distribution/distribution-library-image/blob/master/Dockerfile
"""

from tests.apps.image import AppImage
from tests.apps.images import caddy

IMAGES = {
    "docker.io/library/registry": AppImage(
        debian=("docker-registry", "busybox"),
        run="ln -s docker-registry /usr/bin/registry && busybox --install -s /usr/local/bin",
    ),
    **caddy.IMAGES,
}
