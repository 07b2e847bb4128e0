"""Detect merge conflicts and Git LFS pointers in mesh files."""

from __future__ import annotations

import re
import shlex

from gitmesh.core.model.refusal import At, Code, Fix, Refusal, Span

_MARKERS = re.compile(rb"^(?:<{7}|>{7})(?: .*)?\r?$|^<{8} \S+:\S", re.MULTILINE)
"""Conflict markers. If both sides renamed a file, they have eight characters and name the paths."""
_ANY_MARKER = re.compile(rb"^([<|=>])\1{6}", re.MULTILINE)
_PAIRED = re.compile(rb"(?:<\|?=>)+")
"""The markers' first characters, in the order in which git leaves them."""
_POINTER = b"version https://git-lfs.github.com/spec/"
_POINTER_LIMIT = 1024
"""The maximum size in bytes that the LFS pointer specification allows."""
_MARKED_SIDES = (
    r"perl -0pi -e 's/^<{7}.*?\n(.*?)^[|=]{7}.*?^>{7}.*?\n/$1/gms'",
    r"perl -0pi -e 's/^<{7}.*?^={7}.*?\n(.*?)^>{7}.*?\n/$1/gms'",
)
"""Commands that keep one side of each conflict. `--ours` would also discard cleanly merged lines. Perl comes
with git, and `sed -i` is not portable."""
_WHOLE_SIDES = ("git checkout --ours --", "git checkout --theirs --")
_UNMERGEABLE = ("handed/", "trust/")
"""Directories whose files are encrypted or signed as a whole."""
_RESTORE_FROM_MAIN = "git restore --source=origin/main --staged --worktree"


def unmerged_refusal(file: str) -> Refusal:
    """Return the refusal for a file with a merge conflict but no conflict markers."""
    if not file.startswith(_UNMERGEABLE):
        return _modify_delete_refusal(file)
    message = "unresolved merge conflict: git cannot merge this file, so it contains only one side"
    answers: tuple[Fix, ...] = (
        Fix(
            "restore the version from main, then supply your secret again",
            f"{_RESTORE_FROM_MAIN} {shlex.quote(file)}",
        ),
        Fix("or keep this version if the file does not exist on main", f"git add {shlex.quote(file)}"),
    )
    if file.startswith("trust/"):
        answers = (root_conflict_fix(),)
    return Refusal(Code.FILE_CONFLICT, file, message, At(file), "only one side of the merge", answers=answers)


def _modify_delete_refusal(file: str) -> Refusal:
    message = (
        "unresolved merge conflict: one side changed this file, "
        "and the other removed or moved the file or its directory"
    )
    answers = (
        Fix("keep the file if it belongs here", f"git add {shlex.quote(file)}"),
        Fix(
            "or remove the file; if it was moved, repeat your change in the new location",
            f"git rm {shlex.quote(file)}",
        ),
    )
    return Refusal(Code.FILE_CONFLICT, file, message, At(file), "only one side of the merge", answers=answers)


def root_conflict_fix() -> Fix:
    return Fix(
        "restore trust/ from main, then run your `gitmesh trust` command again", f"{_RESTORE_FROM_MAIN} trust"
    )


def artifact_refusal(file: str, blob: bytes) -> Refusal | None:
    """Return a refusal if the file is an LFS pointer or has conflict markers, otherwise None."""
    if blob.startswith(_POINTER) and len(blob) <= _POINTER_LIMIT:
        message = "this file is a Git LFS pointer, so its content is not in the repository"
        # `git lfs untrack` removes only an identical pattern, and most files are tracked by a wildcard.
        exception = shlex.quote(f'"/{file}" !filter !diff !merge')
        command = (
            f"git lfs pull && printf '\\n%s\\n' {exception} >> .gitattributes && git add .gitattributes && "
            f"git add --renormalize {shlex.quote(file)}"
        )
        answer = Fix("store the file directly in git", command)
        return Refusal(Code.FILE_KIND, file, message, At(file), answers=(answer,))
    if line := conflict_line(file, blob):
        at = At(file, span=Span(line, 1, line, 8))
        message = "unresolved merge conflict: the file still contains conflict markers"
        fixes = _conflict_fixes(file, blob)
        return Refusal(Code.FILE_CONFLICT, file, message, at, "the conflict starts here", answers=fixes)
    return None


def conflict_line(file: str, blob: bytes) -> int | None:
    """Return the line number of the first conflict marker, or None."""
    marker = _first_marker(file, blob)
    return None if marker is None else blob.count(b"\n", 0, marker.start()) + 1


def _first_marker(file: str, blob: bytes) -> re.Match[bytes] | None:
    if (b"<<<<<<<" in blob or b">>>>>>>" in blob) and (marker := _MARKERS.search(blob)):
        return marker
    # Outside YAML files, such a line may underline a heading.
    return re.search(rb"(?m)^={7}\r?$", blob) if b"=======" in blob and file.endswith(".yaml") else None


def _conflict_fixes(file: str, blob: bytes) -> tuple[Fix, ...]:
    by_hand = (
        "edit the file: keep the lines you want, and remove the `<<<<<<<`, `=======` and `>>>>>>>` markers"
    )
    is_whole = file.startswith(_UNMERGEABLE)
    if not is_whole and not _PAIRED.fullmatch(b"".join(_ANY_MARKER.findall(blob))):
        # The file is partly resolved, so the commands could match across two conflicts.
        return (Fix(by_hand),)
    upper, lower = _WHOLE_SIDES if is_whole else _MARKED_SIDES
    then = f"{shlex.quote(file)} && git add {shlex.quote(file)}"
    is_stash = b">>>>>>> Stashed changes" in blob
    above = "the committed version" if is_stash else "yours in a merge, main's in a rebase"
    below = "yours, from the stash" if is_stash else "yours in a rebase"
    return (
        Fix(f"keep the upper side: {above}", f"{upper} {then}"),
        Fix(f"or keep the lower side: {below}", f"{lower} {then}"),
        Fix(f"or {by_hand}"),
    )
