"""The result of the weekly check for newer images (docs/how-to/update-images.md)."""

from __future__ import annotations

from msgspec import Struct

CHECK_IMAGES = "check-images"


class ImageFinding(Struct, frozen=True):
    """What a registry offers for a module's image. It applies only while that `digest` is deployed.

    `update` and `major` are the tags that `image update` selects without and with `--major`. After a rebuild,
    `update` is the pinned tag. If there is a `problem`, both come from an earlier check.
    """

    module: str
    digest: str
    update: str | None = None
    major: str | None = None
    problem: str | None = None
