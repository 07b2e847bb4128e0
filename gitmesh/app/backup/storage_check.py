"""Test backup storage from this machine or, if that fails, from a node, which may have better access."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

import msgspec
from msgspec import Struct

from gitmesh.app.backup.probe import ForbiddenError, probe_storage, split_s3_url
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.remote.access import Route, route_in
from gitmesh.app.remote.ssh import NO_PROMPTS, gitmesh_words, run_as_root
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.model.backup import BackupSettings
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage
from gitmesh.host.node.home import SERVICE
from gitmesh.host.node.programs import has_systemd, run
from gitmesh.trust.secret import Secret

_MAX_NODES = 3
_NODE_SECONDS = 180


class _Request(Struct, frozen=True):
    url: str
    host_key: str
    s3_region: str
    s3_lookup: str


class _Result(Struct, frozen=True):
    error: str | None
    is_unreachable: bool = False
    is_forbidden: bool = False
    is_versioned: bool | None = None


def check_storage(checkout: Checkout, settings: BackupSettings, credential: Secret) -> bool:
    """Raise `CommandError` if the storage is unusable. Warn and return False if no test was possible.

    Also warn if a node could delete the backups for good.
    """
    result = _test_storage(checkout, settings, credential)
    if not (settings.append_only or result.is_versioned):
        warn("\n".join(_deletion_notice(settings.url, is_known=result.is_versioned is not None)))
    return result.error is None


def _deletion_notice(url: str, *, is_known: bool) -> Iterator[str]:
    risk = "a compromised node could delete every backup of every service, and the mesh's own"
    if not url.startswith("s3:"):
        yield f"warning: unless the storage keeps snapshots, {risk}"
        yield "  schedule snapshots there, or use `rest-server --append-only` and pass --append-only"
        return
    location = split_s3_url(url)
    endpoint, bucket = f"{location.scheme}://{location.netloc}", location.path.strip("/").partition("/")[0]
    command = ["aws", "s3api", "put-bucket-versioning", "--endpoint-url", endpoint, "--bucket", bucket]
    if is_known:
        yield f"warning: the bucket {bucket} has no versioning, so {risk}"
    else:
        yield f"warning: could not check whether the bucket {bucket} has versioning; without it, {risk}"
    yield "  gitmesh changes no setting of a bucket; with an administrator's key:"
    yield f"  1. {shlex.join(command)} --versioning-configuration Status=Enabled"
    yield "  2. add a lifecycle rule that expires noncurrent versions after 30 days, and no current objects"
    yield "  3. deny the nodes' key s3:DeleteObjectVersion, s3:PutBucketVersioning and"
    yield "     s3:PutLifecycleConfiguration"


def _test_storage(checkout: Checkout, settings: BackupSettings, credential: Secret) -> _Result:
    """Return the result, which has an error only if the test may have failed because of where it ran."""
    request = _Request(settings.url, settings.host_key, settings.s3_region, settings.s3_lookup)
    result = _probe_here(request, credential)
    if result.error is None:
        return result
    warn(f"the storage test failed on this machine, so trying a node: {result.error}")
    if on_node := _probe_on_node(checkout, request, credential):
        result = on_node
    elif result.is_unreachable or result.is_forbidden:  # the storage may admit only the nodes
        warn("warning: the storage is untested, because no node could run the test over SSH")
        return result
    if result.error is None:
        return result
    suspect = "the URL" if result.is_unreachable else "the URL, the credential and its permissions"
    raise CommandError(f"cannot use {settings.url}: {result.error}\nthe mesh is unchanged; check {suspect}")


def answer_probe(message: bytes) -> bytes:
    """Run the test that another machine requests with a line of JSON, followed by the credential."""
    line, _, credential = message.partition(b"\n")
    result = _probe_here(msgspec.json.decode(line, type=_Request), Secret(credential))
    if result.is_unreachable and _pull_has_network_settings():
        raise CommandError(f"the test cannot use the proxy or certificate settings of {SERVICE}")
    return msgspec.json.encode(result)


def _pull_has_network_settings() -> bool:
    if not has_systemd(Path("/")):
        return False
    settings = run("systemctl", "show", "--property=Environment", SERVICE).stdout
    settings += run("systemctl", "show-environment").stdout
    return "_proxy=" in settings.lower() or "SSL_CERT_" in settings


def _probe_here(request: _Request, credential: Secret) -> _Result:
    try:
        is_versioned = probe_storage(BackupStorage(credential=credential, **msgspec.structs.asdict(request)))
    except BackupError as error:
        return _Result(str(error), error.cause is BackupCause.UNREACHABLE, isinstance(error, ForbiddenError))
    return _Result(None, is_versioned=is_versioned)


def _probe_on_node(checkout: Checkout, request: _Request, credential: Secret) -> _Result | None:
    """Return the result from the first node that can run the test."""
    words = gitmesh_words(["backup run", "--probe"])
    message = msgspec.json.encode(request) + b"\n" + credential.reveal()
    for route in islice(_node_routes(checkout), _MAX_NODES):
        with suppress(CommandError, subprocess.TimeoutExpired, msgspec.DecodeError):
            done = run_as_root(route, words, message, options=NO_PROMPTS, timeout=_NODE_SECONDS)
            last_line = done.stdout.strip().rpartition(b"\n")[2]  # a login script may print a greeting
            return msgspec.json.decode(last_line, type=_Result)
    return None


def _node_routes(checkout: Checkout) -> Iterator[Route]:
    """Yield the routes to the nodes that will receive the credential anyway."""
    for node in checkout.mesh.nodes.values():
        if node.keys and is_trusted(checkout.mesh, node.name):
            yield route_in(checkout, node.name)
