"""ntfy from conda-forge. The maker's image has no entrypoint script to emulate.

https://github.com/binwiederhier/ntfy/blob/main/Dockerfile
"""

from tests.apps.image import AppImage

IMAGES = {"docker.io/binwiederhier/ntfy": AppImage(conda=("ntfy=2.21.0",), changes=('ENTRYPOINT ["ntfy"]',))}
