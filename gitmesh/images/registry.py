"""Query image registries through skopeo, which handles proxies, mirrors and credentials."""

from __future__ import annotations

import base64
import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from datetime import date
from hashlib import sha256
from typing import Protocol

from msgspec import field

from gitmesh.core.model.declaration import qualify_image, registry_of
from gitmesh.core.model.mesh import Json, Registry
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.text.program_errors import REGISTRY_DENIED, REGISTRY_RATE_LIMITED, compile_phrases
from gitmesh.trust.secret import Secret

SKOPEO = "skopeo"
_TIMEOUT_SECONDS = 60
LISTING_SECONDS = 600
"""Long enough for a tag list with hundreds of pages."""
MAX_PARALLEL_QUERIES = 8
_FIRST_BUILD_YEAR = 2013
"""An earlier date is the placeholder of a reproducible build."""
_MESSAGE = re.compile(r'msg="(.*)"')
_LOCAL_FILE = re.compile(
    r'(?:open|stat|mkdir) /[^:]*: permission denied|reading JSON file .*?(?=\\n|"$)', re.M
)
"""skopeo's error about a file on its own machine, such as the one with its logins."""
_MALFORMED = "invalid reference format"
_DOWN = compile_phrases("dial tcp", "handshake timeout", "(?:status|(?:Status)?Code|registry):? 50[234]")
_UNKNOWN = compile_phrases("manifest unknown", "name unknown", "not found", "StatusCode: 404")


class RegistryError(Exception):
    """A failed registry query, with an optional `command` that may fix it."""

    def __init__(self, message: str, command: str | None = None) -> None:
        super().__init__(message)
        self.command = command


class MissingImageError(RegistryError):
    """The registry answered that it has no such image."""


class RegistryDownError(RegistryError):
    """The registry did not respond, or only a proxy in front of it did. `symptom` suggests no fix."""

    def __init__(self, symptom: str, fix: str = "") -> None:
        super().__init__(f"{symptom}; {fix}" if fix else symptom)
        self.symptom = symptom


class RateLimitError(RegistryError):
    """The registry refuses further queries for now."""


class RegistryWithLogin(Registry, frozen=True, kw_only=True):
    """A registry whose `login` returns `USER:PASSWORD` if the operator has access to it."""

    login: Callable[[], Secret | None]
    addresses: tuple[str, ...] = ()
    """On a node, the private addresses to try before the public name."""


class CommandRunner(Protocol):
    """A function that runs a command on another machine. Raises `RegistryError` and `TimeoutExpired`."""

    def __call__(
        self, command: Sequence[str], stdin: bytes, *, timeout: float
    ) -> subprocess.CompletedProcess[bytes]: ...


class RemoteRegistries(dict[str, Registry]):
    """A mesh's registry settings, for queries with the skopeo of the `node` that `run` reaches."""

    def __init__(self, registries: Mapping[str, Registry], node: str, run: CommandRunner) -> None:
        super().__init__(registries)
        self.node, self.run = node, run


class RemoteImage(PartialStruct, frozen=True):
    """An image's multi-architecture digest, default user, exposed TCP ports and Linux architectures."""

    NOT_COMPARED = ("config", "built")

    digest: str
    user: str = ""
    ports: tuple[int, ...] = ()
    architectures: tuple[str, ...] = ()
    config: Mapping[str, Json] = field(default_factory=dict)
    """The image configuration, including `Env`, `Entrypoint` and `Cmd`."""
    built: date | None = None


Images = Mapping[str, RemoteImage]
"""Images by full name, such as `docker.io/library/nginx:1.27`."""
_running_lookups: dict[tuple[str, int], Future[RemoteImage]] = {}


def full_image_name(image: str) -> str:
    """Return the name with an explicit registry and tag, keeping any digest."""
    name, at, digest = qualify_image(image).partition("@")
    if ":" not in name.rpartition("/")[2]:
        name += ":latest"
    return f"{name}{at}{digest}"


def why_unavailable(registries: Mapping[str, Registry]) -> str:
    """Return why this machine cannot query registries, or an empty string if it can."""
    is_available = isinstance(registries, RemoteRegistries) or shutil.which(SKOPEO)
    return "" if is_available else f"{SKOPEO} is not installed"


def inspect_images(
    images: Iterable[str],
    registries: Mapping[str, Registry],
    progress: Callable[[str], None] = lambda text: None,
) -> tuple[dict[str, RemoteImage], dict[str, str]]:
    """Inspect images in parallel, and return (images, error messages), both keyed by full name."""

    def answer(name: str) -> RemoteImage | str:
        try:
            return inspect(name, registries)
        except RegistryError as error:
            return f"{error}; try `{error.command}`" if error.command else str(error)

    names = sorted(set(images))
    if why := why_unavailable(registries):
        return {}, dict.fromkeys(names, why)
    with ThreadPoolExecutor(MAX_PARALLEL_QUERIES) as pool:
        found: dict[str, RemoteImage | str] = {}
        for name, result in zip(names, pool.map(answer, names), strict=True):
            found[name] = result
            progress(f"looked up {len(found)} of {len(names)} images")
    seen = {name: each for name, each in found.items() if isinstance(each, RemoteImage)}
    return seen, {name: each for name, each in found.items() if isinstance(each, str)}


def inspect(image: str, registries: Mapping[str, Registry]) -> RemoteImage:
    """Fetch the current metadata for a full image name. Raises `RegistryError`.

    Threads that ask at the same time, as for a container and its job, share one lookup.
    """
    key, own = (image, id(registries)), Future[RemoteImage]()
    if (lookup := _running_lookups.setdefault(key, own)) is own:
        try:
            own.set_result(_inspect(image, registries))
        except BaseException as error:  # `result` raises it in every thread
            own.set_exception(error)
        finally:
            del _running_lookups[key]
    return lookup.result()


def _inspect(image: str, registries: Mapping[str, Registry]) -> RemoteImage:
    name, _, pinned = image.partition("@")
    repository = name.rpartition(":")[0]
    # skopeo takes a tag or a digest, and not both.
    manifest = _query_registry(f"{repository}@{pinned}" if pinned else name, registries, "inspect", "--raw")
    digest = f"sha256:{sha256(manifest).hexdigest()}"
    index = _parse_response(name, manifest)
    builds = {
        str(platform.get("architecture")): each.get("digest")
        for each in index.get("manifests") or ()
        if (platform := each.get("platform") or {}).get("os") == "linux"
    }
    # Use the digest: for a tag, skopeo selects the build for this machine, which may be a Mac.
    build = f"{repository}@{next(iter(builds.values()), digest)}"
    # Without --raw, skopeo drops the health check. The first manifest format has no raw configuration.
    raw = () if index.get("schemaVersion") == 1 else ("--raw",)
    document = _parse_response(name, _query_registry(build, registries, "inspect", "--config", *raw))
    return describe_image(digest, document, sorted(builds) or [str(document.get("architecture"))])


def describe_image(digest: str, document: Mapping[str, Json], architectures: Sequence[str]) -> RemoteImage:
    """Return the metadata in an image's configuration document."""
    config = document.get("config") or {}
    ports = [each.partition("/") for each in config.get("ExposedPorts") or {}]
    numbers = sorted(int(number) for number, _, kind in ports if number.isdecimal() and kind in ("", "tcp"))
    return RemoteImage(
        digest=digest,
        user=str(config.get("User") or ""),
        ports=tuple(numbers),
        architectures=tuple(architectures),
        config=config,
        built=_build_date(document),
    )


def _build_date(document: Mapping[str, Json]) -> date | None:
    try:
        built = date.fromisoformat(str(document.get("created")).partition("T")[0])
    except ValueError:
        return None
    return built if built.year >= _FIRST_BUILD_YEAR else None


def current_digest(image: str, registries: Mapping[str, Registry]) -> str:
    """Fetch the digest of `REPOSITORY:TAG` in a single query. Raises `RegistryError`."""
    return f"sha256:{sha256(fetch_manifest(image, registries)).hexdigest()}"


def digest_of_build(image: str, image_id: str, registries: Mapping[str, Registry]) -> str:
    """Fetch the digest of `REPOSITORY:TAG`, which must be the image with that ID. Raises `RegistryError`."""
    manifest = fetch_manifest(image, registries)
    if (_parse_response(image, manifest).get("config") or {}).get("digest") != f"sha256:{image_id}":
        raise RegistryError(f"{image} is not the image that was built")
    return f"sha256:{sha256(manifest).hexdigest()}"


def fetch_manifest(
    image: str, registries: Mapping[str, Registry], *, timeout: int = _TIMEOUT_SECONDS
) -> bytes:
    """Fetch the manifest of `REPOSITORY:TAG`. Raises `RegistryError`."""
    return _query_registry(image, registries, "inspect", "--raw", timeout=timeout)


def needs_login(image: str, registries: Mapping[str, Registry]) -> bool:
    """Return whether the registry denies an anonymous request for a full image name."""
    name, _, digest = image.partition("@")
    host, _, rest = (f"{name.rpartition(':')[0]}@{digest}" if digest else name).partition("/")
    source = f"{registries.get(host, Registry()).mirror or host}/{rest}"
    with suppress(RegistryError):
        done = _run_skopeo(source, registries, ("inspect", "--raw", "--no-creds"), _TIMEOUT_SECONDS)
        errors = done.stderr.decode(errors="replace")
        return bool(done.returncode and REGISTRY_DENIED.search(errors) and not _LOCAL_FILE.search(errors))
    return False


def tags(repository: str, registries: Mapping[str, Registry], *, timeout: int = LISTING_SECONDS) -> list[str]:
    """Fetch the tags of a repository such as `docker.io/library/nginx`. Raises `RegistryError`."""
    response = _query_registry(repository, registries, "list-tags", timeout=timeout)
    return list(_parse_response(repository, response).get("Tags") or ())


def _parse_response(name: str, blob: bytes) -> dict[str, Json]:
    try:
        document = json.loads(blob)
    except ValueError:
        document = None
    if not isinstance(document, dict):
        raise RegistryError(f"{registry_of(name)} did not return a valid registry response")
    return document


def _query_registry(
    image: str, registries: Mapping[str, Registry], *arguments: str, timeout: int = _TIMEOUT_SECONDS
) -> bytes:
    """Return skopeo's output for `image`, using any mirror and, if refused, the mesh's credential."""
    own, _, rest = image.partition("/")
    spec, private_errors = registries.get(own, Registry()), ""
    if isinstance(spec, RegistryWithLogin) and spec.addresses and (login := spec.login()):
        plain_http = (*arguments, "--tls-verify=false")
        for address in spec.addresses:
            with suppress(RegistryError):
                done = _run_skopeo_with_login(f"{address}/{rest}", registries, plain_http, timeout, login)
                if done.returncode == 0:
                    return done.stdout
                private_errors = done.stderr.decode(errors="replace")
    name = f"{spec.mirror or own}/{rest}"
    host, done, login = registry_of(name), _run_skopeo(name, registries, arguments, timeout), None
    if _may_succeed_with_login(done) and isinstance(spec, RegistryWithLogin) and (login := spec.login()):
        done = _run_skopeo_with_login(name, registries, arguments, timeout, login)
    if done.returncode == 0:
        return done.stdout
    errors = done.stderr.decode(errors="replace").strip()
    if _MALFORMED in errors:
        raise RegistryError(f"`{image}` is not a valid image name; use lower case, as in docker.io/a/b:1.2")
    if local := _LOCAL_FILE.search(errors):
        cause = local[0].replace('\\"', '"')
        raise RegistryError(
            f"{SKOPEO} cannot use a local file ({cause}){_origin(registries)}; repair or remove it"
        )
    if REGISTRY_RATE_LIMITED.search(errors):
        raise _rate_limit_error(host, registries, has_used_login=login is not None)
    if REGISTRY_DENIED.search(errors):
        why = f"{name} is private or does not exist"
        if spec.assignment:
            why = (
                f"{host} needs a login; `gitmesh reveal {spec.assignment}.read` shows the password of `read`"
            )
        elif login is not None and spec.credential:
            why += f"; the mesh's credential `{spec.credential}` was also rejected"
        elif spec.credential is not None:
            # A clone alone must not give access to the mesh's secrets.
            why += (
                f"; the mesh's credential `{spec.credential}` is only available after a node pulls with it, "
                "and if you have root SSH access to the vault's node; log in with your own account, or "
                f"request the credential with `gitmesh reveal mesh@NODE.{spec.credential}`"
            )
        if isinstance(registries, RemoteRegistries):
            why += f"{_origin(registries)}; to use your own account, first install {SKOPEO} on this machine"
        raise RegistryError(why, f"{SKOPEO} login {host}")
    if _UNKNOWN.search(errors) or _UNKNOWN.search(private_errors):
        raise MissingImageError(f"{name} does not exist{_origin(registries)}")
    # skopeo prints a chain of errors with the root cause last.
    cause = (_MESSAGE.findall(errors) or [errors])[-1].rpartition(": ")[2]
    fix = "check the network or set a mirror in mesh.yaml"
    if "x509: certificate signed by unknown authority" in errors:
        fix = f"to trust a private authority, save its certificate as /etc/containers/certs.d/{host}/ca.crt"
    if spec.assignment and private_errors:
        fix = f"its private address failed too, so check `gitmesh status {spec.assignment}`"
    elif isinstance(registries, RemoteRegistries):
        fix = f"install {SKOPEO} on this machine or, on {registries.node}, {fix}"
    symptom = f"cannot query {host} ({cause}){_origin(registries)}"
    raise RegistryDownError(symptom, fix) if _DOWN.search(errors) else RegistryError(f"{symptom}; {fix}")


def _may_succeed_with_login(done: subprocess.CompletedProcess[bytes]) -> bool:
    """Return whether skopeo was denied or limited. An account has a larger allowance than an address."""
    errors = done.stderr.decode(errors="replace")
    return bool(done.returncode and (REGISTRY_DENIED.search(errors) or REGISTRY_RATE_LIMITED.search(errors)))


def _rate_limit_error(
    host: str, registries: Mapping[str, Registry], *, has_used_login: bool
) -> RateLimitError:
    problem, fix, command = f"the rate limit of {host} is exceeded", "add a login or a mirror", None
    if has_used_login:
        problem, fix = f"{problem}, also with the mesh's login", "wait or add a mirror"
    elif not isinstance(registries, RemoteRegistries):
        command = f"{SKOPEO} login {host}"
    guide = "see `gitmesh help update-images rate-limits`"
    return RateLimitError(f"{problem}{_origin(registries)}; {fix} ({guide})", command)


def _origin(registries: Mapping[str, Registry]) -> str:
    """Return the words that name the machine of a failed query, unless it is this one."""
    return f"; the query ran on {registries.node}" if isinstance(registries, RemoteRegistries) else ""


def _run_skopeo_with_login(
    name: str, registries: Mapping[str, Registry], arguments: Sequence[str], timeout: int, login: Secret
) -> subprocess.CompletedProcess[bytes]:
    """Run skopeo with credentials on stdin, keeping them out of arguments and files."""
    auths = {registry_of(name): {"auth": base64.b64encode(login.reveal()).decode()}}
    return _run_skopeo(
        name,
        registries,
        (*arguments, "--authfile=/dev/stdin"),
        timeout,
        json.dumps({"auths": auths}).encode(),
    )


def _run_skopeo(
    name: str, registries: Mapping[str, Registry], arguments: Sequence[str], timeout: int, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    command = [SKOPEO, *arguments, f"docker://{name}"]
    # A proxy would see the login of an unencrypted request.
    is_plain = "--tls-verify=false" in arguments
    env = os.environ | {"NO_PROXY": "*"} if is_plain else None
    try:
        if isinstance(registries, RemoteRegistries):
            return registries.run(
                ["env", "NO_PROXY=*", *command] if is_plain else command, stdin, timeout=timeout
            )
        return subprocess.run(
            command, input=stdin, env=env, capture_output=True, timeout=timeout, check=False
        )
    except subprocess.TimeoutExpired:
        late = f"{registry_of(name)} did not respond within {timeout} seconds"
        raise RegistryDownError(f"{late}{_origin(registries)}") from None
