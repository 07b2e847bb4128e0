"""Find the `.env` files, git histories and secret files that a build could copy into its image."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.credential_forms import find_credentials
from gitmesh.app.errors import RefusedError
from gitmesh.app.release.dockerfile import Copy, read_stages
from gitmesh.app.release.source import BuildSource
from gitmesh.app.workspace.local_git import git_output, has_uncommitted
from gitmesh.composefile.read.load import read_lone_env_file
from gitmesh.core.model.wording import first_and_more
from gitmesh.repo.git.run import query_git
from gitmesh.text.decoding import decode_utf8

_PRIVATE = re.compile(r"\.(git|envrc|netrc|pypirc|env(\..+)?)|.+\.(env|key)|id_(rsa|ecdsa|ed25519)")
_SAMPLE = re.compile(r"(^|[._-])(example|sample|template|dist)(\.env)?$")
_NPM_LOGIN = re.compile(r"""^[^#;\n]*_(auth|authToken|password)\s*=[ "']*[^\s"'$]""", re.MULTILINE)
_DEPENDENCIES = ("node_modules", ".venv")
_GLOB_PART = re.compile(r"\*\*/?|\[[^\]]+\]|\\.|.")
_GLOB_MEANINGS = {"**/": "(.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}


class _IgnoreRule(Struct, frozen=True):
    pattern: str
    is_exception: bool


def private_file_warning(source: BuildSource, engine: str, secret_files: Sequence[Path] = ()) -> str | None:
    """Return a warning if the Dockerfile copies private files that the engine's ignore file lets through."""
    exposed: dict[str, str] = {}
    fixes = []
    for ignore_file in _find_ignore_files(source, engine):
        if found := _exposed_paths(source, ignore_file, secret_files):
            exposed |= found
            patterns = sorted({f"`{each}`" for each in found.values()})
            fixes.append(f"add {' and '.join(patterns)} to {ignore_file}")
    if not exposed:
        return None
    return (
        f"{first_and_more(list(exposed))} could enter the image, "
        f"where anyone who can pull it can read secrets; {', and '.join(fixes)}"
    )


def refuse_secret_files(source: BuildSource, engine: str, secret_files: Sequence[Path]) -> None:
    """Raise RefusedError if the image would contain one of `secret_files`, whichever builder runs."""
    ignore_files = _find_ignore_files(source, engine)
    received = [
        set(_secret_paths(source.folder, secret_files, _read_rules(each) if each.is_file() else []))
        for each in ignore_files
    ]
    if copied := sorted(path for path in set.intersection(*received) if _reaches_image(source, path)):
        raise RefusedError(
            f"the image would contain the secrets in {first_and_more(copied)}; nothing was built or pushed\n"
            f"add {' and '.join(f'`{each}`' for each in copied)} to {' and '.join(map(str, ignore_files))}, "
            "or keep the secrets outside the build directory"
        )


def discount_unused_files(source: BuildSource) -> BuildSource:
    """Return the source as committed if its only changes are untracked files that no build uses."""
    if not source.is_uncommitted:
        return source
    folder, dockerfile = source.folder, source.dockerfile
    edited = git_output(folder, "--no-optional-locks", "status", "--porcelain", "-uno", "--", ".")
    if edited or has_uncommitted(dockerfile.parent, dockerfile.name):
        return source
    untracked = os.fsdecode(query_git(folder, "ls-files", "--others", "--exclude-standard", "-z").stdout)
    return replace(source, is_uncommitted=any(used_paths(source, untracked.split("\0")[:-1])))


def used_paths(source: BuildSource, paths: Sequence[str]) -> Iterator[str]:
    """Yield those of the context's `paths` that the build may use, whichever engine runs it."""
    dockerfile = decode_utf8(source.dockerfile.read_bytes())
    # A mount reads the context without COPY, and so may the ONBUILD steps of a base image.
    copied = ["**"] if "--mount" in dockerfile else _copied_patterns(dockerfile) or ["**"]
    ignore_files = {each for engine in ("docker", "podman") for each in _find_ignore_files(source, engine)}
    rule_sets = [_read_rules(each) if each.is_file() else [] for each in ignore_files]
    for path in paths:
        # Git lists another repository as one folder, of which the build may copy a part.
        wants = _may_match_inside if path.endswith("/") else _matches
        is_wanted = any(wants(each, path) for each in copied)
        is_received = is_wanted and any(not _is_ignored(path, rules) for rules in rule_sets)
        if is_received or source.folder / path in (source.dockerfile, *ignore_files):
            yield path


def holds_credentials(variable_file: Path, public: Container[str]) -> bool:
    """Return whether a `.env` file has a clear credential. A build may need one that has only settings."""
    variables = read_lone_env_file(variable_file, [])
    found = (find_credentials(name, value.text) for name, value in variables.items() if name not in public)
    return any(each.is_clear for credentials in found for each in credentials)


def _exposed_paths(source: BuildSource, ignore_file: Path, secret_files: Sequence[Path]) -> dict[str, str]:
    """Return the private paths that are copied despite `ignore_file`, each with a pattern to exclude it."""
    rules = _read_rules(ignore_file) if ignore_file.is_file() else []
    copied = _copied_patterns(decode_utf8(source.dockerfile.read_bytes()))
    exclusions = {path: path for path in _secret_paths(source.folder, secret_files, rules)}
    exclusions |= {path: f"**/{posixpath.basename(path)}" for path in _private_paths(source.folder, rules)}
    return {path: each for path, each in exclusions.items() if any(_matches(one, path) for one in copied)}


def _find_ignore_files(source: BuildSource, engine: str) -> list[Path]:
    """Return each file that the engine may choose, or the one to create.

    BuildKit prefers the file beside the Dockerfile, but Docker's legacy builder reads only the context's.
    """
    names = (".containerignore", ".dockerignore") if engine == "podman" else (".dockerignore",)
    candidates = [Path(f"{source.dockerfile}{name}") for name in names]
    candidates += [source.folder / name for name in names]
    preferred = next((each for each in candidates if each.is_file()), candidates[-1])
    return [preferred] if engine == "podman" else list(dict.fromkeys((preferred, candidates[-1])))


def _read_rules(file: Path) -> list[_IgnoreRule]:
    lines = decode_utf8(file.read_bytes()).splitlines()
    texts = [line.strip() for line in lines if line.strip() and not line.startswith("#")]
    return [_IgnoreRule(_normalise(text.removeprefix("!").strip()), text.startswith("!")) for text in texts]


def _copied_patterns(dockerfile: str) -> list[str]:
    """Return the sources of COPY and ADD in all stages. In doubt, the result matches everything."""
    if "type=bind" in dockerfile:
        return ["**"]
    copies = (each for stage in read_stages(dockerfile) for each in stage.steps if isinstance(each, Copy))
    patterns = [_normalise(one) for each in copies if each.origin is None for one in each.sources]
    return ["**" if each in ("", ".") or "$" in each else each for each in patterns]


def _reaches_image(source: BuildSource, path: str) -> bool:
    """Return whether COPY and ADD certainly take the context's `path` into the stage that is pushed."""
    holds: dict[str, set[str]] = {}
    was_copied: dict[str, bool] = {}
    last = ""
    for number, stage in enumerate(read_stages(decode_utf8(source.dockerfile.read_bytes()))):
        places, in_layer = set(holds.get(stage.base, ())), was_copied.get(stage.base, False)
        for step in stage.steps:
            if isinstance(step, Copy):
                available = {path} if step.origin is None else holds.get(step.origin, set())
                copied = {each for place in available for each in _destinations(step, place)}
                places, in_layer = places | copied, in_layer or bool(copied)
            elif step.may_remove(path):  # later stages cannot copy it, but its layer remains
                places = set()
        last = str(number)
        for name in (last, stage.name or last):
            holds[name], was_copied[name] = places, in_layer
    return was_copied.get((source.stage or last).lower(), False)


def _destinations(copy: Copy, path: str) -> Iterator[str]:
    """Yield the paths in the stage at which `copy` puts the file `path`."""
    parts = path.split("/")
    if any(_matches(f"**/{_normalise(each)}", path) for each in copy.excluded):
        return
    for pattern in map(_normalise, copy.sources):
        depths = (n for n in range(1, len(parts) + 1) if _matches(pattern, "/".join(parts[:n])))
        depth = 0 if pattern in ("", ".") else next(depths, None)
        if depth is not None:
            below = parts[depth:] or (parts[-1:] if copy.is_into_folder else [])
            yield _normalise(posixpath.join(copy.destination, *below))


def _secret_paths(context: Path, files: Sequence[Path], rules: Sequence[_IgnoreRule]) -> Iterator[str]:
    """Yield those of `files` that the engine receives. It copies a link without its target."""
    for file in map(Path.resolve, files):
        if file.is_relative_to(context):
            path = file.relative_to(context).as_posix()
            if not _is_ignored(path, rules):
                yield path


def _private_paths(context: Path, rules: Sequence[_IgnoreRule]) -> Iterator[str]:
    """Yield the private paths that the engine receives, relative to the build context."""
    has_exceptions = any(rule.is_exception for rule in rules)
    for folder, subfolders, files in os.walk(context):
        paths = {name: Path(folder, name).relative_to(context).as_posix() for name in (*subfolders, *files)}
        private = sorted(name for name in paths if _is_private(folder, name))
        yield from (paths[name] for name in private if not _is_ignored(paths[name], rules))
        subfolders[:] = [
            name
            for name in sorted(subfolders)
            if name not in (*private, *_DEPENDENCIES)
            if has_exceptions or not _is_ignored(paths[name], rules)
        ]


def _is_private(folder: str, name: str) -> bool:
    if name == ".npmrc":  # most have only settings, which the build needs
        with suppress(OSError):
            return _NPM_LOGIN.search(Path(folder, name).read_text(errors="replace")) is not None
    return _PRIVATE.fullmatch(name) is not None and _SAMPLE.search(name) is None


def _is_ignored(path: str, rules: Sequence[_IgnoreRule]) -> bool:
    """Apply the last matching rule. Unlike in .gitignore, every pattern starts at the context's root."""
    return next((not rule.is_exception for rule in reversed(rules) if _matches(rule.pattern, path)), False)


def _matches(pattern: str, path: str) -> bool:
    """Return whether the pattern matches the path or one of its parent directories."""
    expression = _compile(pattern)
    return bool(expression and expression.fullmatch(path))


def _may_match_inside(pattern: str, folder: str) -> bool:
    """Return whether the pattern may match anything in `folder`, which ends in a slash."""
    leading = "/".join(pattern.split("/")[: folder.count("/")])
    return "**" in leading or _matches(leading, folder)


@cache  # a sparse checkout can have a path for most files of a large repository
def _compile(pattern: str) -> re.Pattern[str] | None:
    expression = "".join(map(_translate, _GLOB_PART.findall(pattern)))
    try:
        return re.compile(f"{expression}(/.*)?")
    except re.error:  # the engine reports an invalid pattern
        return None


def _translate(part: str) -> str:
    if part.startswith("[") and part.endswith("]"):
        return part
    return _GLOB_MEANINGS.get(part) or re.escape(part[-1])


def _normalise(pattern: str) -> str:
    return posixpath.normpath(pattern).lstrip("/")
