"""The same oauth2-proxy as in the `sso` module."""

from tests.apps.images.sso import OAUTH2_PROXY

IMAGES = OAUTH2_PROXY
