"""Set a service's environment variables from a `.env` file, and encrypt those that may be secret.

No message quotes the file, except for the names of valid variables (C10).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.assignment_edits import set_values
from gitmesh.app.edits.save_edits import MeshEdit, exposed_input_warnings, name_change
from gitmesh.app.errors import UsageError
from gitmesh.app.keys.development_values import production_notes, production_warnings
from gitmesh.app.keys.hand import hand_variables
from gitmesh.app.keys.secret_variable import free_secret_name
from gitmesh.app.workspace.arguments import require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.common.value import UNSET, ComposeLine, ComposeProblem, ComposeValue
from gitmesh.composefile.read.dotenv import KEEP_LITERAL
from gitmesh.composefile.read.load import read_lone_env_file
from gitmesh.composefile.secrets.lone_variables import is_evidently_secret, is_switch, may_be_secret
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.container_settings import (
    MANY_LINES,
    Setting,
    SettingKey,
    setting_key,
    setting_targets,
    settings_of,
)
from gitmesh.core.model.file_formats import has_line_break_or_control
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module
from gitmesh.core.resolve.checks.setting_checks import setting_problem
from gitmesh.core.resolve.handed_values import fits_multiline_variable
from gitmesh.trust.secret import Secret

_FILE = "_FILE"
"""The suffix of a variable that receives its secret as a file."""
_MAX_PROBLEMS = 10
_ONE_PER_LINE = "write one `NAME=value` on each line"


class VariableOutcome(StrEnum):
    ENCRYPTED = "encrypted"
    PLAIN = "plain"
    UNCHANGED = "unchanged"
    SKIPPED = "skipped"


class LoadedVariable(Struct, frozen=True):
    """What happens to a variable of the file. `note` gives the reason for a skip, or what to check."""

    name: str
    line: int
    outcome: VariableOutcome
    note: str = ""


class LoadedFile(Struct, frozen=True):
    edit: MeshEdit
    variables: Sequence[LoadedVariable]
    places: Mapping[str, ComposeLine]
    """Where each variable got its last value."""


class VariableScope(Struct, frozen=True):
    """Where values are written: an assignment's ID, or a module and perhaps a label or environment."""

    owner: str
    label: str | None = None
    environment: str | None = None

    def put(self, checkout: Checkout, values: Mapping[str, Json]) -> MeshEdit:
        return set_values(checkout, self.owner, values, self.label, self.environment)

    def written_values(self, mesh: Mesh) -> Mapping[str, Json]:
        if "@" in self.owner:
            return mesh.assignments[self.owner].values
        layers = mesh.values.get(self.owner)
        if layers is None:
            return {}
        if self.environment is not None:
            return layers.environments.get(self.environment, {})
        return layers.mesh if self.label is None else layers.labels.get(self.label, {})


class _CurrentVariables(Struct, frozen=True):
    """What the `services` of a scope get today. `settings` has the inherited ones too, by key."""

    owner: str
    module: Module
    services: Sequence[Assignment]
    written: Mapping[str, Json]
    settings: Mapping[str, Sequence[Setting]]

    @classmethod
    def of(cls, checkout: Checkout, scope: VariableScope) -> _CurrentVariables:
        module = require_module(checkout.mesh, module_of(scope.owner))
        mesh = checkout.resolve()[0].mesh  # it knows the requirements that `auto-use` connects
        services = [
            each
            for each in mesh.assignments.values()
            if scope.owner in (each.id, each.module, each.instance_of)
            if scope.environment in (None, each.environment)
        ]
        settings: dict[str, list[Setting]] = {}
        for setting in (one for each in services for one in settings_of(mesh, each)):
            settings.setdefault(setting.key.text, []).append(setting)
        written = scope.written_values(checkout.mesh)
        return cls(scope.owner, module, services, written=written, settings=settings)

    def key_of(self, name: str, value: str) -> str:
        """Return the variable's setting: `NAME_FILE` if only a file can pass the value, or already does."""
        as_file = f"env.{name.removesuffix(_FILE)}{_FILE}"
        fits = fits_multiline_variable(name, value) and (
            self.is_secret(f"env.{name}") or not self.is_secret(as_file)
        )
        return as_file if has_line_break_or_control(value) and not fits else f"env.{name}"

    def has_text(self, key: str, text: str) -> bool:
        written = self.written.get(key)
        return isinstance(written, str | int) and str(written) == text

    def is_secret(self, key: str) -> bool:
        return isinstance(self.written.get(key), dict) or any(e.secret for e in self.settings.get(key, ()))

    def why_reserved(self, key: SettingKey) -> str:
        """Return why a file must not set the variable, or "". A laptop's value could break the service."""
        services: Sequence[Assignment | None] = self.services
        for service in services or [None]:
            if problem := setting_problem(self.module, Setting(key, "", self.module.at), service):
                return problem
        if key.text in self.written or key.text in self.settings:
            return ""
        parts = (part for each in setting_targets(self.module, key) for part in container_parts(each))
        used = (p.of for p in parts if not p.used or any(each.opts_into(p.used) for each in self.services))
        if any(key.name in (*each.env, *each.env_file) for each in used):
            return f"the module sets it; to override it, use `gitmesh set {self.owner} {key.text}`"
        return ""


def load_variable_file(
    checkout: Checkout,
    scope: VariableScope,
    *files: Path,
    encrypt_all: bool = False,
    image_env: Mapping[str, str] | None = None,
) -> LoadedFile:
    """Return one edit for all variables of `files`; the last value counts. Raises `CommandError`.

    `-` is standard input. `image_env` has the variables that the service's image sets, if they are known.
    """
    current = _CurrentVariables.of(checkout, scope)
    found: dict[str, ComposeValue] = {}
    doubts: list[ComposeProblem] = []
    for file in dict.fromkeys(reversed(files)):  # standard input can be read only once
        if not (own := _read_file(file, current.module, doubts)):
            doubts.append(
                ComposeProblem(ComposeLine(str(file), 1), "the file has no variables", _ONE_PER_LINE)
            )
        found = own | found
    if not found:
        raise UsageError(f"{files[-1]} has no variables\n{_ONE_PER_LINE}")
    doubtful = (
        set(found) if encrypt_all else _doubtful_names(current, found) - _chosen_as_plain(current, found)
    )
    variables = [_decide(current, name, found, is_doubtful=name in doubtful) for name in found]

    def values_that_are(outcome: VariableOutcome) -> dict[str, str]:
        texts = ((each.name, found[each.name].text) for each in variables if each.outcome is outcome)
        return {current.key_of(name, text): text for name, text in texts}

    plain, secret = values_that_are(VariableOutcome.PLAIN), values_that_are(VariableOutcome.ENCRYPTED)
    edit = _draft_edit(checkout, scope, plain, secret)
    name_change(f"Set {scope.owner} variables from a file")
    applied = {e.name: found[e.name].text for e in variables if e.outcome is not VariableOutcome.SKIPPED}
    warnings = [
        *(f"warning: {each.at}: {each.message}\n  {each.fix}" for each in doubts),
        *_renaming_warnings(current, variables, found),
        *production_warnings(applied, image_env or {}),
        *exposed_input_warnings(checkout, files),
    ]
    places = {name: each.at for name, each in found.items()}
    return LoadedFile(replace(edit, notes=[*edit.notes, *warnings]), variables, places)


def _renaming_warnings(
    current: _CurrentVariables, variables: Sequence[LoadedVariable], found: Mapping[str, ComposeValue]
) -> Iterator[str]:
    """Warn about each value that the application will not find under its name."""
    for each in variables:
        passed_as = current.key_of(each.name, found[each.name].text).removeprefix("env.")
        if passed_as != each.name and each.outcome is VariableOutcome.ENCRYPTED:
            yield (
                f"warning: {each.name} was not set, because it has several lines or a control character; "
                f"the application must read the file that {passed_as} names\n"
                "  if it decodes `\\n` itself, write the value on one line, in single quotes"
            )


def _read_file(file: Path, module: Module, doubts: list[ComposeProblem]) -> dict[str, ComposeValue]:
    """Return the file's variables, or raise `UsageError` with its invalid lines."""
    if setting_key(module, "env.NAME") is None:
        raise UsageError(f"`{module.name}` has no container that could receive variables")
    problems: list[ComposeProblem] = []
    found = read_lone_env_file(Path("/dev/stdin") if str(file) == "-" else file, problems, doubts)
    for name, value in found.items():
        if setting_key(module, f"env.{name}") is None:
            fix = "use letters, digits and underscores, and start with a letter"
            problems.append(ComposeProblem(value.at, "the variable's name is invalid", fix))
        elif UNSET in value.text:
            message = "a `$` refers to a variable that no earlier line defines"
            problems.append(ComposeProblem(value.at, message, f"define it, or {KEEP_LITERAL}"))
    if problems:
        first = sorted(problems, key=lambda each: each.at.line)[:_MAX_PROBLEMS]
        lines = [f"  {each.at}: {each.message}{'; ' * bool(each.fix)}{each.fix}" for each in first]
        raise UsageError("\n".join((f"cannot read the variables in {file}; nothing was written", *lines)))
    return found


def _doubtful_names(current: _CurrentVariables, found: Mapping[str, ComposeValue]) -> set[str]:
    """Return the variables that may be secret, or that repeat a secret, as `${PASSWORD}` does."""
    doubtful = {name for name, each in found.items() if may_be_secret(name, each.text)}
    known = {name for name in found if current.is_secret(f"env.{name}") and not is_switch(found[name].text)}
    secrets = [found[name].text for name in doubtful | known]
    return doubtful | {name for name, each in found.items() if any(text in each.text for text in secrets)}


def _chosen_as_plain(current: _CurrentVariables, found: Mapping[str, ComposeValue]) -> set[str]:
    """Return the variables that are already written as plain text, unless they are evidently secret."""
    same = (name for name, each in found.items() if current.has_text(f"env.{name}", each.text))
    return {name for name in same if not is_evidently_secret(name, found[name].text)}


def _decide(
    current: _CurrentVariables, name: str, found: Mapping[str, ComposeValue], *, is_doubtful: bool
) -> LoadedVariable:
    value, line = found[name].text, found[name].at.line
    key, is_content = current.key_of(name, value), has_line_break_or_control(value)
    if reason := _why_skipped(current, name, found):
        return LoadedVariable(name, line, VariableOutcome.SKIPPED, reason)
    if is_content:
        is_file = key.endswith(_FILE)
        note = f"is passed as a file, in {key.removeprefix('env.')}" if is_file else "has several lines"
        return LoadedVariable(name, line, VariableOutcome.ENCRYPTED, note)
    is_unchanged = current.has_text(key, value)
    was_secret = current.is_secret(key) and not is_unchanged
    notes = ["replaces the current secret"] * was_secret
    notes += production_notes(name, value)
    if name.endswith(_FILE) and value:  # encrypted, the path would become the content of a file
        notes += ["is a path, and the file was not copied"] * (not is_switch(value))
    elif value and (is_doubtful or was_secret):
        return LoadedVariable(name, line, VariableOutcome.ENCRYPTED, "; ".join(notes))
    outcome = VariableOutcome.UNCHANGED if is_unchanged else VariableOutcome.PLAIN
    return LoadedVariable(name, line, outcome, "; ".join(notes))


def _why_skipped(current: _CurrentVariables, name: str, found: Mapping[str, ComposeValue]) -> str:
    value = found[name].text
    key = setting_key(current.module, current.key_of(name, value))
    assert key is not None
    if reason := current.why_reserved(key):
        return reason
    if has_line_break_or_control(value):
        is_taken = key.name != name and key.name in found
        return f"has several lines, and the file also defines {key.name}" * is_taken
    if not value and current.is_secret(key.text):
        return "is empty, so the current secret is kept"
    if name.endswith(_FILE) and (current.is_secret(key.text) or may_be_secret(name, value)):
        return f"to supply the file's content, use `gitmesh set {current.owner} {key.text} --secret < FILE`"
    return ""


def _draft_edit(
    checkout: Checkout, scope: VariableScope, plain: Mapping[str, str], secret: Mapping[str, str]
) -> MeshEdit:
    """Return the edit that writes the `plain` values and encrypts the `secret` ones, both by key."""
    written = scope.written_values(checkout.mesh)
    # Reuse the names of the values that are being replaced, but never one that something else reads.
    replaced = scope.put(checkout, {key: "" for key in secret if key in written})
    taken = set(checkout.with_files(replaced.changes).mesh.handed)
    names = {}
    for key in secret:
        names[key] = free_secret_name(scope.owner, key.removeprefix("env."), taken)
        taken.add(names[key])
    references: dict[str, dict[str, Json]] = {key: {"secret": name} for key, name in names.items()}
    for key, value in secret.items():
        if "\n" in value and not key.endswith(_FILE):
            references[key] |= MANY_LINES
    edit = scope.put(checkout, {**plain, **references})
    if not secret:
        return edit
    values = {names[key]: Secret(value) for key, value in secret.items()}
    handed = hand_variables(checkout.with_files(edit.changes), values)
    return replace(edit, changes={**edit.changes, **handed.changes}, notes=[*edit.notes, *handed.notes])
