"""Facts about images that their metadata lacks, in one strict YAML file per image.

The keys are the fields of `ImageFacts`. `images` and `source` are required.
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
    """Known properties of an image.

    - `source`: the source of these facts.
    - `port`, `health`: the listening port and an HTTP health check path.
    - `user`, `owner`: the user that it starts as (if not root) and the owner of its data.
    - `content`: persistent data directories. `content_since` replaces them from a major version on.
    - `takes_file`: glob patterns of variables with a file variant, named by the format `file_variable`.
    - `contract`: the contract that it provides.
    - `login`: the variables for the consumers' `user`, `password` and `database`.
    - `stays`: the reason why a mesh provider cannot replace this server.
    - `wants`: commonly omitted variables by contract, with templates such as `{host}:{port}`.
    - `rereads_login`: it reads the database login at each start, although it installs into a volume.
    - `own_redis`: the reason why it cannot share the mesh's Redis despite supporting a key prefix.
    - `extensions`: required PostgreSQL extensions.
    - `raw_sockets`: it needs NET_RAW, which Compose files omit because Docker grants it by default.
    - `open_setup`: the first visitor can become administrator unless all `setup_variables` are set.
    - `needs_each_major`: it cannot upgrade data across more than one major version.
    - `new_tag_scheme`: the first tag of a major version that changed the form of its tags.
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
    needs_each_major: bool = False
    new_tag_scheme: str | None = None

    def content_of(self, image: str) -> tuple[str, ...]:
        """Return the data directories of `image`. A tag without a version counts as the latest."""
        major = re.match("[0-9]{1,9}", tag_of(image))
        since = [each for each in self.content_since if major is None or int(each) <= int(major[0])]
        return self.content_since[max(since, key=int)] if since else self.content

    def file_for(self, variable: str) -> str | None:
        """Return the name of the file variant of `variable`, or None if none is known."""
        if any(fnmatchcase(variable, each) for each in self.takes_file):
            return self.file_variable.format(variable)
        return None


@cache
def load_image_facts() -> Mapping[str, ImageFacts]:
    """Return all facts by image. A key such as `lscr.io/linuxserver/*` is a publisher's default."""
    found: dict[str, ImageFacts] = {}
    for path in sorted(_FOLDER.glob("*.yaml")):
        facts = parse_image_facts(path.name, path.read_bytes())
        found |= dict.fromkeys(facts.images, facts)
    return found


def facts_of(image: str) -> ImageFacts | None:
    """Return the facts for an untagged name such as `docker.io/library/postgres`, or None."""
    return load_image_facts().get(image) or load_image_facts().get(f"{image.rpartition('/')[0]}/*")


def unmounted_paths(folders: Iterable[str], mounted: Collection[str]) -> list[str]:
    """Return the `folders` with no mount at, above or inside them. A partial mount is deliberate."""
    return [
        each
        for each in folders
        if not any(is_at_or_below(each, path) or is_at_or_below(path, each) for path in mounted)
    ]


def parse_image_facts(name: str, blob: bytes) -> ImageFacts:
    """Parse an image facts file. Raises `ValueError` if it is invalid."""
    document, refusals = read(name, blob)
    if refusals or not isinstance(document, dict):
        raise ValueError(f"{name} is not a valid image facts file")
    keys: dict[str, Any] = {key.replace("-", "_"): _lists_to_tuples(value) for key, value in document.items()}
    try:
        return ImageFacts(**keys)
    except TypeError as error:
        raise ValueError(f"{name}: {error}") from None


def _lists_to_tuples(value: Any) -> Any:
    if isinstance(value, list):
        return tuple(value)
    if isinstance(value, dict):
        return {key: _lists_to_tuples(each) for key, each in value.items()}
    return value
