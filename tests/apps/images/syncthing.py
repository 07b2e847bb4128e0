"""Syncthing from conda-forge, with the environment of the maker's image. The module replaces the entrypoint.

https://github.com/syncthing/syncthing/blob/v2.0.15/Dockerfile
"""

from tests.apps.image import AppImage

IMAGES = {
    "docker.io/syncthing/syncthing": AppImage(
        conda=("syncthing=2.0.15",),
        changes=(
            "ENV HOME=/var/syncthing",
            "ENV STGUIADDRESS=0.0.0.0:8384",
            "ENV STHOMEDIR=/var/syncthing/config",
            'ENTRYPOINT ["syncthing"]',
        ),
    )
}
