"""What an image's registry says of it, through skopeo, which knows proxies, mirrors and credentials."""

from __future__ import annotations

import base64
import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256

from msgspec import field

from gitmesh.core.model.declaration import qualify_image, registry_of
from gitmesh.core.model.mesh import Json, Registry
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.trust.secret import Secret

_PROGRAM = "skopeo"
_PATIENCE = 60
"""Seconds for one question to a registry: a list of many thousand tags comes in pages."""
AT_ONCE = 8
"""So many images are asked about at a time."""
_MESSAGE = re.compile(r'msg="(.*)"')
_DENIED = re.compile(r"unauthorized|authentication required|denied|invalid username", re.IGNORECASE)
_MALFORMED = "invalid reference format"
_UNKNOWN = re.compile(r"manifest unknown|name unknown|not found|StatusCode: 404", re.IGNORECASE)


class RegistryError(Exception):
    """What a registry did not tell, and the `command` that may help."""

    def __init__(self, message: str, command: str | None = None) -> None:
        super().__init__(message)
        self.command = command


class RegistryWithLogin(Registry, frozen=True, kw_only=True):
    """One of mesh.yaml whose `login` gives its credential, `USER:PASSWORD`, where the person can have it."""

    login: Callable[[], Secret | None]


class RemoteImage(PartialStruct, frozen=True):
    """An image as its registry has it: the digest of what its tag names for every architecture, whom it is
    started as, the TCP ports that it says it listens at, and its architectures on Linux, such as `arm64`.
    """

    NOT_COMPARED = ("config",)

    digest: str
    user: str = ""
    ports: tuple[int, ...] = ()
    architectures: tuple[str, ...] = ()
    config: Mapping[str, Json] = field(default_factory=dict)
    """All that it says of how it is started: `Env`, `Entrypoint`, `Cmd` and the others."""


Images = Mapping[str, RemoteImage]
"""By whole name, `docker.io/library/nginx:1.27`."""


def full_image_name(image: str) -> str:
    """The image's name with its registry and tag written out; a digest stays."""
    name, at, digest = qualify_image(image).partition("@")
    if ":" not in name.rpartition("/")[2]:
        name += ":latest"
    return f"{name}{at}{digest}"


def why_unavailable() -> str:
    """Why no registry can be asked on this machine; empty where they can."""
    return "" if shutil.which(_PROGRAM) else f"{_PROGRAM} is not installed"


def inspect_images(
    images: Iterable[str], registries: Mapping[str, Registry]
) -> tuple[dict[str, RemoteImage], dict[str, str]]:
    """What the registries say of `images`, whole names, and of each other one why nothing is known.

    `registries` are those of mesh.yaml.
    """

    def answer(name: str) -> RemoteImage | str:
        try:
            return inspect(name, registries)
        except RegistryError as error:
            return f"{error}; try `{error.command}`" if error.command else str(error)

    names = sorted(set(images))
    if why := why_unavailable():
        return {}, dict.fromkeys(names, why)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        found = dict(zip(names, pool.map(answer, names), strict=True))
    seen = {name: each for name, each in found.items() if isinstance(each, RemoteImage)}
    return seen, {name: each for name, each in found.items() if isinstance(each, str)}


def inspect(image: str, registries: Mapping[str, Registry]) -> RemoteImage:
    """What `image`, a whole name, stands for now. Raises `RegistryError`."""
    name, _, pinned = image.partition("@")
    repository = name.rpartition(":")[0]
    # skopeo takes a tag or a digest, and not both.
    manifest = _run(f"{repository}@{pinned}" if pinned else name, registries, "inspect", "--raw")
    digest = f"sha256:{sha256(manifest).hexdigest()}"
    builds = {
        str(platform.get("architecture")): each.get("digest")
        for each in _document(name, manifest).get("manifests") or ()
        if (platform := each.get("platform") or {}).get("os") == "linux"
    }
    # By its digest: of a tag skopeo takes the build for this machine, which may be a Mac.
    build = f"{repository}@{next(iter(builds.values()), digest)}"
    document = _document(name, _run(build, registries, "inspect", "--config"))
    config = document.get("config") or {}
    ports = [each.partition("/") for each in config.get("ExposedPorts") or {}]
    numbers = sorted(int(number) for number, _, kind in ports if number.isdecimal() and kind in ("", "tcp"))
    architectures = sorted(builds) or [str(document.get("architecture"))]
    return RemoteImage(digest, str(config.get("User") or ""), tuple(numbers), tuple(architectures), config)


def tags(repository: str, registries: Mapping[str, Registry]) -> list[str]:
    """The tags of `docker.io/library/nginx`. Raises `RegistryError`."""
    return list(_document(repository, _run(repository, registries, "list-tags")).get("Tags") or ())


def _document(name: str, blob: bytes) -> dict[str, Json]:
    try:
        document = json.loads(blob)
    except ValueError:
        document = None
    if not isinstance(document, dict):
        raise RegistryError(f"{registry_of(name)} did not return a valid registry response")
    return document


def _run(image: str, registries: Mapping[str, Registry], *arguments: str) -> bytes:
    own, _, rest = image.partition("/")
    spec = registries.get(own, Registry())
    name = f"{spec.mirror or own}/{rest}"
    host, done, login = registry_of(name), _skopeo(name, arguments), None
    is_denied = done.returncode and _DENIED.search(done.stderr.decode(errors="replace"))
    if is_denied and isinstance(spec, RegistryWithLogin) and (login := spec.login()):
        done = _signed_in(name, arguments, login)
    if done.returncode == 0:
        return done.stdout
    errors = done.stderr.decode(errors="replace").strip()
    if _MALFORMED in errors:
        raise RegistryError(f"`{image}` is not a valid image name; use lower case, as in docker.io/a/b:1.2")
    if _DENIED.search(errors):
        why = f"{name} is private or does not exist"
        if login is not None:
            why += f"; the mesh's credential `{spec.credential}` was also rejected"
        elif spec.credential is not None:
            # Whoever has a clone must not have the mesh's secrets by that alone.
            why += (
                f"; the mesh's credential `{spec.credential}` is only available after a node pulls with it, "
                "and if you have root SSH access to the vault's node; log in with your own account, or "
                f"request the credential with `gitmesh reveal mesh@NODE.{spec.credential}`"
            )
        raise RegistryError(why, f"{_PROGRAM} login {host}")
    if _UNKNOWN.search(errors):
        raise RegistryError(f"{name} does not exist")
    # skopeo tells each step on its way, and the cause last.
    cause = (_MESSAGE.findall(errors) or [errors])[-1].rpartition(": ")[2]
    raise RegistryError(f"cannot query {host} ({cause}); check the network or set a mirror in mesh.yaml")


def _signed_in(name: str, arguments: Sequence[str], login: Secret) -> subprocess.CompletedProcess[bytes]:
    """The password is in no argument and on no disk."""
    auths = {registry_of(name): {"auth": base64.b64encode(login.reveal()).decode()}}
    return _skopeo(name, (*arguments, "--authfile=/dev/stdin"), json.dumps({"auths": auths}).encode())


def _skopeo(name: str, arguments: Sequence[str], reads: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    command = [_PROGRAM, *arguments, f"docker://{name}"]
    try:
        return subprocess.run(command, input=reads, capture_output=True, timeout=_PATIENCE, check=False)
    except subprocess.TimeoutExpired:
        raise RegistryError(f"{registry_of(name)} did not respond within {_PATIENCE} seconds") from None
