"""What a commit is refused for, as data; the faces in `gitmesh.report` show it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.partial_struct import PartialStruct


class Code(StrEnum):
    """The closed set of refusal codes; each has a page under `gitmesh/explain` and a case folder."""

    # What a file may hold (docs/reference/repository.md#yaml-rules).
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
    # What a definition may say (the rules A of docs/development/rules.md).
    CONTRACT_UNKNOWN = "contract-unknown"
    CONTRACT_BAD = "contract-bad"
    NARROW_LOOSENS = "narrow-loosens"
    ASK_UNKNOWN = "ask-unknown"
    ASK_MISSING = "ask-missing"
    ASK_TYPE = "ask-type"
    REFERENCE_FORM = "reference-form"
    REFERENCE_UNKNOWN = "reference-unknown"
    REFERENCE_OPTIONAL = "reference-optional"
    RETIRED_FORM = "retired-form"
    SECRET_EXPOSED = "secret-exposed"  # noqa: S105 - a code, no password
    HOST_PATH_EXPOSED = "host-path-exposed"
    SECRET_RESERVED = "secret-reserved"  # noqa: S105 - a code, no password
    SEAT_UNKNOWN = "seat-unknown"
    SEAT_FOUNDATION = "seat-foundation"
    SERVES_PLACEHOLDER = "serves-placeholder"
    PROVIDES_MISMATCH = "provides-mismatch"
    CONTAINER_UNKNOWN = "container-unknown"
    AS_NEEDED = "as-needed"
    RENAME_REFUSED = "rename-refused"
    FIELD_UNREAD = "field-unread"
    # What can't run: refused by a check where the module is assigned.
    IMAGE_DIFFERS = "image-differs"
    COMMAND_IGNORED = "command-ignored"
    SCRIPT_CRLF = "script-crlf"
    # What a catalogue is refused for: by `gitmesh catalogue lint`, and as a vendored one.
    NAME_WRITTEN_OUT = "name-written-out"
    PATH_WRITTEN_OUT = "path-written-out"
    DEFINED_TWICE = "defined-twice"
    CATALOGUE_CHANGED = "catalogue-changed"
    CATALOGUE_UNPINNED = "catalogue-unpinned"
    CATALOGUE_MISSING = "catalogue-missing"
    # What an assignment, a node or the mesh may say.
    MODULE_UNKNOWN = "module-unknown"
    NODE_UNKNOWN = "node-unknown"
    ASSIGNMENT_TWICE = "assignment-twice"
    KEY_UNKNOWN = "key-unknown"
    VALUE_TYPE = "value-type"
    VALUE_MISSING = "value-missing"
    VALUE_TWICE = "value-twice"
    GRANT_MISSING = "grant-missing"
    PLACE_BAD = "place-bad"
    # What the mesh can't answer (the rules B).
    SEAT_UNHELD = "seat-unheld"
    SEAT_TWICE = "seat-twice"
    SEAT_UNDECLARED = "seat-undeclared"
    PIN_BAD = "pin-bad"
    PIN_BESIDE_SEAT = "pin-beside-seat"
    PIN_ON_HOST = "pin-on-host"
    NO_PROVIDER = "no-provider"
    AMBIGUOUS_PROVIDER = "ambiguous-provider"
    PROVIDER_CHANGED = "provider-changed"
    NAME_HELD = "name-held"
    IDENTITY_HELD = "identity-held"
    PORT_HELD = "port-held"
    PORTS_EXHAUSTED = "ports-exhausted"
    PLACE_HELD = "place-held"
    LOCAL_PORT_LEAVES = "local-port-leaves"
    ADDRESS_PUBLIC = "address-public"
    ADDRESS_HELD = "address-held"
    KEY_HELD = "key-held"
    CYCLE = "cycle"
    PROVIDER_IN_USE = "provider-in-use"
    SEAT_BREAK_GLASS = "seat-break-glass"
    # What would be lost or left behind unsaid (G3, G8).
    DROP_UNSAID = "drop-unsaid"
    DROP_LEFTOVER = "drop-leftover"
    IDENTITY_CHANGED = "identity-changed"
    MOVE_UNSAID = "move-unsaid"
    MOVED_LEFTOVER = "moved-leftover"
    UPGRADE_UNSAID = "upgrade-unsaid"
    SECRET_UNFIT = "secret-unfit"  # noqa: S105 - a code, no password
    ORPHAN_FOUND = "orphan-found"
    PURGE_REFUSED = "purge-refused"
    HANDED_MISSING = "handed-missing"
    ROTATION_REFUSED = "rotation-refused"
    RELEASE_NEEDED = "release-needed"
    ROOT_BAD = "root-bad"
    SOPS_RULES = "sops-rules"


CANNOT_RUN = frozenset((Code.IMAGE_DIFFERS, Code.COMMAND_IGNORED, Code.SCRIPT_CRLF))
"""These leave a resolution whole, and each release knows more of them: a commit of the past is not held
against them, for it may have been deployed."""


class Span(Struct, frozen=True):
    """A stretch of a file; lines and columns count from 1, columns in characters, the end excluded."""

    line: int
    column: int
    end_line: int
    end_column: int


class At(Struct, frozen=True):
    """A place in the mesh repo: a file, and the keys that lead to a node of its YAML document.

    `keys` is resolved to a line and column only when a refusal is shown (`repo.yaml.document.locate`),
    because the fast parser keeps no positions; a missing key is shown at the map that lacks it. `value`
    points at the value instead of its key. `span` is set where the document itself can't be read. `shown` is
    False where a secret may stand by mistake: the place is then named, and its line not quoted (C10).
    """

    file: str
    keys: tuple[str | int, ...] = ()
    value: bool = False
    span: Span | None = None
    shown: bool = True

    def child(self, *keys: str | int) -> At:
        """The same file, `keys` further down."""
        return At(self.file, self.keys + keys)

    def of_value(self) -> At:
        """The same place, pointing at the value instead of its key."""
        return At(self.file, self.keys, value=True)


NOWHERE = At("")
"""What the tool itself brings along, such as the contract of a directory."""


class RelatedPlace(Struct, frozen=True):
    """Another place that a refusal speaks of."""

    at: At
    label: str


class Respell(Struct, frozen=True):
    """Write `new` for the name or the reference `old`, at the place that is refused."""

    old: str
    new: str


class Quote(Struct, frozen=True):
    """Put the scalar that is refused in quotes."""


class Drop(Struct, frozen=True):
    """Take out the key or the item that is refused, or the one `at` another place."""

    at: At | None = None


class Put(Struct, frozen=True):
    """Let a JSON value stand at a place; None is the one that is refused."""

    at: At | None
    value: object


class Overwrite(Struct, frozen=True):
    """For a file that can't be read: from where to where its text is replaced, and by what. The indexes count
    characters of the text as it is, and the stretches don't overlap."""

    stretches: tuple[tuple[int, int, str], ...]


Edit = Respell | Quote | Drop | Put | Overwrite

TEXT = "${VALUE}"
"""The placeholder of a text. It is no reference, so that a module which keeps it is refused."""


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
    """One way out: what to do, and where there is one, the command or the edits that do it.

    `types` are the JSON Schemas of its placeholders. They and the `cost` are said only where
    `report.answers` can't tell them from the command.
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
    """The answer that takes out what is refused, or what stands `at` another place."""
    return Fix(text, edits=(Drop(at),))


def fill_fix(text: str, schema: Mapping[str, object], at: At | None = None) -> Fix:
    """The answer that writes a value of `schema` for what is refused, or `at` another place. Only for where
    the placeholder itself is refused."""
    word = TEXT if schema.get("type") == "string" else "VALUE"  # in quotes, a number would be none
    return Fix(text) if schema.get("enum") == [] else Fix(text, edits=(Put(at, word),), types={word: schema})


def as_fixes(answers: Iterable[str | Fix]) -> tuple[Fix, ...]:
    """Answers, of which some are words alone."""
    return tuple(Fix(each) if isinstance(each, str) else each for each in answers)


class Refusal(Struct, frozen=True):
    """One mistake of one commit.

    `subject` is the assignment, requirement, module or file it is about (`gitea@athens.database`),
    `message` says what is wrong, `label` what stands at `at`; `answers` say what would be right.
    No text of a refusal quotes a file's content beyond names: a secret may stand there by mistake. `root`
    names the mistake where several refusals may come of it (a requirement that is gone and was read in five
    places): those that share one are shown as one. `missing` are globs of the files whose removal would cause
    it.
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
    """What looks wrong in a definition. Only one that is `sure` not to work keeps a commit from deploying."""

    refusal: Refusal
    sure: bool


def relocate_refusal(refusal: Refusal, places: Mapping[At, At]) -> Refusal:
    """A refusal of one of `places`, or of something within it, at the place where that really stands."""
    at = refusal.at
    for depth in range(len(at.keys), 0, -1):
        if (real := places.get(At(at.file, at.keys[:depth]))) is not None:
            answers = (replace(each, text=each.text.replace(at.file, real.file)) for each in refusal.answers)
            there = replace(at, file=real.file, keys=(*real.keys, *at.keys[depth:]))
            subject = real.file if refusal.subject == at.file else refusal.subject
            return replace(refusal, subject=subject, at=there, answers=tuple(answers))
    return refusal


_MOST_PLACES = 8
"""Other places that a refusal names at most; a contract that is gone may be required by hundreds."""


def sort_refusals(refusals: list[Refusal]) -> tuple[Refusal, ...]:
    """The refusals without repeats, in the one order that every face shows: by place, code and subject.

    Of those with one root the first stands for all, and names the places of the others (B10).
    """
    unique = dict.fromkeys(refusals)

    def rank(refusal: Refusal) -> tuple[str, tuple[int, int], tuple[str, ...], str, str, str]:
        at = refusal.at
        where = (at.span.line, at.span.column) if at.span else (0, 0)
        rest = refusal.code.value, refusal.subject, refusal.message
        return at.file, where, tuple(map(str, at.keys)), *rest

    groups: dict[str | Refusal, list[Refusal]] = {}
    for refusal in sorted(unique, key=rank):
        groups.setdefault(refusal.root or refusal, []).append(refusal)
    return tuple(sorted(map(_as_one, groups.values()), key=rank))


def _as_one(group: list[Refusal]) -> Refusal:
    """The refusal that stands for its group: of a name that is not there, if one is, for others follow it."""
    first = min(group, key=lambda refusal: not refusal.code.value.endswith("-unknown"))
    others = [each for each in group if each is not first and each.at != first.at]
    places = [
        RelatedPlace(each.at, "also here" if each.code is first.code else each.message) for each in others
    ]
    left = len(places) - _MOST_PLACES
    if left > 0:
        places[_MOST_PLACES - 1 :] = [RelatedPlace(places[_MOST_PLACES - 1].at, f"and in {left} more places")]
    return replace(first, related=(*first.related, *places)) if places else first
