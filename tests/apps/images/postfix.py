"""Debian's Postfix. The upstream image installs the same packages, and the module uses none of its scripts.

https://github.com/bokysan/docker-postfix/blob/v5.1.0/Dockerfile
https://github.com/bokysan/docker-postfix/blob/v5.1.0/build-scripts/postfix-install.sh
"""

from tests.apps.image import AppImage

IMAGES = {
    "docker.io/boky/postfix": AppImage(
        debian=("postfix", "libsasl2-modules", "sasl2-bin", "ca-certificates", "curl", "tini"),
        changes=('ENTRYPOINT ["/usr/bin/tini", "--"]',),
    )
}
