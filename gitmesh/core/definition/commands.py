"""Detect commands and scripts of a module that will not run as intended."""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.controller_job import is_controller, is_deploy
from gitmesh.core.model.mesh import Container, Module
from gitmesh.core.model.reference import with_placeholders
from gitmesh.core.model.refusal import At, Code, Fix, Flaw
from gitmesh.core.model.wording import split_command_hint

_SHELL = re.compile(r"(?:\S*/)?(?:a|ba|da|k|z)?sh")
_SHELL_COMMAND_FLAG = re.compile(r"-[a-z]*c[a-z]*")
_NEEDS_NO_QUOTES = re.compile(r"[\w./-]+")


def command_flaws(module: Module) -> Iterator[Flaw]:
    """Yield flaws for ignored arguments, deploy jobs without a sandbox, and CRLF scripts."""
    yield from _unsandboxed_deploy_flaws(module)
    for container in module.runs:
        yield from _ignored_argument_flaws(module, container)
        yield from _unsplit_command_flaws(module, container)
        for part in container_parts(container):
            for path, content in part.of.files.items():
                for suffix, source in content.source_files.items():
                    yield from _crlf_flaws(module, source, with_placeholders(path) + suffix)


def _command_line(container: Container) -> list[str]:
    return [with_placeholders(each) for each in (*container.entrypoint, *container.command)]


def _unsandboxed_deploy_flaws(module: Module) -> Iterator[Flaw]:
    for job in module.jobs.values():
        words = _command_line(job.spec)
        if job.where == "host" and is_deploy(words) and not is_controller(words):
            refusal = module_refusal(
                module,
                Code.HOST_PATH_EXPOSED,
                f"with these arguments, the job `{job.name}` deploys without a sandbox and can access the "
                "whole node",
                job.at.child("host"),
                "pass only `--if-changed`, `--wait`, `--format` and `--restored` to `gitmesh deploy`, "
                "as literal arguments",
                "or add your own sandbox to the job's service with `systemctl edit`",
            )
            yield Flaw(refusal, False)


def _ignored_argument_flaws(module: Module, container: Container) -> Iterator[Flaw]:
    """Yield a flaw if `sh -c` is given extra arguments that its script never reads.

    If the script is only the name of another shell, nothing runs and the exit code is 0.
    """
    words = _command_line(container)
    if len(words) < 4 or not (_SHELL.fullmatch(words[0]) and _SHELL_COMMAND_FLAG.fullmatch(words[1])):
        return
    script = words[2]
    if script.startswith("-") or re.search(r"\$\{?[0-9@*]", script):
        return
    empty = _SHELL.fullmatch(script) is not None
    lost = "that argument is a shell without a script" if empty else "the remaining arguments are ignored"
    refusal = module_refusal(
        module,
        Code.COMMAND_IGNORED,
        f"the command of `{container.name}` starts with `sh -c`, which runs only the next argument: {lost}",
        container.place("command" if container.command else "entrypoint"),
        "pass the whole script as one argument: `entrypoint: [sh, -c]` and `command: ['SCRIPT']`",
    )
    yield Flaw(refusal, empty)


def _unsplit_command_flaws(module: Module, container: Container) -> Iterator[Flaw]:
    """Yield a warning for a space in the program's name. An image's own entrypoint may accept that."""
    words = _command_line(container)
    if not words or " " not in words[0] or words[0].startswith("-"):
        return
    key = "entrypoint" if container.entrypoint else "command"
    refusal = module_refusal(
        module,
        Code.COMMAND_IGNORED,
        f"the program name of `{container.name}` contains a space, but list items are never split",
        container.place(key),
        split_command_hint(key, " ".join(map(with_placeholders, container.entrypoint or container.command))),
    )
    yield Flaw(refusal, False)


def _crlf_flaws(module: Module, source: str, path: str) -> Iterator[Flaw]:
    """Yield a flaw if the script `source`, mounted at `path`, has CRLF line endings.

    The kernel and shells treat a carriage return as part of the last word. Other interpreters do not, so
    their scripts fail only if executed directly.
    """
    first = module.sources.get(source, b"").partition(b"\n")[0].decode("utf-8", "replace")
    interpreter = first[2:].split() if first.startswith("#!") else []
    of_shell = any(map(_SHELL.fullmatch, interpreter)) or source.endswith(".sh")
    if not first.endswith("\r") or not (interpreter or of_shell):
        return
    file = f"{module.at.file.rpartition('/')[0]}/{source}"
    refusal = module_refusal(
        module, Code.SCRIPT_CRLF, f"the script `{source}` has CRLF line endings", At(file)
    )
    command = rf"perl -pi -e 's/\r$//' {file}" if _NEEDS_NO_QUOTES.fullmatch(file) else None
    fix = Fix("convert the line endings to LF", command)
    started = any(path in (words[:2] if of_shell else words[:1]) for words in _all_command_lines(module))
    yield Flaw(replace(refusal, answers=(fix,)), started)


def _all_command_lines(module: Module) -> Iterator[list[str]]:
    yield from map(_command_line, module.runs)
    for each in module.provides.values():
        if each.provisioner is not None:
            yield each.provisioner.options.get("command", [])
