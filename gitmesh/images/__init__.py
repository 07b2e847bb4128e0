"""What is known of images that they don't say themselves: one small file for each, with its source.

A file is strict YAML as a mesh's own are. Its keys are those of `ImageFacts`; `images` and `source` are in
each.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Any

from msgspec import Struct, field

from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.repo.yaml.document import read

_FOLDER = Path(__file__).resolve().parent


class ImageFacts(Struct, frozen=True):
    """What is known of an image.

    - `source`: where that was read.
    - `port`: where it answers; `health`: a page that does so over HTTP once it works.
    - `user`: whom it is started as, where that is not root; `owner`: whose its data is.
    - `content`: the folders in which it keeps what must not be lost; `content_since`: others, from a
      major version on.
    - `takes_file`: the variables that may name a file with their value, with `*` for any text, which are then
      called as `file_variable` has it.
    - `contract`: what others use it by; `login`: in which variables it has their `user`, `password` and
      `database`.
    - `stays`: why no provider stands in for it, though it is a server.
    - `wants`: by contract, the variables in which it reads what people leave out: `{host}:{port}`.
    - `rereads_login`: it reads its database's login at each start, though it is installed into a volume.
    - `own_redis`: why the mesh's Redis would not do for it, though it takes a key prefix.
    - `extensions`: those of PostgreSQL that it needs.
    - `raw_sockets`: it needs NET_RAW, which Docker gives to all, so that compose files don't say it.
    - `open_setup`: the first visitor of a new installation can become its administrator, unless all of
      `setup_variables` are set.
    """

    images: tuple[str, ...]
    source: str
    port: int | None = None
    health: str | None = None
    user: str | None = None
    owner: str | None = None
    content: tuple[str, ...] = ()
    content_since: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    takes_file: tuple[str, ...] = ()
    file_variable: str = "{}_FILE"
    contract: str | None = None
    login: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    stays: str | None = None
    wants: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    rereads_login: bool = False
    own_redis: str | None = None
    extensions: tuple[str, ...] = ()
    raw_sockets: bool = False
    open_setup: bool = False
    setup_variables: tuple[str, ...] = ()

    def content_of(self, image: str) -> tuple[str, ...]:
        """The folders with content in `image`. A tag without a version is of the latest."""
        major = re.match("[0-9]{1,9}", tag_of(image))
        since = [each for each in self.content_since if major is None or int(each) <= int(major[0])]
        return self.content_since[max(since, key=int)] if since else self.content

    def file_for(self, variable: str) -> str | None:
        """The variable that names a file with the value of `variable`; None where it is not known to."""
        if any(fnmatchcase(variable, each) for each in self.takes_file):
            return self.file_variable.format(variable)
        return None


@cache
def known() -> Mapping[str, ImageFacts]:
    """The facts by image; `lscr.io/linuxserver/*` are all of one maker's that have none of their own."""
    found: dict[str, ImageFacts] = {}
    for path in sorted(_FOLDER.glob("*.yaml")):
        facts = facts_in(path.name, path.read_bytes())
        found |= dict.fromkeys(facts.images, facts)
    return found


def facts_of(image: str) -> ImageFacts | None:
    """What is known of an image, `docker.io/library/postgres`, without a tag; None where that is nothing."""
    return known().get(image) or known().get(f"{image.rpartition('/')[0]}/*")


def unmounted_paths(folders: Iterable[str], mounted: Collection[str]) -> list[str]:
    """Those with nothing mounted at, above or inside them: whoever mounts a part has chosen what to keep."""
    return [
        each
        for each in folders
        if not any(is_at_or_below(each, path) or is_at_or_below(path, each) for path in mounted)
    ]


def facts_in(name: str, blob: bytes) -> ImageFacts:
    """The facts that a file says. Raises `ValueError` for what none can say."""
    document, refusals = read(name, blob)
    if refusals or not isinstance(document, dict):
        raise ValueError(f"{name} is not a valid image facts file")
    keys: dict[str, Any] = {key.replace("-", "_"): _frozen(value) for key, value in document.items()}
    try:
        return ImageFacts(**keys)
    except TypeError as wrong:
        raise ValueError(f"{name}: {wrong}") from None


def _frozen(value: Any) -> Any:
    if isinstance(value, list):
        return tuple(value)
    if isinstance(value, dict):
        return {key: _frozen(each) for key, each in value.items()}
    return value
