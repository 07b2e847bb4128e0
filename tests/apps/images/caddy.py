"""conda-forge's Caddy, with the directories of the upstream image.

https://github.com/caddyserver/caddy-docker/blob/master/Dockerfile.tmpl
"""

from tests.apps.image import AppImage

IMAGES = {
    "docker.io/library/caddy": AppImage(
        conda=("caddy",), changes=("ENV XDG_CONFIG_HOME=/config", "ENV XDG_DATA_HOME=/data")
    )
}
