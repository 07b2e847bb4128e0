"""Pulls images by digest from a registry or its mirror, with the mesh's credentials.

Pulled images are recorded, and removed once no unit has used them for a while (G12). Until then, a rollback
needs no registry.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import MESH, Declaration, RegistrySpec, qualify_image, registry_of
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Filler, UnfilledHoleError, Values, revealed
from gitmesh.host.node.programs import ContainerError, podman, run
from gitmesh.host.runtimes.download import download

_PULLED = "var/lib/gitmesh/images.json"
KEPT = 14 * 86_400


class PulledImage(Struct, frozen=True):
    """A pulled image's names in podman, and the Unix time at which it was last needed."""

    names: tuple[str, ...]
    needed: int


class PulledImages(Struct, frozen=True):
    """The pulled images, by declared name."""

    images: Mapping[str, PulledImage] = field(default_factory=dict)


def is_here(image: str) -> bool:
    """Return whether podman has the image locally. Raises `ContainerError`."""
    return run("podman", "image", "exists", qualify_image(image)).returncode == 0


def fetch(
    root: RootDir, declaration: Declaration, values: Values, image: str, now: int, until: float
) -> None:
    """Download `image` if it is missing, waiting until the monotonic `deadline`.

    Raises `ContainerError` if the download failed or is still running.
    """
    name = qualify_image(image)
    if is_here(image):
        return
    host = registry_of(image)
    registry = declaration.registries.get(host, RegistrySpec())
    there = registry.mirror or host
    names = [_by_digest(there + name.removeprefix(host))]
    if there != host:
        # Containers use the module's name for the image, not the mirror's. Use a tag of our own, because
        # another digest could take over the registry's tag.
        repository, _, digest = _by_digest(name).partition("@sha256:")
        names.append(f"{repository}:gitmesh-{digest[:16]}")
    # Record the image first, so that it is cleaned up even if the pull is killed.
    _save(root, {**_pulled(root), name: PulledImage(tuple(names), now)})
    download(root, names[0], _login(declaration, values, there, registry), until)
    for more in names[1:]:
        podman("tag", names[0], more)


def variables_of(image: str) -> dict[str, str]:
    """Return the environment variables that a local image sets. Raises `ContainerError`."""
    variables = json.loads(podman("image", "inspect", "--format={{json .Config.Env}}", qualify_image(image)))
    return {name: value for name, _, value in (each.partition("=") for each in variables or ())}


def remove_unneeded(root: RootDir, needed: Collection[str], now: int) -> None:
    """Remove pulled images unused for the retention period, unless someone else tagged or runs them."""
    pulled = _pulled(root)
    last = {name: replace(each, needed=now) if name in needed else each for name, each in pulled.items()}
    for name, each in last.items():
        if now - each.needed >= KEPT:
            for one in each.names:
                run("podman", "rmi", one)
            del pulled[name]
    _save(root, {name: last[name] for name in pulled})


def remove_all(root: RootDir) -> None:
    """Remove all images that gitmesh pulled, unless someone else tagged or runs them."""
    remove_unneeded(root, (), max((each.needed for each in _pulled(root).values()), default=0) + KEPT)


def _by_digest(image: str) -> str:
    """Return `repository@digest` for an image reference."""
    tagged, _, digest = image.partition("@")
    folder, slash, last = tagged.rpartition("/")
    return f"{folder}{slash}{last.partition(':')[0]}@{digest}"


def _pulled(root: RootDir) -> dict[str, PulledImage]:
    """Return the pulled images by declared name. A damaged file counts as empty, so its images stay."""
    try:
        return dict(codec.decode(PulledImages, json.loads(root.read(_PULLED))).images)
    except (FileNotFoundError, ValueError, codec.DecodeError):
        return {}


def _save(root: RootDir, pulled: Mapping[str, PulledImage]) -> None:
    if pulled != _pulled(root):
        root.write(_PULLED, json.dumps(codec.encode(PulledImages(pulled)), sort_keys=True).encode())


def _login(declaration: Declaration, values: Values, there: str, registry: RegistrySpec) -> bytes:
    """Return the content of podman's auth file. Raises `ContainerError` if the credential is pending."""
    if registry.credential is None:
        return b"{}"
    try:
        text = Filler(declaration, values).text(f"{MESH}@{declaration.node}", registry.credential)
    except UnfilledHoleError as unfilled:
        raise ContainerError(f"no credential for {there} yet: {unfilled}") from None
    auth = base64.b64encode(revealed(text).encode()).decode()
    return json.dumps({"auths": {there.partition("/")[0]: {"auth": auth}}}).encode()
