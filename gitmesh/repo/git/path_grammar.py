"""The valid paths of a mesh repository, shared by working trees, the index and commits.

Other paths are never read, and refusals suggest a valid path or a fix command. Git alone would accept
arbitrary links and names with line breaks, backslashes or invisible characters.
"""

from __future__ import annotations

import re
import shlex
import unicodedata
from collections.abc import Container, Iterable
from enum import Enum, IntEnum

from msgspec import Struct

from gitmesh.core.model.ids import NAME
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace

DOCUMENT_LIMIT = 256 << 10
"""Maximum bytes of a document, equal to `repo.yaml.strict.MAX_BYTES`."""
SOURCE_LIMIT = 1 << 20
"""Maximum bytes of a module's supporting file."""
SOURCE_DEPTH = 4
"""Maximum path components below a module's directory: three directories and a file."""
IMPORT_RECORD = "imported.yaml"
"""The file in a module's directory that records its last import."""
_NAME = re.compile(NAME)
_HANDED = re.compile(rf"(?:{_NAME.pattern})(?:@{_NAME.pattern}\.{_NAME.pattern})?", re.ASCII)
_COMMON_DOCUMENT = re.compile(rf"(?:nodes|assignments/[^/]+)/(?:{NAME})\.yaml")
"""Nearly every path of a large mesh."""
_DROP_IN = re.compile(r"[a-z0-9][a-z0-9@.-]*", re.ASCII)
_NOTE_OR_BACKUP = re.compile(r"\.yaml\.|\.(?:md|txt)$|^readme$")
"""A note or a backup file, such as `a.yaml.orig`."""
_WRONG_EXTENSION = re.compile(
    rf"(?P<stem>(?:contracts|nodes|spreads|values|assignments/{_NAME.pattern})/(?!readme$){_NAME.pattern})"
    r"(?:\.(?:yam|ymal|yalm|yamll|json|ya?ml\.txt))?"
)
"""A document whose `.yaml` was forgotten or misspelt, or got a `.txt` from an editor."""
_ROOT = re.compile(r"([1-9][0-9]{0,8}|next)\.root", re.ASCII)
_TOP_FILES = ("mesh", "catalogue", "seats", "rotations", "purges", "reveals")
_YAML_FOLDERS = {"contracts": _NAME, "nodes": _NAME, "spreads": _NAME, "values": _NAME, "handed": _HANDED}
_YAML_FOLDERS |= dict.fromkeys(("rotations.d", "purges.d", "reveals.d", "choose.d"), _DROP_IN)
TOP_FOLDERS = (*_YAML_FOLDERS, "modules", "assignments", "trust", "catalogue")
_NAME_RULE = "a name must start with a letter and have at most 63 characters (a-z, 0-9 and inner hyphens)"


class Shape(Enum):
    """The file type of a path."""

    FILE = "a file"
    EXECUTABLE = "an executable file"
    FOLDER = "a directory"
    LINK = "a symbolic link"
    REPOSITORY = "another git repository"
    OTHER = "a special file"


class PathMeaning(IntEnum):
    """The role of a path in a mesh repository."""

    IGNORED = 0
    FOLDER = 1
    DOCUMENT = 2
    SOURCE = 3


LIMITS = {PathMeaning.DOCUMENT: DOCUMENT_LIMIT, PathMeaning.SOURCE: SOURCE_LIMIT}


class PathFault(Struct, frozen=True):
    """The reason why a path is refused, with a valid name (`better`), a fix `command` or `advice`."""

    code: Code
    message: str
    better: str = ""
    command: str = ""
    advice: str = ""


class TreeEntry(Struct, frozen=True):
    path: str
    shape: Shape
    id: str = ""
    size: int = 0


def classify_path(path: str, shape: Shape) -> PathMeaning | PathFault:
    """Return the role or fault of `path`, whose parent directories are already accepted."""
    if shape is Shape.FILE and _COMMON_DOCUMENT.fullmatch(path):
        return PathMeaning.DOCUMENT
    parts = path.split("/")
    if parts[0] == "catalogue" and len(parts) > 1:
        return _classify_catalogue_path(parts, shape)
    return _classify_mesh_path(parts, shape)


def _classify_catalogue_path(parts: list[str], shape: Shape) -> PathMeaning | PathFault:
    if len(parts) == 2:
        return _classify_named_folder(parts[1], shape)
    if parts[2:] == ["seats.yaml"]:
        return _expect_document(shape)
    if parts[2] not in ("contracts", "modules"):
        return PathMeaning.IGNORED
    return _expect_folder(shape) if len(parts) == 3 else _classify_mesh_path(parts[2:], shape)


def _classify_mesh_path(parts: list[str], shape: Shape) -> PathMeaning | PathFault:
    top, *rest = parts
    if not rest:
        return _classify_top_level(top, shape)
    if top in _YAML_FOLDERS:
        return (
            _classify_yaml_file(rest[0], shape, _YAML_FOLDERS[top]) if len(rest) == 1 else PathMeaning.IGNORED
        )
    if top == "trust":
        return _classify_trust_file(rest[0], shape) if len(rest) == 1 else PathMeaning.IGNORED
    if len(rest) == 1:
        return _classify_named_folder(rest[0], shape)
    if top == "assignments":
        return _classify_yaml_file(rest[1], shape, _NAME) if len(rest) == 2 else PathMeaning.IGNORED
    return _classify_module_file(rest[1:], shape)


def _classify_top_level(name: str, shape: Shape) -> PathMeaning | PathFault:
    if name in TOP_FOLDERS:
        return _expect_folder(shape)
    if name == ".sops.yaml":  # read by the sops command
        return _expect_document(shape)
    stem, _, extension = name.partition(".")
    if stem.casefold() in _TOP_FILES and extension.casefold() in ("yaml", "yml"):
        return _expect_document_name(f"{stem.casefold()}.yaml", name, shape)
    if name.casefold() in TOP_FOLDERS and shape is not Shape.FILE:
        return PathFault(Code.FILE_NAME, f"this directory must be named {name.casefold()}", name.casefold())
    return PathMeaning.IGNORED


def _classify_named_folder(name: str, shape: Shape) -> PathMeaning | PathFault:
    """Classify a directory that is named after a module, node or catalogue."""
    if shape in (Shape.FILE, Shape.EXECUTABLE):
        if name.casefold().endswith((".yaml", ".yml")):
            return PathFault(Code.FILE_KIND, "expected a directory, found a YAML file")
        return PathMeaning.IGNORED
    if name.startswith("."):
        return PathMeaning.IGNORED
    if not _NAME.fullmatch(name):
        return PathFault(Code.FILE_NAME, f"invalid directory name: {_NAME_RULE}", _suggest_name(name))
    return _expect_folder(shape)


def _expect_folder(shape: Shape) -> PathMeaning | PathFault:
    if shape is Shape.FOLDER:
        return PathMeaning.FOLDER
    if shape is Shape.REPOSITORY:
        message = "expected a directory, found a submodule; files from other repositories must be vendored"
        return PathFault(Code.FILE_KIND, message)
    return PathFault(Code.FILE_KIND, f"expected a directory, found {shape.value}; links are not followed")


def _classify_yaml_file(name: str, shape: Shape, grammar: re.Pattern[str]) -> PathMeaning | PathFault:
    """Classify a file in a directory of YAML documents, whose stem must match `grammar`."""
    stem, dot, extension = name.rpartition(".")
    if name.startswith("."):
        return PathMeaning.IGNORED
    if not dot or extension.casefold() not in ("yaml", "yml"):
        if (
            grammar is _DROP_IN
            and shape is Shape.FILE
            and grammar.fullmatch(name)
            and not _NOTE_OR_BACKUP.search(name)
        ):
            # Other programs read every file in a drop-in directory, so ignoring this one would go unnoticed.
            return PathFault(Code.FILE_NAME, "the name of a drop-in file must end in .yaml", f"{name}.yaml")
        if _is_printable(name):
            return PathMeaning.IGNORED
        return PathFault(Code.FILE_NAME, "the name contains an unprintable character")
    if not grammar.fullmatch(stem):
        more = (
            "; a handed secret's file is named <name>.yaml or <module>@<node>.<requirement>.yaml"
            if grammar is _HANDED
            else ""
        )
        better = "" if more else _suggest_name(stem, ".yaml")
        return PathFault(Code.FILE_NAME, f"invalid file name: {_NAME_RULE}{more}", better)
    if dot + extension != ".yaml":
        return PathFault(Code.FILE_NAME, f"the file name must end in .yaml, not .{extension}", f"{stem}.yaml")
    return _expect_document(shape)


def _classify_trust_file(name: str, shape: Shape) -> PathMeaning | PathFault:
    if name.endswith(".pub") and _NAME.fullmatch(name.removesuffix(".pub")) and shape is Shape.FILE:
        return PathMeaning.DOCUMENT  # maps public keys to their owner
    if not name.casefold().endswith(".root.json"):
        return PathMeaning.IGNORED
    if not _ROOT.fullmatch(name.removesuffix(".json")):
        return PathFault(
            Code.FILE_NAME,
            "a trust root must be named <number>.root.json (without leading zeros) or next.root.json",
        )
    return _expect_document(shape)


def _classify_module_file(parts: list[str], shape: Shape) -> PathMeaning | PathFault:
    name = parts[-1]
    if name.startswith(".#"):  # an editor's lock, a link that dangles while a file is being edited
        return PathMeaning.IGNORED
    if len(parts) == 1 and name.casefold() in ("module.yaml", "module.yml"):
        return _expect_document_name("module.yaml", name, shape)
    if not _is_printable(name) or "\\" in name or name.casefold() in (".", "..", ".git", "git~1") or not name:
        return PathFault(Code.FILE_NAME, "this file name is not allowed in a module directory")
    if len(parts) > SOURCE_DEPTH or (shape is Shape.FOLDER and len(parts) == SOURCE_DEPTH):
        return PathFault(
            Code.FILE_NAME,
            f"a module's files may be nested at most {SOURCE_DEPTH - 1} directories deep",
            advice=f"keep at most {SOURCE_DEPTH - 2} levels of subdirectories in `{parts[0]}`, "
            "or build the files into an image",
        )
    if shape is Shape.FOLDER:
        return PathMeaning.FOLDER
    if shape in (Shape.FILE, Shape.EXECUTABLE):
        return PathMeaning.SOURCE
    return PathFault(Code.FILE_KIND, f"expected a regular file, found {shape.value}; links are not followed")


def _expect_document_name(correct: str, name: str, shape: Shape) -> PathMeaning | PathFault:
    """Accept a document only if `name` has the `correct` spelling."""
    if name != correct:
        return PathFault(Code.FILE_NAME, f"this file must be named {correct}", correct)
    return _expect_document(shape)


def _expect_document(shape: Shape) -> PathMeaning | PathFault:
    """Return DOCUMENT for a regular, non-executable file, otherwise a fault."""
    if shape is Shape.FILE:
        return PathMeaning.DOCUMENT
    if shape is Shape.EXECUTABLE:
        return PathFault(Code.FILE_KIND, "this file must not be executable", command="chmod a-x")
    return PathFault(Code.FILE_KIND, f"expected a regular file, found {shape.value}; links are not followed")


def _is_printable(name: str) -> bool:
    """Return whether `name` is NFC without control, format, separator or undecodable characters."""
    categories = {unicodedata.category(character)[0] for character in name if character != " "}
    return not categories & {"C", "Z"} and unicodedata.is_normalized("NFC", name)


def _suggest_name(name: str, extension: str = "") -> str:
    """Return a valid name similar to `name`, or an empty string."""
    plain = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode().casefold()
    near = re.sub(r"[^a-z0-9]+", "-", plain).strip("-")
    return near + extension if _NAME.fullmatch(near) else ""


def intended_names(path: str) -> list[str]:
    """Return the closest valid name for each component of a refused path, without the extension."""
    return [_suggest_name(each) for each in re.sub(r"(?i)\.ya?ml$", "", path).split("/")]


# --- classifying a whole tree ---


def classify_entries(entries: Iterable[TreeEntry]) -> tuple[dict[str, TreeEntry], list[Refusal]]:
    """Return (accepted files by path, refusals). Directories must precede their contents."""
    opened: set[str] = {""}
    seen: dict[str, PathMeaning | PathFault] = {}
    accepted: dict[str, TreeEntry] = {}
    faults: list[tuple[str, PathFault]] = []
    for entry in entries:
        if entry.path.rpartition("/")[0] not in opened:
            continue
        verdict = classify_path(entry.path, entry.shape)
        if entry.path in seen and (
            verdict is not PathMeaning.IGNORED or seen[entry.path] is not PathMeaning.IGNORED
        ):
            verdict = PathFault(Code.FILE_KIND, "the name appears twice in its directory")
            accepted.pop(entry.path, None)
        seen[entry.path] = verdict
        if isinstance(verdict, PathMeaning) and entry.size > (limit := LIMITS.get(verdict, entry.size)):
            verdict = _too_large_fault(limit)
        if isinstance(verdict, PathFault):
            faults.append((entry.path, verdict))
        elif verdict is PathMeaning.FOLDER:
            opened.add(entry.path)
        elif verdict is not PathMeaning.IGNORED:
            accepted[entry.path] = entry
    refusals = [_fault_to_refusal(path, fault, taken=seen) for path, fault in faults]
    refusals += _refuse_case_collisions(accepted)
    return accepted, refusals


def ignored_file_warnings(entries: Iterable[TreeEntry]) -> tuple[Refusal, ...]:
    """Return warnings about ignored files that look like documents with a wrong extension."""
    shapes = {each.path: each.shape for each in entries}
    others = (path for path, shape in shapes.items() if not path.endswith(".yaml") and shape is Shape.FILE)
    found = map(_WRONG_EXTENSION.fullmatch, others)
    return tuple(
        Refusal(
            Code.FILE_NAME,
            each[0],
            "this file is ignored because its name does not end in .yaml",
            At(each[0]),
            answers=(Fix("rename the file if gitmesh should read it", f"mv {each[0]} {each['stem']}.yaml"),),
        )
        for each in found
        if each is not None and f"{each['stem']}.yaml" not in shapes
    )


def _refuse_case_collisions(accepted: dict[str, TreeEntry]) -> list[Refusal]:
    """Remove paths that differ only by case from `accepted`, and return their refusals."""
    first: dict[str, str] = {}
    refusals: list[Refusal] = []
    if all(path == path.casefold() for path in accepted):
        return refusals
    for path in sorted(accepted):
        parts = path.split("/")
        for depth in range(1, len(parts) + 1):
            part = "/".join(parts[:depth])
            other = first.setdefault(part.casefold(), part)
            if other == part:
                continue
            fault = PathFault(
                Code.FILE_NAME,
                f"this name differs from {escape_path(other)} only by case; rename one of them",
            )
            refusals.append(
                _fault_to_refusal(path, fault, (RelatedPlace(At(escape_path(other)), "the other name"),))
            )
            del accepted[path]
            break
    return refusals


def _too_large_fault(limit: int) -> PathFault:
    return PathFault(Code.FILE_TOO_LARGE, f"the file is larger than {limit >> 10} KiB and was not read")


def _fault_to_refusal(
    path: str, fault: PathFault, related: tuple[RelatedPlace, ...] = (), taken: Container[str] = ()
) -> Refusal:
    safe = escape_path(path)
    answers: tuple[Fix, ...] = ()
    if fault.better:
        correct = "/".join((*path.split("/")[:-1], fault.better))
        command = f"git mv {shlex.quote(path)} {shlex.quote(correct)}" if safe == path else None
        answers = (Fix(f"rename it to {correct}", command),)
        if correct in taken:  # `git mv` would nest the directory in the existing one
            answers = (Fix(f"{correct} already exists: merge the two, then remove this one"),)
        elif re.search(r"(?i)[ ._](?:bak|backup|old|orig|copy)\b", path.rpartition("/")[2]):
            answers = (Fix("if it is a spare copy, move it out of the repository"), *answers)
    elif fault.command and safe == path:
        answers = (Fix("remove the executable bit", f"{fault.command} {shlex.quote(path)}"),)
    elif fault.advice:
        answers = (Fix(fault.advice),)
    return Refusal(fault.code, safe, fault.message, At(safe), related=related, answers=answers)


def escape_path(path: str) -> str:
    """Return `path` with unprintable and terminal control characters escaped."""
    return "".join(
        character if character == " " or _is_printable(character) else ascii(character)[1:-1]
        for character in path
    )
