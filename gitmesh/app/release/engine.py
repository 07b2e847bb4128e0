"""Build and push an image with the workstation's podman or Docker, whose output goes to standard error."""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.log import warn
from gitmesh.app.release.build_record import options_label
from gitmesh.app.release.build_secrets import secret_options
from gitmesh.app.release.dockerfile import newer_syntax
from gitmesh.app.release.push_login import CI_VARIABLES, private_config
from gitmesh.app.release.short_names import docker_hub_by_default
from gitmesh.app.release.source import BuildSource
from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.mesh import image_architecture
from gitmesh.images.registry import RemoteImage, describe_image
from gitmesh.text.decoding import decode_utf8
from gitmesh.text.program_errors import REGISTRY_DENIED, compile_phrases
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and
from gitmesh.trust.secret import Secret

ENGINES = ("docker", "podman")
"""In the order of preference. A Dockerfile may rely on Docker's extensions."""
_REMOTE_SECRETS_SINCE = (5, 8, 2)
"""Earlier clients send a secret under its absolute path too, where `COPY .` finds it."""
_STDERR = 2
_PROBE_SECONDS = 30
_CONNECT_SECONDS = 5
_PUSHED_DIGEST = re.compile(r"digest: (sha256:[0-9a-f]{64})")
_UNTRUSTED = compile_phrases(r"x509: \S+")
_EMULATORS = Path("/proc/sys/fs/binfmt_misc")
_QEMU_NAMES = {"amd64": "x86_64", "arm64": "aarch64"}


class PushDeniedError(CommandError):
    """The registry rejected the login, or its user may not push."""


class RegistryUnreachableError(CommandError):
    """The registry accepts no connection from this machine."""


class UnreportedDigestError(CommandError):
    """The push succeeded, but the engine did not name its digest. podman 4.3's remote client never does."""


class BuiltImage(Struct, frozen=True):
    """An image in the engine's storage. The digest in its `facts` is its ID, not that of a registry."""

    id: str
    tag: str
    facts: RemoteImage


class BuildEngine(Struct, frozen=True):
    """The program `name`, one of `ENGINES`. Its methods raise CommandError."""

    name: str

    def build(self, source: BuildSource, service: str, architecture: str) -> BuiltImage:
        """Build with the operator's own configuration and logins, and without the push login."""
        is_remote = bool(source.secrets) and self._is_remote_podman()
        if is_remote:
            self._require_client_for_secrets()
        local_name = f"localhost/gitmesh/{service}:{source.label}"
        options = [f"--platform=linux/{architecture}", f"--file={source.dockerfile}", f"--tag={local_name}"]
        options += [f"--build-arg={each}" for each in source.arguments]
        options += [f"--label={options_label(source)}", *["--no-cache"] * source.no_cache]
        if source.stage:
            options.append(f"--target={source.stage}")
        if self.name == "podman":
            options.append("--format=docker")  # the default format drops HEALTHCHECK and SHELL
        elif self._uses_buildx():
            options.append("--load")  # or a builder in a container leaves an earlier image under the name
        # An attestation has the time of its build, so an unchanged image would get a new digest.
        settings = {"BUILDX_NO_DEFAULT_ATTESTATIONS": "1", **_environment()}
        if source.secrets:
            settings.setdefault("DOCKER_BUILDKIT", "1")  # Docker's legacy builder has no secrets
        for secret in source.secrets:
            settings.pop(secret.variable, None)
        short_names: AbstractContextManager[dict[str, str]]
        short_names = docker_hub_by_default() if self.name == "podman" else nullcontext({})
        with secret_options(source, is_remote=is_remote) as secrets, short_names as search:
            command = ["build", *options, *secrets, str(source.folder)]
            done = self._run(command, settings | search, stdout=_STDERR)
        if done.returncode:
            raise _build_error(architecture, self._syntax_hint(source))

        (document,) = json.loads(self._output("image", "inspect", local_name))
        if document["Architecture"] != architecture:
            raise CommandError(
                f"the build produced an image for {document['Architecture']}, but the node needs "
                f"{architecture}; nothing was pushed\n"
                f"use a base image that exists for {architecture}, and no --platform in the last FROM"
            )
        image_id = document["Id"].removeprefix("sha256:")
        config = document.get("Config") or {}
        if health := document.get("Healthcheck"):  # podman lists it beside the configuration
            config["Healthcheck"] = health
        facts = describe_image(f"sha256:{image_id}", {"config": config}, [architecture])
        return BuiltImage(image_id, source.tag(image_id), facts)

    def _is_remote_podman(self) -> bool:
        question = ["info", "--format={{.Host.ServiceIsRemote}}"]
        return self.name == "podman" and self._ask(question) != "false"

    def _require_client_for_secrets(self) -> None:
        """Refuse a remote client unless its version is known to keep secrets out of the image."""
        version = re.match(r"(\d+)\.(\d+)\.(\d+)", self._ask(["version", "--format={{.Client.Version}}"]))
        if not version or tuple(map(int, version.groups())) < _REMOTE_SECRETS_SINCE:
            raise RefusedError(
                f"before version {'.'.join(map(str, _REMOTE_SECRETS_SINCE))}, a remote podman, as on a Mac, "
                "may copy a build secret into the image; nothing was built\n"
                "update podman, pass --engine docker, or release from Linux or CI"
            )

    def _ask(self, question: Sequence[str]) -> str:
        return self._run(question, _environment(), stdout=subprocess.PIPE).stdout.strip()

    def _syntax_hint(self, source: BuildSource) -> str:
        """Return a line about syntax that this engine may lack, or ""."""
        used = join_with_and(newer_syntax(decode_utf8(source.dockerfile.read_bytes())))
        if used and self.name == "podman":
            fix = (
                "which an older podman lacks; if the error is about that, upgrade it or pass --engine docker"
            )
            return f"\n{source.dockerfile.name} uses {used}, {fix}"
        if used and not self._uses_buildx():
            return f"\n{source.dockerfile.name} uses {used}, for which Docker needs its plugin buildx"
        return ""

    def push(self, image: BuiltImage, reference: str, login: Secret | None) -> str:
        """Push to `REPOSITORY:TAG`, and return the digest that the engine uploaded."""
        host = registry_of(reference)
        with private_config(host, login) as folder:
            push = self._push_with_podman if self.name == "podman" else self._push_with_docker
            digest, output = push(image, reference, folder, has_login=login is not None)
        if digest is None:
            raise self._push_error(reference, output)
        return digest

    def _push_error(self, reference: str, output: str) -> CommandError:
        """Return the error with the fix for the cause that the engine's `output` names."""
        host, problem = registry_of(reference), f"{self.name} could not push {reference}"
        if _UNTRUSTED.search(output):
            authorities = f"/etc/{'containers' if self.name == 'podman' else 'docker'}/certs.d/{host}/ca.crt"
            return CommandError(
                f"{problem}, because it does not trust the registry's certificate\n"
                f"if that has a private authority, save it as {authorities}"
            )
        if REGISTRY_DENIED.search(output):
            login = f"{self.name} login {host}"
            return PushDeniedError(f"{problem}, because the registry denied access", login)
        if why := _why_unreachable(host):
            return RegistryUnreachableError(f"{problem}, and this machine cannot connect to {host}: {why}")
        return CommandError(f"{problem}; see its error above")

    def _push_with_podman(
        self, image: BuiltImage, reference: str, folder: Path, *, has_login: bool
    ) -> tuple[str | None, str]:
        digest_file = folder / "pushed-digest"
        options = [f"--digestfile={digest_file}", *[f"--authfile={folder / 'config.json'}"] * has_login]
        code, output = self._relay(["push", *options, image.id, reference], _environment())
        digest = digest_file.read_text().strip() if digest_file.exists() else ""
        if not (code or digest):
            raise UnreportedDigestError(f"podman pushed {reference}, but did not report its digest")
        return None if code else digest, output

    def _push_with_docker(
        self, image: BuiltImage, reference: str, folder: Path, *, has_login: bool
    ) -> tuple[str | None, str]:
        self._output("tag", image.id, reference)
        settings = _environment()
        if has_login:
            settings["DOCKER_CONFIG"] = str(folder)
            settings.pop("DOCKER_AUTH_CONFIG", None)
        code, output = self._relay(["push", reference], settings)
        digests = _PUSHED_DIGEST.findall(output)
        return digests[-1] if digests and not code else None, output

    def _relay(self, arguments: Sequence[str], settings: Mapping[str, str]) -> tuple[int, str]:
        """Show the engine's output as it arrives, and return it with the exit code."""
        lines, command = [], [self.name, *arguments]
        with subprocess.Popen(
            command, env=settings, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace"
        ) as process:
            try:
                for line in process.stdout or ():
                    warn(safe(line.rstrip()))
                    lines.append(line)
            except BaseException:
                process.kill()
                raise
        return process.returncode, "".join(lines)

    def _uses_buildx(self) -> bool:
        """Return whether `docker build` has the option --load, which the legacy builder rejects."""
        command = [self.name, "build", "--help"]
        usage = subprocess.run(command, env=_environment(), capture_output=True, check=False)
        return b" --load " in usage.stdout

    def _output(self, *arguments: str) -> str:
        done = self._run(arguments, _environment(), stdout=subprocess.PIPE)
        if done.returncode:
            raise CommandError(f"{self.name} cannot find the image that it built; see its error above")
        return done.stdout

    def _run(
        self, arguments: Sequence[str], settings: Mapping[str, str], *, stdout: int
    ) -> subprocess.CompletedProcess[str]:
        command = [self.name, *arguments]
        return subprocess.run(command, env=settings, stdout=stdout, errors="replace", check=False)


def find_engine(requested: str | None) -> BuildEngine:
    """Return the requested engine, or else the first one that works. Raises CommandError."""
    problems = []
    for name in [requested] if requested else ENGINES:
        if shutil.which(name) is None:
            problems.append(f"{name} is not installed")
            continue
        try:
            probe = subprocess.run(
                [name, "version"], capture_output=True, errors="replace", timeout=_PROBE_SECONDS, check=False
            )
        except subprocess.TimeoutExpired:
            problems.append(f"{name} does not respond")
            continue
        if probe.returncode == 0:
            # The package podman-docker installs podman under both names.
            return BuildEngine("podman" if re.match(r"Client:\s+Podman", probe.stdout) else name)
        cause = probe.stderr.strip().rpartition("\n")[2]
        problems.append(f"{name} does not work: {cause}")
    listed = "".join(f"\n  {each}" for each in problems)
    raise CommandError(f"cannot build on this machine:{listed}\ninstall or start podman or Docker")


def _why_unreachable(host: str) -> str:
    """Return why the registry accepts no connection, or "" if it does or a proxy may reach it."""
    if os.environ.get("HTTPS_PROXY") or os.environ.get("https_proxy"):
        return ""
    address = urlsplit(f"//{host}")
    try:
        with socket.create_connection((address.hostname, address.port or 443), _CONNECT_SECONDS):
            return ""
    except (OSError, ValueError) as error:
        return str(error)


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if name not in CI_VARIABLES}


def _build_error(architecture: str, hint: str) -> CommandError:
    problem = f"the build failed, so nothing was pushed or deployed; see the error above{hint}"
    own = image_architecture(platform.machine())
    emulator = _EMULATORS / f"qemu-{_QEMU_NAMES.get(architecture, architecture)}"
    if own == architecture or emulator.exists():
        return CommandError(problem)
    needs = f"{problem}\nthis machine is {own} and the node is {architecture}, so RUN steps need emulation"
    if sys.platform == "linux":
        return CommandError(f"{needs}, which is not installed", "sudo apt-get install qemu-user-static")
    return CommandError(
        f"{needs}\nafter `exec format error`, enable Rosetta or QEMU in the engine's virtual machine"
    )
