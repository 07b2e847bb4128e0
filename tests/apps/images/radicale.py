"""Radicale from PyPI. The maker's image has no entrypoint script to emulate.

https://github.com/Kozea/Radicale/blob/master/Dockerfile
"""

from tests.apps.image import AppImage

IMAGES = {
    "ghcr.io/kozea/radicale": AppImage(
        conda=("python=3.13", "pip"),
        pypi=("radicale[bcrypt,argon2]==3.9.4",),
        run="ln -s /opt/conda /app && useradd --home-dir /var/lib/radicale --uid 1000 radicale",
        changes=("USER radicale", 'ENTRYPOINT ["/app/bin/python", "/app/bin/radicale"]'),
    )
}
