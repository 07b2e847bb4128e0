"""The same oauth2-proxy as in the `sso` module, and Debian's Redis."""

from tests.apps.images import redis
from tests.apps.images.sso import OAUTH2_PROXY

IMAGES = OAUTH2_PROXY | redis.IMAGES
