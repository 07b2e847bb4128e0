"""Refusals and their fixes as data. `gitmesh.report` renders them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.partial_struct import PartialStruct


class Code(StrEnum):
    """The closed set of refusal codes; each has a page under `gitmesh/explain` and a case folder."""

    # File syntax (docs/reference/repository.md#yaml-rules).
    YAML_SYNTAX = "yaml-syntax"
    YAML_FEATURE = "yaml-feature"
    YAML_SCALAR = "yaml-scalar"
    YAML_DUPLICATE_KEY = "yaml-duplicate-key"
    FILE_TOO_LARGE = "file-too-large"
    FILE_KIND = "file-kind"
    FILE_NAME = "file-name"
    FILE_MISSING = "file-missing"
    FILE_CONFLICT = "file-conflict"
    SCHEMA = "schema"
    # Module and contract definitions (the A rules in docs/development/rules.md).
    CONTRACT_UNKNOWN = "contract-unknown"
    CONTRACT_BAD = "contract-bad"
    NARROW_LOOSENS = "narrow-loosens"
    ASK_UNKNOWN = "ask-unknown"
    ASK_MISSING = "ask-missing"
    ASK_TYPE = "ask-type"
    REFERENCE_FORM = "reference-form"
    REFERENCE_UNKNOWN = "reference-unknown"
    REFERENCE_OPTIONAL = "reference-optional"
    SECRET_EXPOSED = "secret-exposed"  # noqa: S105 - not a secret
    HOST_PATH_EXPOSED = "host-path-exposed"
    SECRET_RESERVED = "secret-reserved"  # noqa: S105 - not a secret
    SEAT_UNKNOWN = "seat-unknown"
    SEAT_FOUNDATION = "seat-foundation"
    SERVES_PLACEHOLDER = "serves-placeholder"
    PROVIDES_MISMATCH = "provides-mismatch"
    CONTAINER_UNKNOWN = "container-unknown"
    AS_NEEDED = "as-needed"
    RENAME_REFUSED = "rename-refused"
    FIELD_UNREAD = "field-unread"
    START_FIRST_UNSAFE = "start-first-unsafe"
    # Modules that cannot run, refused only if they are assigned.
    IMAGE_DIFFERS = "image-differs"
    COMMAND_IGNORED = "command-ignored"
    SCRIPT_CRLF = "script-crlf"
    # Catalogues, in `gitmesh catalogue lint` and when vendored.
    NAME_WRITTEN_OUT = "name-written-out"
    PATH_WRITTEN_OUT = "path-written-out"
    DEFINED_TWICE = "defined-twice"
    CATALOGUE_CHANGED = "catalogue-changed"
    CATALOGUE_UNPINNED = "catalogue-unpinned"
    CATALOGUE_MISSING = "catalogue-missing"
    # Assignment, node and mesh settings.
    MODULE_UNKNOWN = "module-unknown"
    MODULE_CHANGED = "module-changed"
    NODE_UNKNOWN = "node-unknown"
    ASSIGNMENT_TWICE = "assignment-twice"
    KEY_UNKNOWN = "key-unknown"
    VALUE_TYPE = "value-type"
    VALUE_MISSING = "value-missing"
    VALUE_TWICE = "value-twice"
    GRANT_MISSING = "grant-missing"
    SETTING_UNUSED = "setting-unused"
    PLACE_BAD = "place-bad"
    REPLICA_UNSAFE = "replica-unsafe"
    # Unsatisfiable requirements (the B rules).
    SEAT_UNHELD = "seat-unheld"
    SEAT_TWICE = "seat-twice"
    SEAT_UNDECLARED = "seat-undeclared"
    PIN_BAD = "pin-bad"
    PIN_BESIDE_SEAT = "pin-beside-seat"
    PIN_ON_HOST = "pin-on-host"
    NO_PROVIDER = "no-provider"
    NARROW_UNMET = "narrow-unmet"
    AMBIGUOUS_PROVIDER = "ambiguous-provider"
    ENVIRONMENT_CROSSED = "environment-crossed"
    SECRET_CROSSED = "secret-crossed"  # noqa: S105 - not a secret
    HOSTED_UNUSABLE = "hosted-unusable"
    PROVIDER_CHANGED = "provider-changed"
    NAME_HELD = "name-held"
    RESOURCE_NAME_BAD = "resource-name-bad"
    RESOURCE_NAME_HELD = "resource-name-held"
    ROUTE_BAD = "route-bad"
    IDENTITY_HELD = "identity-held"
    PORT_HELD = "port-held"
    PORTS_EXHAUSTED = "ports-exhausted"
    PLACE_HELD = "place-held"
    LOCAL_PORT_LEAVES = "local-port-leaves"
    ADDRESS_PUBLIC = "address-public"
    ADDRESS_HELD = "address-held"
    KEY_HELD = "key-held"
    CYCLE = "cycle"
    ISSUER_UNTRUSTED = "issuer-untrusted"
    PROVIDER_IN_USE = "provider-in-use"
    SEAT_BREAK_GLASS = "seat-break-glass"
    SERVICE_STOPPED = "service-stopped"
    # Unconfirmed changes that would lose data or leave it behind (G3, G8).
    DROP_UNSAID = "drop-unsaid"
    DROP_LEFTOVER = "drop-leftover"
    IDENTITY_CHANGED = "identity-changed"
    RESOURCE_NAME_CHANGED = "resource-name-changed"
    MOVE_UNSAID = "move-unsaid"
    MOVED_LEFTOVER = "moved-leftover"
    TRANSFER_PENDING = "transfer-pending"
    RESTORE_REFUSED = "restore-refused"
    UPGRADE_UNSAID = "upgrade-unsaid"
    SECRET_UNFIT = "secret-unfit"  # noqa: S105 - not a secret
    ORPHAN_FOUND = "orphan-found"
    PREVIEW_LIMIT = "preview-limit"
    PREVIEW_REFUSED = "preview-refused"
    PURGE_REFUSED = "purge-refused"
    HANDED_MISSING = "handed-missing"
    ROTATION_REFUSED = "rotation-refused"
    RELEASE_NEEDED = "release-needed"
    ROOT_BAD = "root-bad"
    SOPS_RULES = "sops-rules"
    # A bug in gitmesh that one commit triggers (G5).
    INTERNAL_ERROR = "internal-error"


CANNOT_RUN = frozenset((Code.IMAGE_DIFFERS, Code.COMMAND_IGNORED, Code.SCRIPT_CRLF))
"""Codes that do not prevent resolution. Each release detects more such cases, so they are not applied to past
commits, which may already be deployed."""


class Span(Struct, frozen=True):
    """A range in a file. Lines and character columns start at 1, and the end is exclusive."""

    line: int
    column: int
    end_line: int
    end_column: int


class At(Struct, frozen=True):
    """A source location: a file in the mesh repository and a key path in its YAML document.

    The fast parser keeps no positions, so `repo.yaml.document.locate` resolves `keys` only when a refusal is
    shown. A missing key is shown at its parent map. `value` selects the value instead of the key. `span` is
    set if the document cannot be parsed. `shown` is False if the line may contain a secret and must not be
    quoted (C10). `text_line` selects a line of the literal block that is the value, or is directly in it.
    """

    file: str
    keys: tuple[str | int, ...] = ()
    value: bool = False
    span: Span | None = None
    shown: bool = True
    text_line: int = 0

    def child(self, *keys: str | int) -> At:
        """Return the location of `keys` below this location."""
        return At(self.file, self.keys + keys)

    def of_value(self) -> At:
        """Return this location, pointing at the value instead of its key."""
        return At(self.file, self.keys, value=True)


NOWHERE = At("")
"""The location of built-in definitions, such as the `directory` contract."""


class RelatedPlace(Struct, frozen=True):
    """A secondary source location of a refusal."""

    at: At
    label: str


class Respell(Struct, frozen=True):
    """An edit that replaces the name or reference `old` with `new` at the refused location."""

    old: str
    new: str


class Quote(Struct, frozen=True):
    """An edit that quotes the refused scalar."""


class Drop(Struct, frozen=True):
    """An edit that removes the key or item at `at`, by default the refused location."""

    at: At | None = None


class Put(Struct, frozen=True):
    """An edit that sets a JSON value at `at`, or at the refused location if `at` is None."""

    at: At | None
    value: object


class Overwrite(Struct, frozen=True):
    """An edit of an unparsable file, as disjoint (start, end, replacement) in original characters."""

    stretches: tuple[tuple[int, int, str], ...]


Edit = Respell | Quote | Drop | Put | Overwrite

TEXT_PLACEHOLDER = "${VALUE}"
"""Deliberately an invalid reference, so that a module is refused until the user replaces it."""


class Cost(StrEnum):
    """The side effect of applying a fix. Each value is described in docs/reference/exit-codes.md."""

    LOSES_DATA = "loses-data"
    NEEDS_DATA_MOVED = "needs-data-moved"
    STOPS_SERVICE = "stops-service"
    WIDENS_ACCESS = "widens-access"
    DISCARDS_TEXT = "discards-text"


class ProviderOption(Struct, frozen=True):
    """A provider that the user can pin, and its label in a prompt."""

    provider: str
    label: str


class Fix(PartialStruct, frozen=True):
    """One way to fix a refusal: advice, and optionally the command or edits that apply it.

    `types` holds the JSON Schemas of its placeholders. Set `types` and `cost` only if
    `report.refusals.fixes` cannot infer them from the command.
    """

    NOT_COMPARED = ("edits", "types", "option", "is_spelling_guess")

    text: str
    command: str | None = None
    edits: tuple[Edit, ...] = ()
    types: Mapping[str, Mapping[str, object]] = field(default_factory=dict)
    cost: Cost | None = None
    option: ProviderOption | None = None
    is_spelling_guess: bool = False


def drop_fix(text: str, at: At | None = None) -> Fix:
    """Return a fix that removes the entry at `at`, by default the refused location."""
    return Fix(text, edits=(Drop(at),))


def fill_fix(text: str, schema: Mapping[str, object], at: At | None = None) -> Fix:
    """Return a fix that writes a placeholder of type `schema` at `at`, by default the refused location.

    Use this only if an unfilled placeholder would itself be refused.
    """
    word = (
        TEXT_PLACEHOLDER if schema.get("type") == "string" else "VALUE"
    )  # quoting would turn a number into text
    return Fix(text) if schema.get("enum") == [] else Fix(text, edits=(Put(at, word),), types={word: schema})


def as_fixes(answers: Iterable[str | Fix]) -> tuple[Fix, ...]:
    """Return the items as fixes, wrapping plain strings."""
    return tuple(Fix(each) if isinstance(each, str) else each for each in answers)


class Refusal(Struct, frozen=True):
    """A validation error in a commit.

    `subject` is the affected assignment, requirement, module or file. `label` annotates the location `at`,
    and `answers` are the suggested fixes. Refusals with the same `root` cause, such as five references to a
    removed requirement, are shown as one. `missing` has globs of the files whose removal would cause the
    refusal.

    A refusal quotes only names from a file, because the file may contain a secret by mistake.
    """

    code: Code
    subject: str
    message: str
    at: At
    label: str = ""
    related: tuple[RelatedPlace, ...] = ()
    answers: tuple[Fix, ...] = ()
    root: str = ""
    missing: tuple[str, ...] = ()


class Flaw(Struct, frozen=True):
    """A suspected mistake in a definition. It blocks deployment only if it is `sure` to fail."""

    refusal: Refusal
    sure: bool


def relocate_refusal(refusal: Refusal, places: Mapping[At, At]) -> Refusal:
    """Return the refusal at its real source location, if `places` maps its location or a parent."""
    at = refusal.at
    for depth in range(len(at.keys), 0, -1):
        if (real := places.get(At(at.file, at.keys[:depth]))) is not None:
            answers = (replace(each, text=each.text.replace(at.file, real.file)) for each in refusal.answers)
            relocated = replace(at, file=real.file, keys=(*real.keys, *at.keys[depth:]))
            subject = real.file if refusal.subject == at.file else refusal.subject
            return replace(refusal, subject=subject, at=relocated, answers=tuple(answers))
    return refusal


_MAX_RELATED_PLACES = 8
"""A removed contract may be required in hundreds of places."""


def sort_refusals(refusals: list[Refusal]) -> tuple[Refusal, ...]:
    """Return the distinct refusals sorted by location, code and subject, merged by root cause (B10)."""
    unique = dict.fromkeys(refusals)

    def rank(refusal: Refusal) -> tuple[str, tuple[int, int], tuple[str, ...], str, str, str]:
        at = refusal.at
        where = (at.span.line, at.span.column) if at.span else (0, 0)
        rest = refusal.code.value, refusal.subject, refusal.message
        return at.file, where, tuple(map(str, at.keys)), *rest

    groups: dict[str | Refusal, list[Refusal]] = {}
    for refusal in sorted(unique, key=rank):
        groups.setdefault(refusal.root or refusal, []).append(refusal)
    return tuple(sorted(map(_merge_refusals, groups.values()), key=rank))


def _merge_refusals(group: list[Refusal]) -> Refusal:
    """Merge refusals with a common cause into one, preferring an `*-unknown` code as the origin."""
    first = min(group, key=lambda refusal: not refusal.code.value.endswith("-unknown"))
    others = [each for each in group if each is not first and each.at != first.at]
    places = [
        RelatedPlace(each.at, "also here" if each.code is first.code else each.message) for each in others
    ]
    left = len(places) - _MAX_RELATED_PLACES
    if left > 0:
        places[_MAX_RELATED_PLACES - 1 :] = [
            RelatedPlace(places[_MAX_RELATED_PLACES - 1].at, f"and in {left} more places")
        ]
    return replace(first, related=(*first.related, *places)) if places else first
