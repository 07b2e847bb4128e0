"""Fill a declaration's holes with secrets from the vault and answers from providers.

This module is pure. Values are validated against the schemas in the approved declaration.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TypeVar, assert_never
from urllib.parse import quote

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.contract.values import check_value
from gitmesh.core.data.marker import marker_of
from gitmesh.core.model import codec
from gitmesh.core.model import file_formats as formats
from gitmesh.core.model.declaration import (
    AnswerHole,
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    FileSpec,
    FillableText,
    Hole,
    LoginHole,
    SecretHole,
    assignment_holes,
    container_holes,
    file_holes,
    holes,
    sole_secret,
    stopped_assignments,
    without_lead_only,
)
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.lead_alias import NO_ALIAS, LeadAlias
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.model.rotation import Phase, Slot
from gitmesh.core.plan.compare import container_fingerprint, has_only_applied_secrets
from gitmesh.fsops import Owner
from gitmesh.host.fill.result import (
    FilledAssignment,
    FilledContainer,
    FilledDeclaration,
    FilledDirectory,
    FilledFile,
    FilledJob,
    WithheldValue,
    assign_command,
    follows_lead,
)
from gitmesh.trust.pem import repair_pem
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import text_problem, value_problem

VAULT = "mesh-vault"

FilledText = str | Secret
"""Filled text, wrapped in `Secret` if it contains a secret."""

_Parsed = TypeVar("_Parsed")


class SecretValue(Struct, frozen=True):
    """One version of a secret. `by` is the provider that accepts it, if known.

    A provider's node also receives the rotation `phase` and `beside`, the other value that stays valid. With
    a single login, `beside` is the value to replace.
    """

    slot: Slot
    version: int
    value: Secret
    by: str | None = None
    phase: Phase = Phase.CURRENT
    beside: SecretValue | None = None
    is_outdated: bool = False
    """Whether the deployment asks for another value, which the vault has not delivered."""


class Values(Struct, frozen=True):
    """The node's secrets by id, and its provider answers by consumer requirement."""

    secrets: Mapping[str, SecretValue] = field(default_factory=dict)
    answers: Mapping[str, Mapping[str, Json]] = field(default_factory=dict)
    markers_optional: bool = False
    """Whether the deployment is so old that moved data may have no marker."""


class UnfilledHoleError(Exception):
    """A hole has no usable value. `problem` names the provider and requirement."""

    def __init__(self, problem: Dependency | WithheldValue) -> None:
        super().__init__(f"{problem.assignment} waits on {problem.on} for {problem.requirement}")
        self.problem = problem


def fill(declaration: Declaration, values: Values) -> FilledDeclaration:
    """Fill every assignment whose values are available, and list why the others wait (B11, B12).

    Holes in a provider's consumer entries do not block the provider, which must run before it serves them.
    """
    filler = Filler(declaration, values)
    done: dict[str, FilledAssignment] = {}
    waiting: list[Dependency] = []
    withheld: list[WithheldValue] = []
    for id_, spec in sorted(declaration.assignments.items()):
        problems = filler.find_problems(id_, assignment_holes(spec))
        if not problems:
            filled = filler.fill_assignment(id_, spec)
            if isinstance(filled, FilledAssignment):
                done[id_] = filled
                continue
            problems = (filled,)
        waiting += [each for each in problems if isinstance(each, Dependency)]
        withheld += [each for each in problems if isinstance(each, WithheldValue)]
    return FilledDeclaration(done, tuple(waiting), tuple(withheld), stopped=stopped_assignments(declaration))


class Filler(Struct, frozen=True):
    """A declaration with the values for its holes. Adapters also use it to fill consumer entries."""

    declaration: Declaration
    values: Values

    def fill_text(self, assignment: str, text: FillableText) -> FilledText:
        """Return the filled text, or raise `UnfilledHoleError` for the first unusable hole."""
        found = self.find_problems(assignment, holes(text))
        if found:
            raise UnfilledHoleError(found[0])
        try:
            return self._render_text(text)
        except formats.UnwritableError as unwritable:
            problem = WithheldValue(
                assignment, self._first_provider(holes(text)), assignment, str(unwritable)
            )
        raise UnfilledHoleError(problem)

    def find_problems(
        self, assignment: str, required: Iterable[Hole]
    ) -> tuple[Dependency | WithheldValue, ...]:
        """Return the distinct missing or invalid values among the given holes, in order."""
        problems = (self._hole_problem(assignment, hole) for hole in dict.fromkeys(required))
        return tuple(dict.fromkeys(each for each in problems if each is not None))

    def fill_assignment(self, id_: str, spec: AssignmentSpec) -> FilledAssignment | WithheldValue:
        """Fill an assignment whose values are all available.

        Return a `WithheldValue` if a value cannot be written to its destination.
        """
        jobs, running, alias = spec.jobs, spec, spec.lead_alias
        if follows_lead(spec):  # the digest stays, because the containers' version is the same
            jobs = {name: each for name, each in jobs.items() if each.runs_on_replicas}
            running = without_lead_only(spec)
        # A version that was rejected for its page gets another try with another declaration of that page.
        page = () if spec.front_page == DEFAULT_FRONT_PAGE else (spec.front_page,)
        try:
            return FilledAssignment(
                id=id_,
                spec=running,
                directories={name: self._fill_directory(id_, spec, name) for name in spec.directories},
                containers={
                    name: self._fill_container(each, alias) for name, each in running.containers.items()
                },
                jobs={
                    name: FilledJob(each, self._fill_container(each.spec, alias))
                    for name, each in jobs.items()
                },
                digest=self._digest(
                    [codec.encode(each) for each in (spec.directories, spec.containers, spec.jobs, *page)],
                    assignment_holes(spec),
                ),
            )
        except formats.UnwritableError as unwritable:
            return WithheldValue(id_, self._first_provider(assignment_holes(spec)), id_, str(unwritable))

    def _fill_directory(self, id_: str, spec: AssignmentSpec, name: str) -> FilledDirectory:
        each, marker = spec.directories[name], marker_of(self.declaration.mesh, spec, name)
        # The vault's store moves between nodes through its backup; the old node's files are not read.
        elsewhere = each.moving is not None and each.moving.node != node_of(id_)
        nodes = (host.partition(".")[0] for host in self.declaration.hosts)
        return FilledDirectory(
            location=each.location,
            owner=_parse_for_path(parse_owner, each.owner, each.location) if each.owner else None,
            mode=_parse_for_path(parse_mode, each.mode, each.location) if each.mode else None,
            subs=each.subs,
            moving=None if marker is None and elsewhere else each.moving,
            marker=marker,
            fresh=assign_command(id_, f"--fresh {name}"),
            markers_optional=self.values.markers_optional,
            lost=each.lost,
            moved=each.moved,
            earlier=each.earlier,
            came=None if each.came is None else DataOrigin(each.came.node, each.came.location),
            unconfirmed=each.unconfirmed,
            left=each.left,
            replacing=each.replacing,
            removed=each.moving is not None and each.moving.node not in nodes,
        )

    # Validation

    def _hole_problem(self, assignment: str, hole: Hole) -> Dependency | WithheldValue | None:
        match hole:
            case SecretHole() | LoginHole():
                return self._secret_problem(assignment, hole)
            case AnswerHole():
                return self._answer_problem(assignment, hole)
            case _:
                assert_never(hole)

    def _secret_problem(
        self, assignment: str, hole: SecretHole | LoginHole
    ) -> Dependency | WithheldValue | None:
        """Return a wait if the secret is undelivered, a `WithheldValue` if invalid, or else None."""
        spec = self.declaration.secrets.get(hole.secret)
        if spec is None:
            return WithheldValue(assignment, VAULT, hole.secret, "this secret is not in the declaration")
        on = spec.by or VAULT
        given = self.values.secrets.get(hole.secret)
        if given is None or given.by not in (None, spec.by):
            # A value for the previous provider belongs to the previous declaration (D9).
            return Dependency(assignment, on, hole.secret)
        if isinstance(hole, LoginHole):
            login = self._login_name(hole.secret)
            problem = login is None or formats.has_line_break_or_control(login)
            return (
                WithheldValue(assignment, on, hole.secret, "the secret was delivered without a valid login")
                if problem
                else None
            )
        if value_problem(spec.schema, given.value) is not None:
            # The validator's message could quote part of the secret.
            return WithheldValue(
                assignment,
                on,
                hole.secret,
                f"the value does not match the contract's schema for {spec.field}",
            )
        return None

    def _answer_problem(self, assignment: str, hole: AnswerHole) -> Dependency | WithheldValue | None:
        """Return a wait if the answer is undelivered, a `WithheldValue` if invalid, or else None."""
        spec = self.declaration.answers.get(hole.to)
        if spec is None or spec.by != hole.by or hole.field not in spec.fields:
            return WithheldValue(
                assignment, hole.by, hole.to, f"the field {hole.field} is not in the declaration"
            )
        given = self.values.answers.get(hole.to)
        if given is None:
            return Dependency(assignment, hole.by, hole.to)
        if given.keys() != spec.fields.keys():
            expected = ", ".join(sorted(spec.fields))
            return WithheldValue(
                assignment,
                hole.by,
                hole.to,
                f"{hole.by} returned fields that differ from the contract's fields: {expected}",
            )
        for name, schema in sorted(spec.fields.items()):
            problem = check_value(schema, given[name])
            if problem is not None:
                return WithheldValue(
                    assignment, hole.by, hole.to, f"{hole.by} returned an invalid {name}: {problem}"
                )
        return None

    def _first_provider(self, found: Iterable[Hole]) -> str:
        """Return the provider of the first hole (default: the vault), for use in error messages."""
        for hole in found:
            if isinstance(hole, AnswerHole):
                return hole.by
            return self.declaration.secrets[hole.secret].by or VAULT
        return VAULT

    # Text

    def _login_name(self, secret: str) -> str | None:
        return self.declaration.secrets[secret].login(self.values.secrets[secret].slot)

    def _render_hole(self, hole: Hole) -> str:
        match hole:
            case SecretHole():
                given = self.values.secrets[hole.secret].value
                if text_problem(self.declaration.secrets[hole.secret].schema, given) is not None:
                    raise formats.UnwritableError(
                        f"{hole.secret} is not valid text, so it can only be used as a whole file"
                    )
                value = given.text()
            case LoginHole():
                value = self._login_name(hole.secret) or ""
            case AnswerHole():
                answered = self.values.answers[hole.to][hole.field]
                if answered is None or isinstance(answered, list | Mapping):
                    raise formats.UnwritableError(
                        f"{hole.field} of {hole.by} is used in a string but is not a scalar"
                    )
                value = formats.as_text(answered)
            case _:
                assert_never(hole)
        return quote(value, safe="") if hole.url else value

    def _render_text(self, text: FillableText) -> FilledText:
        if isinstance(text, str):
            return text
        joined = "".join(each if isinstance(each, str) else self._render_hole(each) for each in text.pieces)
        return Secret(joined) if _has_secret(text) else joined

    def _render_public_text(self, text: FillableText, where: str) -> str:
        """Fill text that other users can read, rejecting secrets even if they were approved (A5)."""
        filled = self._render_text(text)
        if isinstance(filled, Secret):
            raise formats.UnwritableError(f"{where}: a secret can only be passed to a container as a file")
        if "\0" in filled:
            raise formats.UnwritableError(f"{where}: the value contains a NUL character")
        return filled

    def _render_json_value(self, text: FillableText) -> Json:
        """Fill a value in a structured file. A lone answer keeps its JSON type."""
        found = holes(text)
        if not isinstance(text, str) and len(text.pieces) == 1 and isinstance(found[0], AnswerHole):
            lone = found[0]
            return self._render_hole(lone) if lone.url else self.values.answers[lone.to][lone.field]
        return reveal_text(self._render_text(text))

    # Containers

    def _fill_container(self, spec: ContainerSpec, alias: LeadAlias) -> FilledContainer:
        env = {name: self._render_public_text(text, f"env {name}") for name, text in spec.env.items()}
        formats.write_environment(env)  # rejects a value that would become two variables
        files = {path: self._fill_file(path, each) for path, each in spec.files.items()}
        multiline = {name: text for name, text in spec.env_file.items() if self._is_multiline(name, text)}
        one_line = {name: text for name, text in spec.env_file.items() if name not in multiline}
        return FilledContainer(
            spec=spec,
            reads_as=parse_owner(spec.reads_as),
            entrypoint=tuple(self._render_public_text(each, "entrypoint") for each in spec.entrypoint),
            command=tuple(self._render_public_text(each, "command") for each in spec.command),
            env=env,
            env_file=self._fill_env_file(one_line),
            multiline_env={name: self._fill_variable(text) for name, text in multiline.items()},
            files=files,
            hostname=None if spec.hostname is None else self._render_public_text(spec.hostname, "hostname"),
            holds_login=any(
                isinstance(hole, LoginHole) for hole in container_holes(replace(spec, files={}, env_file={}))
            ),
            marks=container_fingerprint(
                spec, self.declaration.secrets, partial(self._fingerprint_hole, alias=alias), alias
            ),
        )

    def _is_multiline(self, name: str, text: FillableText) -> bool:
        """Return whether the value is one secret of several lines. Raises `UnwritableError`."""
        if isinstance(text, str) or len(text.pieces) > 1 or not isinstance(text.pieces[0], SecretHole):
            return False
        value = reveal_text(self._render_text(text))
        if "\n" in value:
            formats.env_line(name, formats.as_one_line(value), strict=False)
        return "\n" in value

    def _fill_variable(self, text: FillableText) -> FilledFile:
        content = Secret(reveal_text(self._render_text(text)))
        mark = self._digest(codec.encode(text), holes(text))
        return FilledFile(content, owner=None, mode=0o400, secret=True, applied=False, mark=mark)

    def _fill_env_file(self, env_file: Mapping[str, FillableText]) -> FilledFile | None:
        if not env_file:
            return None
        plain = {name: reveal_text(self._render_text(text)) for name, text in env_file.items()}
        found = [hole for text in env_file.values() for hole in holes(text)]
        return FilledFile(
            Secret(formats.write_environment(plain)),
            owner=None,
            mode=0o400,
            secret=True,
            applied=False,
            mark=self._digest(codec.encode(env_file), found),
        )

    def _fill_file(self, path: str, spec: FileSpec) -> FilledFile:
        found = list(file_holes(spec))
        secrets = [hole.secret for hole in found if isinstance(hole, SecretHole)]
        if spec.content is not None:
            content: bytes | Secret = _decode_base64(path, spec.content)
        elif (alone := sole_secret(spec)) is not None:
            content = self.values.secrets[alone.secret].value
            if self._is_route_certificate(path):
                content = repair_pem(content)
        else:
            text = self._render_file(path, spec)
            content = Secret(text) if secrets else text.encode()
        return FilledFile(
            content,
            _parse_for_path(parse_owner, spec.owner, path),
            _parse_for_path(parse_mode, spec.mode, path),
            secret=bool(secrets),
            applied=has_only_applied_secrets(spec, self.declaration.secrets),
            mark=self._digest(codec.encode(spec), found),
        )

    def _is_route_certificate(self, path: str) -> bool:
        if not path.endswith(".pem"):
            return False
        specs = self.declaration.assignments.values()
        edges = [spec.provides["route"] for spec in specs if "route" in spec.provides]
        return any(route.asks.get("certificate") == path for edge in edges for route in edge.consumers)

    def _render_file(self, path: str, spec: FileSpec) -> str:
        if spec.format == "text":
            return reveal_text(self._render_text(spec.text))
        tree = spec.tree
        try:
            for pointer, text in spec.holes.items():
                tree = _set_at_pointer(tree, pointer.split("/")[1:], self._render_json_value(text))
            return formats.render(spec.format, tree)
        except formats.UnwritableError as unwritable:
            raise formats.UnwritableError(f"{path}: {unwritable}") from None

    def _digest(self, encoded: Json, found: Iterable[Hole]) -> str:
        """Hash an encoded spec and the versions of its values. Secret values are never hashed."""
        marks = sorted({json.dumps(self._fingerprint_hole(hole)) for hole in found})
        blob = json.dumps([encoded, marks], sort_keys=True, separators=(",", ":"))
        return hashlib.sha256(blob.encode()).hexdigest()

    def _fingerprint_hole(self, hole: Hole, alias: LeadAlias = NO_ALIAS) -> Json:
        """Return a fingerprint of the hole's value; for a secret, only its slot and version."""
        match hole:
            case SecretHole():
                given = self.values.secrets[hole.secret]
                return ["secret", alias.name(hole.secret), given.slot, given.version]
            case LoginHole():
                return ["login", alias.name(hole.secret), self._login_name(hole.secret)]
            case AnswerHole():
                return ["answer", alias.name(hole.to), hole.field, self.values.answers[hole.to][hole.field]]
            case _:
                assert_never(hole)


def reveal_text(filled: FilledText) -> str:
    """Return filled text as a plain string, exposing any secrets."""
    return filled.text() if isinstance(filled, Secret) else filled


def parse_owner(text: str) -> Owner:
    """Parse `UID:GID`, or one number for both. Raises `UnwritableError` for a name."""
    user, _, group = text.partition(":")
    if not user.isdecimal() or not (group or user).isdecimal():
        raise formats.UnwritableError("the owner must be numeric, such as 1000:1000")
    return int(user), int(group or user)


def parse_mode(text: str) -> int:
    """Parse an octal file mode such as `0750`. Raises `UnwritableError`."""
    if not re.fullmatch("[0-7]{3,4}", text):
        raise formats.UnwritableError("the mode must be an octal number, such as 0750")
    return int(text, 8)


def _parse_for_path(parse: Callable[[str], _Parsed], text: str, path: str) -> _Parsed:
    """Parse an owner or mode, adding `path` to any `UnwritableError`."""
    try:
        return parse(text)
    except formats.UnwritableError as unwritable:
        raise formats.UnwritableError(f"{path}: {unwritable}") from None


def _decode_base64(path: str, content: str) -> bytes:
    try:
        return base64.b64decode(content, validate=True)
    except ValueError:
        raise formats.UnwritableError(f"{path}: the content is not valid base64") from None


def _has_secret(text: FillableText) -> bool:
    return any(isinstance(hole, SecretHole) for hole in holes(text))


def _set_at_pointer(tree: Json, steps: list[str], value: Json) -> Json:
    """Return a copy of `tree` with `value` at the JSON pointer whose segments are `steps`."""
    if not steps:
        return value
    step, rest = steps[0].replace("~1", "/").replace("~0", "~"), steps[1:]
    if isinstance(tree, list) and step.isdecimal() and int(step) < len(tree):
        number = int(step)
        return [*tree[:number], _set_at_pointer(tree[number], rest, value), *tree[number + 1 :]]
    if isinstance(tree, Mapping) and step in tree:
        return {**tree, step: _set_at_pointer(tree[step], rest, value)}
    raise formats.UnwritableError(
        "a placeholder refers to a path that does not exist in the file's structure"
    )
