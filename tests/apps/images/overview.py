"""The same Caddy as in the `caddy` module."""

from tests.apps.images import caddy

IMAGES = caddy.IMAGES
