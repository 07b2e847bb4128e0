"""Redact container output for reports, which anyone with access to the repository can read.

The node's secrets are masked in their common encodings. Secrets that software generates are unknown, so text
that looks like a secret is masked too.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from pathlib import Path
from urllib.parse import quote, quote_plus

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition
from gitmesh.core.model.error_excerpt import without_colours
from gitmesh.core.model.failed_run import NO_OUTPUT
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.settings import OFF, read_settings
from gitmesh.trust.secret import Secret

MASK = "********"
_MAX_LINE_LENGTH = 200
"""Lines are truncated after masking, so that truncation cannot make a secret unrecognisable."""
_SEARCHED_END = 490
_MAX_LABELLED_LENGTH = 8192
_MIN_MASKED_LENGTH = 16
"""Shorter secrets may match ordinary words, so `without_secrets` does not mask them."""
_REQUEST = re.compile(r'(?<="request":) ?\{"remote_(?:ip|addr)".*')
"""A visitor's address, query and headers in Caddy's output. The error message precedes them."""
_LABELLED_SECRET = re.compile(
    r"((?:pass(?:word|wd|phrase)?|pwd|secret|token|[\w-]key|credentials?|authorization)[\"']?\s*(?:[=:]|\bis\b:?)\s*"
    r"|\bkey=|--(?!-)[\w-]{0,64}(?:pass(?:word)?|secret|token) +"
    # SQL puts a password after "identified by", but Alembic the name of a revision.
    r"|(?:password|(?<!locate revision )identified by) +(?=[\"']))(?:.+)",
    re.IGNORECASE,
)
_URL_PASSWORD = re.compile(r"(?<=:)[^\s:/@]+(?=@)")
_LONG_TOKEN = re.compile(r"[A-Za-z0-9+_=-]{20,}")
_JSON_ESCAPE = re.compile(r'\\(?:u[0-9A-Fa-f]{4}|["/\\])')
_VARIABLE = r"[A-Z]{1,15}[0-9]?(?:_[A-Z]{1,15}[0-9]?)*"
_FIELD = r"(?:[A-Za-z][a-z]{0,14}(?:[_-][a-z]{1,15}|[A-Z][a-z]{1,14}){0,3}|[0-9]{1,3})"
"""A name in a program, such as `unit_price` or `userId`. No generated credential looks like this."""
_NOT_A_SECRET = re.compile(
    r"(?:missing|unknown|invalid) key: [a-z_.]+(?!\S)|revision identified by '\w+'"
    rf"""|KeyError: (?:key not found: )?["']{_VARIABLE}["'](?: \(KeyError\))?"""
    rf"""|KeyError: (?:key not found: )?(?:["']{_FIELD}["']|:?{_FIELD})(?: \(KeyError\))?$""",
    re.MULTILINE,
)
"""Errors that would pass for credentials in a configuration file."""
_KEY_LINE = re.compile(r"^\s*[A-Za-z0-9+/]{60,}={0,2}\s*$")
"""A line of a key whose first line is not quoted."""


def redact_condition(
    root: Path,
    condition: Condition,
    bundle: OpenedBundle | None,
    mask: Callable[[str], str] | None = None,
    earlier: Callable[[], Iterable[OpenedBundle]] = tuple,
) -> Condition:
    """Mask secrets in a condition. Drop its log lines if the node's settings forbid them or are invalid.

    The run may have started with the secrets of an `earlier` bundle.
    """
    condition = replace(condition, message=(mask or secret_masker(bundle))(condition.message))
    if bundle is None or not (condition.lines or condition.run) or not may_quote_output(root):
        return condition.quoting(NO_OUTPUT)
    secrets, run = [one for each in (bundle, *earlier()) for one in _bundle_secrets(each)], condition.run
    if run and run.excerpt:
        run = replace(run, excerpt=tuple(map(_as_plain_text, redact_lines(run.excerpt, secrets))))
    return replace(condition, lines=redact_lines(condition.lines, secrets), run=run)


def may_quote_output(root: Path) -> bool:
    """Return whether the node's settings are valid, and let reports quote the output of programs."""
    try:
        return read_settings(root).last_lines != OFF
    except DamagedStateError:
        return False


def without_secrets(message: str, bundle: OpenedBundle | None) -> str:
    """Mask the bundle's secrets in a podman or server message, which may quote its input.

    Short secrets are not masked, because that would also hide commands and names.
    """
    return secret_masker(bundle)(message)


def secret_masker(bundle: OpenedBundle | None) -> Callable[[str], str]:
    """Return `without_secrets` for many messages. Its cost per message does not grow with the secrets."""
    by_prefix: dict[str, list[str]] = {}
    for each in _encodings_longest_first(() if bundle is None else _bundle_secrets(bundle)):
        if len(each) >= _MIN_MASKED_LENGTH:
            by_prefix.setdefault(each[:_MIN_MASKED_LENGTH], []).append(each)

    @cache
    def mask(message: str) -> str:
        searched = message + _without_escapes(message) if "\\" in message else message
        prefixes = (searched[start : start + _MIN_MASKED_LENGTH] for start in range(len(searched)))
        candidates = (each for prefix in prefixes for each in by_prefix.get(prefix, ()))
        return _mask_all(message, sorted(candidates, key=len, reverse=True))

    return mask


def redact_lines(lines: Iterable[str], secrets: Iterable[Secret]) -> tuple[str, ...]:
    """Return the lines with colours removed, secrets and requests masked, and length limited."""
    from gitmesh.credentials.masking import mask_credentials  # lazy: only a failure needs its many patterns

    known = _encodings_longest_first(secrets)
    plain = [_searched_part(_mask_all(_REQUEST.sub(MASK, without_colours(line)), known)) for line in lines]
    # The lines are searched together, because a private key has its label on the first of them.
    text = "\n".join(plain)
    masked = mask_credentials(text, public=frozenset(_NOT_A_SECRET.findall(text))).split("\n")
    return tuple(_shorten_line(_mask_likely_secrets(each)) for each in masked) if plain else ()


def _searched_part(line: str) -> str:
    """Return the line, or only the whole words at its ends if searching all of it would take too long."""
    if len(line) > _MAX_LABELLED_LENGTH:  # its end may follow a label that nobody has looked for
        return f"{line[:_SEARCHED_END].rpartition(' ')[0]} ..."
    if len(line) > 2 * _SEARCHED_END:
        line = _LABELLED_SECRET.sub(rf"\1{MASK}", line)  # the label may be in the middle
    if len(line) <= 2 * _SEARCHED_END:
        return line
    start, end = line[:_SEARCHED_END], line[-_SEARCHED_END:]
    return f"{start.rpartition(' ')[0]} ... {end.partition(' ')[2]}"


def _mask_likely_secrets(line: str) -> str:
    line = _URL_PASSWORD.sub(MASK, _LABELLED_SECRET.sub(rf"\1{MASK}", line))
    return _LONG_TOKEN.sub(
        lambda found: MASK if _is_random(found[0]) else found[0], _KEY_LINE.sub(MASK, line)
    )


def _is_random(token: str) -> bool:
    from gitmesh.credentials.words import is_made_of_words  # lazy: only a failure needs its word lists

    return any(map(str.isdigit, token)) and any(map(str.isalpha, token)) and not is_made_of_words(token)


def _as_plain_text(line: str) -> str:
    """Replace the control characters of binary output and of escape sequences."""
    return "".join(each if each.isprintable() else "\ufffd" for each in line.replace("\t", "  "))


def _shorten_line(line: str) -> str:
    """Omit the middle of a long line, because a chain of errors ends with its cause."""
    half = _MAX_LINE_LENGTH // 2
    return line if len(line) <= _MAX_LINE_LENGTH else f"{line[: half - 5]} ... {line[-half:]}"


def _bundle_secrets(bundle: OpenedBundle) -> Iterator[Secret]:
    secrets = (*bundle.values.secrets.values(), *bundle.applying.values(), *bundle.untried.values())
    return (one.value for each in secrets for one in (each, each.beside) if one)


def _encodings_longest_first(secrets: Iterable[Secret]) -> list[str]:
    return sorted(
        {each for secret in secrets for each in _common_encodings(secret.reveal())}, key=len, reverse=True
    )


def _mask_all(text: str, known: Sequence[str]) -> str:
    """Mask the `known` texts. JSON libraries escape different characters, so decoded text is searched too."""
    text = _replace_all(text, known)
    decoded = _without_escapes(text)
    if decoded != text and any(each in decoded for each in known):
        return _replace_all(decoded, known)
    return text


def _replace_all(text: str, known: Iterable[str]) -> str:
    for each in known:
        text = text.replace(each, MASK)
    return text


def _without_escapes(text: str) -> str:
    """Decode the JSON escapes of printable characters."""

    def decode(escape: re.Match[str]) -> str:
        character: str = json.loads(f'"{escape[0]}"')
        return character if character.isprintable() else escape[0]

    return _JSON_ESCAPE.sub(decode, text)


def _common_encodings(value: bytes) -> Iterator[str]:
    text = value.decode(errors="replace")
    # A multi-line key is logged one line at a time.
    spelled = (
        *text.splitlines(),
        quote(text, safe=""),
        quote(text),
        quote_plus(text),
        json.dumps(text)[1:-1],
        base64.b64encode(value).decode(),
        value.hex(),
    )
    return (each.strip() for each in spelled if each.strip())
