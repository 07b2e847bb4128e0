"""The request to run an image as a new module, which `gitmesh add` and `gitmesh release` share."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from typing import Protocol

from msgspec import Struct

from gitmesh.core.model.mesh import Registry
from gitmesh.images.registry import RemoteImage

NONE = "none"
"""The answer for an application without a port, a health check or volumes."""


class BackingService(StrEnum):
    """A service that `--with` connects to the application."""

    POSTGRES = "postgres"
    MARIADB = "mariadb"
    REDIS = "redis"
    QUEUE = "queue"
    BUCKET = "bucket"
    MAIL = "mail"


DATABASES = (BackingService.POSTGRES, BackingService.MARIADB)
SERVICE = "service"
"""What `--with service/NAME` starts with."""


class ImageOptions(Struct, frozen=True, kw_only=True):
    """The operator's choices, as typed. The image or the existing module decides what they leave open."""

    port: str | None = None
    """The HTTP port's number, or `NONE`."""
    health: str | None = None
    """The path of the health check, or `NONE`."""
    user: str | None = None
    volumes: Sequence[str] = ()
    """Paths to keep besides the image's volumes, or `NONE` to ignore those."""
    backing: Sequence[BackingService] = ()
    databases: Sequence[str] = ()
    """The names of further databases, of the kind that `backing` has."""
    services: Sequence[str] = ()
    """The names of the services that the application calls."""
    has_route: bool = True
    mappings: Sequence[str] = ()
    """`NAME=TEXT` for each variable that reads requirements, or `NAME=none` to remove one."""
    release_command: str | None = None
    workers: Sequence[str] = ()


class ImageRequest(Struct, frozen=True, kw_only=True):
    """The image `reference`, as `REPOSITORY[:TAG][@DIGEST]`, and how to run it."""

    reference: str
    options: ImageOptions = ImageOptions()
    facts: RemoteImage | None = None
    """The image's metadata, if the registry should not be asked. With `push`, any valid digest will do."""
    registries: Mapping[str, Registry] | None = None
    """The registry settings and logins for looking up `reference`. Default: the mesh's."""
    push: Callable[[], str] | None = None
    """Uploads the image and returns its digest. It runs after the last question, and before the commit."""
    command: Sequence[str] = ()
    """The words that repeat the request in an error's fix, without options. Default: `gitmesh add …`."""


class ImagePrompter(Protocol):
    """The questions that an image's metadata may leave open."""

    def ask_port(self, exposed: Sequence[int]) -> str:
        """Return the HTTP port's number, or `NONE`. The image exposes no port or several."""

    def ask_health_path(self) -> str:
        """Return the path of a page that shows whether the application works, or an empty string."""
