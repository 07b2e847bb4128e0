"""Pulls images by digest from a registry or its mirror, with the mesh's credentials.

Pulled images are recorded, and removed once no unit has used them for a while (G12). Until then, a rollback
needs no registry.
"""

from __future__ import annotations

import base64
import json
from collections import Counter
from collections.abc import Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import MESH_MODULE, Declaration, RegistrySpec, qualify_image, registry_of
from gitmesh.core.model.health import AssignmentHealth
from gitmesh.core.model.ids import module_of
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Filler, UnfilledHoleError, Values, reveal_text
from gitmesh.host.node.programs import ContainerError, podman, run
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes.podman.download import download, forget_failure

_PULLED_IMAGES_FILE = "var/lib/gitmesh/images.json"
IMAGE_RETENTION_SECONDS = 14 * 86_400
MAX_UNUSED_IMAGES = 5
"""The limit for each service and repository, so that other releases do not evict its rollback image."""
_PREVIEWS = "*previews"
"""The user that stands for all previews, which share one limit because they come and go."""


class PulledImage(Struct, frozen=True):
    """A pulled image's names in podman, and the Unix time at which it was last needed."""

    names: tuple[str, ...]
    needed: int
    unused: bool = False
    """Whether `needed` is final. It is updated only when units change, which may be weeks apart."""
    users: frozenset[str] = frozenset()
    """The modules that have declared it."""


class PulledImages(Struct, frozen=True):
    """The pulled images, by declared name."""

    images: Mapping[str, PulledImage] = field(default_factory=dict)


def image_exists(image: str) -> bool:
    """Return whether podman has the image locally. Raises `ContainerError`."""
    return run("podman", "image", "exists", qualify_image(image)).returncode == 0


def fetch_image(
    root: RootDir,
    declaration: Declaration,
    values: Values,
    *,
    image: str,
    now: int,
    deadline: float,
    backs_off: bool = True,
) -> None:
    """Download `image` if it is missing, waiting until the monotonic `deadline`.

    Raises `ContainerError` if the download failed or is still running.
    """
    name = qualify_image(image)
    if image_exists(image):
        return
    host = registry_of(image)
    registry = declaration.registries.get(host, RegistrySpec())
    repository, _, digest = _without_tag(name).partition("@sha256:")
    # A private address needs no DNS, certificate or edge, and the digest authenticates the image. The public
    # name remains for nodes that may not connect to that port.
    hosts = (*registry.addresses, registry.mirror or host)
    sources = {each: _without_tag(each + name.removeprefix(host)) for each in hosts}
    # Containers use the module's name for the image, not the mirror's. Use a tag of our own, because
    # another digest could take over the registry's tag.
    aliases = [] if hosts == (host,) else [f"{repository}:gitmesh-{digest[:16]}"]
    # Record the image first, so that it is cleaned up even if the pull is killed.
    pulled = PulledImage((*sources.values(), *aliases), now)
    _save_pulled_images(root, {**_load_pulled_images(root), name: pulled})

    failures = []
    for source_host, source in sources.items():
        login = _registry_auth_file(declaration, values, source_host, registry)
        is_private = source_host in registry.addresses
        try:
            download(root, source, login, deadline, plain_http=is_private, backs_off=backs_off)
        except ContainerError as error:
            if error.reason is not Reason.IMAGE_UNAVAILABLE:
                raise
            failures.append(str(error))
        else:
            for alias in aliases:
                podman("tag", source, alias)
            return
    if registry.assignment and _is_starting_here(root, declaration, registry.assignment):
        for source in sources.values():
            forget_failure(root, source)
        raise ContainerError(f"waiting for {registry.assignment} ({failures[0]})", Reason.AWAITS_IMAGE)
    raise ContainerError("; ".join(failures), Reason.IMAGE_UNAVAILABLE)


def _is_starting_here(root: RootDir, declaration: Declaration, id_: str) -> bool:
    """Return whether the assignment should run on this node but does not work yet, as during a recovery."""
    if id_ not in declaration.assignments or declaration.assignments[id_].stopped:
        return False
    history = StateStore(root).run_histories().get(id_)
    return history is None or history.stands.state is not AssignmentHealth.WORKS


def image_environment(image: str) -> dict[str, str]:
    """Return the environment variables that a local image sets. Raises `ContainerError`."""
    variables = json.loads(podman("image", "inspect", "--format={{json .Config.Env}}", qualify_image(image)))
    return {name: value for name, _, value in (each.partition("=") for each in variables or ())}


def declared_images(declaration: Declaration) -> dict[str, set[str]]:
    """Return the users of each declared image."""
    found: dict[str, set[str]] = {}
    for id_, spec in declaration.assignments.items():
        user = _PREVIEWS if spec.disposable else module_of(id_)
        for each in spec.runs:
            if each.image:
                found.setdefault(qualify_image(each.image), set()).add(user)
    return found


def remove_unused_images(root: RootDir, needed: Mapping[str, Collection[str]], now: int) -> None:
    """Remove expired and surplus images that gitmesh pulled, unless someone else tagged or runs them.

    `needed` maps the images that must stay to their declared users.
    """
    pulled = _load_pulled_images(root)
    # An image is recorded under the tag that pulled it, and another service may use it under another tag.
    in_use: dict[str, set[str]] = {}
    for name, declarers in needed.items():
        in_use.setdefault(_without_tag(name), set()).update(declarers)
    # Sort first: records from 0.3.0 lack `unused`, so all of them get the same time below.
    newest_first = sorted(pulled, key=lambda name: (pulled[name].unused, -pulled[name].needed))
    for name, image in pulled.items():
        users = in_use.get(_without_tag(name))
        if users is not None or not image.unused:
            pulled[name] = replace(
                image, needed=now, unused=users is None, users=image.users.union(users or ())
            )

    counts = Counter[tuple[str, str]]()
    for name in newest_first:
        if not pulled[name].unused:
            continue
        repository = _without_tag(name).partition("@")[0]
        shares = [(repository, user) for user in pulled[name].users or ("",)]
        counts.update(shares)
        is_surplus = all(counts[each] > MAX_UNUSED_IMAGES for each in shares)
        if is_surplus or now - pulled[name].needed >= IMAGE_RETENTION_SECONDS:
            _remove_image(pulled.pop(name))
    _save_pulled_images(root, pulled)


def remove_all_images(root: RootDir) -> None:
    """Remove all images that gitmesh pulled, unless someone else tagged or runs them."""
    for image in _load_pulled_images(root).values():
        _remove_image(image)
    _save_pulled_images(root, {})


def _remove_image(image: PulledImage) -> None:
    for name in image.names:
        run("podman", "rmi", name)


def _without_tag(image: str) -> str:
    """Return `repository@digest` for an image reference."""
    tagged, _, digest = image.partition("@")
    folder, slash, last = tagged.rpartition("/")
    return f"{folder}{slash}{last.partition(':')[0]}@{digest}"


def _load_pulled_images(root: RootDir) -> dict[str, PulledImage]:
    """Return the pulled images by declared name. A damaged file counts as empty, so its images stay."""
    try:
        return dict(codec.decode(PulledImages, json.loads(root.read(_PULLED_IMAGES_FILE))).images)
    except (FileNotFoundError, ValueError, codec.DecodeError):
        return {}


def _save_pulled_images(root: RootDir, pulled: Mapping[str, PulledImage]) -> None:
    if pulled != _load_pulled_images(root):
        root.write(
            _PULLED_IMAGES_FILE, json.dumps(codec.encode(PulledImages(pulled)), sort_keys=True).encode()
        )


def _registry_auth_file(
    declaration: Declaration, values: Values, source_host: str, registry: RegistrySpec
) -> bytes:
    """Return the content of podman's auth file. Raises `ContainerError` if the credential is pending."""
    if registry.credential is None:
        return b"{}"
    try:
        text = Filler(declaration, values).fill_text(f"{MESH_MODULE}@{declaration.node}", registry.credential)
    except UnfilledHoleError as unfilled:
        raise ContainerError(f"no credential for {source_host} yet: {unfilled}") from None
    auth = base64.b64encode(reveal_text(text).encode()).decode()
    return json.dumps({"auths": {source_host.partition("/")[0]: {"auth": auth}}}).encode()
