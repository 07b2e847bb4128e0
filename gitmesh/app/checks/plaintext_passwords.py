"""Find plaintext passwords in values and modules, which git exposes (C10)."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.credential_forms import CredentialMatch, find_credentials, is_public_key
from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.definition.written_values import WrittenValue, declared_name, named_scalars, written_values
from gitmesh.core.model.container_settings import setting_key
from gitmesh.core.model.mesh import Json, Mesh, Module, TextPosition
from gitmesh.core.model.refusal import (
    At,
    Code,
    Fix,
    Refusal,
    RelatedPlace,
    Span,
    relocate_refusal,
    sort_refusals,
)
from gitmesh.core.resolve.assignment_schema import is_handed, is_secret_parameter
from gitmesh.credentials.words import is_secret

AS_HANDED = "declare it in the module as `{module: secret, source: operator}`"
_NAME = re.compile(r"(?:[a-z]{1,15}(?:[0-9]{1,3})?(?:[.@-]|\Z))*")
"""A word, host name or email address. Most values match, which avoids compiling the other patterns."""
_DECLARATION = re.compile(
    r"(?:env\.)?[A-Z][A-Z0-9_]+|(?:containers|jobs)\.[\w-]+\.(?:command|entrypoint|files|health)(?:\..+)?"
)
"""A key under `exceptions` that is neither a domain, a path nor an image."""
_MAX_LINES = 8
_AS_VARIABLE = (
    "if it is a password, let the command read it from a variable, and supply that with "
    "`gitmesh set NAME env.KEY --secret`; `add` and `release` take --secret env.KEY=FILE"
)


class ExposedValue(Struct, frozen=True):
    """A setting or module text in `file` that may contain `credentials`. `warning` quotes none of them."""

    warning: Refusal
    file: str
    credentials: tuple[CredentialMatch, ...]

    @property
    def is_clear(self) -> bool:
        return any(each.is_clear for each in self.credentials)


def plaintext_password_warnings(mesh: Mesh) -> tuple[Refusal, ...]:
    """Return a warning for each value whose name or form suggests a secret, without quoting its line."""
    return sort_refusals([each.warning for each in find_exposures(mesh)])


def warning_line(warning: Refusal) -> str:
    """Return the warning in one line, with its fixes for a secret and for a public value."""
    fixes = dict.fromkeys((warning.answers[0], warning.answers[-1]))
    texts = (": ".join(filter(None, (each.text, each.command))) for each in fixes)
    line = f":{warning.at.span.line}" if warning.at.span else ""  # the message ends with the file
    return f"warning: {warning.message}{line}; {'; '.join(texts)}"


def find_exposures(mesh: Mesh) -> list[ExposedValue]:
    """Return the values of the operator and of the mesh's own modules that may be secret."""
    found = (*_value_exposures(mesh), *_module_exposures(mesh))
    first: dict[tuple[At, str], ExposedValue] = {}
    for each in found:
        first.setdefault((each.warning.at, each.file), each)
    return list(first.values())


def unused_declaration_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Yield a warning for each value that is declared public but does not exist. It may be misspelt."""
    for module in _own_modules(mesh):
        if not (declared := list(filter(_DECLARATION.fullmatch, module.exceptions))):
            continue
        names = {each.name for each in written_values(module)}
        for owner, _, values, _ in _value_maps(mesh):
            if owner in mesh.modules and mesh.modules[owner].source_name == module.name:
                names.update(declared_name(module, key) for key in values)
        for name in (each for each in declared if each not in names):
            warning = module_refusal(
                module,
                Code.KEY_UNKNOWN,
                f"`{name}` is declared public, but neither the module nor its services have that value",
                module.at.child("exceptions", name),
                "use the name from the `secret-exposed` warning, or remove the entry",
            )
            yield relocate_refusal(warning, mesh.dropped_in)


def _value_exposures(mesh: Mesh) -> Iterator[ExposedValue]:
    for name, node, values, at in _value_maps(mesh):
        module = mesh.modules.get(name)
        for key, value in values.items():
            if _is_exempt(mesh, module, key, value):
                continue
            label = declared_name(module, key) if module else key
            if found := [one for each in named_scalars(label, value) for one in _value_credentials(*each)]:
                place = replace(at.child(key), shown=False)
                subject = f"{name}@{node}.{key}" if node else f"{name}.{key}"
                fixes = (*_value_fixes(module, f"{name}@{node or 'NODE'}", key), *_public_fix(module, label))
                warning = Refusal(
                    Code.SECRET_EXPOSED, subject, _describe(key, at.file, found), place, answers=fixes
                )
                yield ExposedValue(warning, at.file, tuple(found))


def _is_exempt(mesh: Mesh, module: Module | None, key: str, value: Json) -> bool:
    """Return whether the value is declared public or names a supplied secret."""
    if module is None:
        # The settings of an invalid module are unknown, but `{secret: NAME}` holds only a name.
        return isinstance(value, dict) and value.keys() - {"lines"} == {"secret"}
    if key in module.requires and is_handed(module.requires[key]):
        return True
    if module.requires and is_secret_parameter(mesh, module, key):
        return True
    is_supplied = isinstance(value, dict) and setting_key(module, key) is not None
    return is_supplied or declared_name(module, key) in module.exceptions


def _value_credentials(name: str, text: str) -> Sequence[CredentialMatch]:
    """Return the credentials in an operator's value. Here, a name or a random word is enough for doubt."""
    is_named = is_secret(re.sub("[-.]", "_", name), text)
    if _NAME.fullmatch(text) and not is_named:
        return ()
    if found := find_credentials(name, text):
        return found
    if is_public_key(text):
        return ()
    from gitmesh.credentials.embedded import holds_password

    return (CredentialMatch(text, is_clear=False),) if is_named or holds_password(text) else ()


def _module_exposures(mesh: Mesh) -> Iterator[ExposedValue]:
    for module in _own_modules(mesh):
        for value in (each for each in written_values(module) if each.name not in module.exceptions):
            is_file = value.place is TextPosition.FILE
            if found := find_credentials(value.label, value.text, is_file=is_file):
                exposure = _module_exposure(mesh, module, value, found)
                if exposure.file.startswith("modules/"):  # the rest of an overridden module is its author's
                    yield exposure


def _module_exposure(
    mesh: Mesh, module: Module, value: WrittenValue, found: tuple[CredentialMatch, ...]
) -> ExposedValue:
    as_secret = f"if it is a password, remove it, {AS_HANDED}, and supply it with `gitmesh hand`"
    fix = _AS_VARIABLE if value.place is TextPosition.COMMAND else as_secret
    unplaced = module_refusal(
        module, Code.SECRET_EXPOSED, "", value.at, fix, *_public_fix(module, value.name)
    )
    warning = relocate_refusal(unplaced, mesh.dropped_in)
    if value.source in mesh.overrides.get(module.name, ()):
        file = f"modules/{module.name}/{value.source}"
    elif value.source:
        file = posixpath.join(posixpath.dirname(module.at.file), value.source)
    else:
        file = warning.at.file
    at = replace(At(file) if value.source else warning.at, shown=False)
    first, *others = _places_in_file(at, found) if value.place is TextPosition.FILE else [at]
    related = tuple(RelatedPlace(each, "also here") for each in others)
    warning = replace(warning, message=_describe(value.name, file, found), at=first, related=related)
    return ExposedValue(warning, file, found)


def _places_in_file(at: At, found: Sequence[CredentialMatch]) -> list[At]:
    """Return the lines of the clear credentials, or else of the doubtful ones, in the text or file `at`."""
    telling = [each for each in found if each.is_clear] or found
    lines = sorted({each.line for each in telling})[:_MAX_LINES]
    if at.keys:
        return [replace(at, text_line=line) for line in lines]
    return [replace(at, span=Span(line, 1, line, 1)) for line in lines]


def _own_modules(mesh: Mesh) -> Iterator[Module]:
    """Yield the modules that the operator has written, copied or overridden."""
    for module in mesh.defined_modules().values():
        if module.at.file.startswith("modules/") or module.name in mesh.overrides:
            yield module


def _value_maps(mesh: Mesh) -> Iterator[tuple[str, str | None, Mapping[str, Json], At]]:
    """Yield (module, node, values, location) for each map of values. Shared values have no node."""
    for each in mesh.assignments.values():
        yield each.module, None if each.spread else each.node, each.values, each.at.child("values")
    for module, layers in mesh.values.items():
        for values, at in layers.sections():
            yield module, None, values, at


def _describe(name: str, file: str, found: Sequence[CredentialMatch]) -> str:
    if any(each.is_clear for each in found):
        return f"`{name}` appears to contain a plaintext password in {file}"
    return f"`{name}` may contain a plaintext secret in {file}"


def _value_fixes(module: Module | None, service: str, key: str) -> Iterator[Fix]:
    if module is None:  # the right command depends on what the module declares
        yield Fix("if it is a password, repair the module, and check again to see how to supply it")
    elif setting_key(module, key):
        yield Fix("if it is a password, supply it as a secret", f"gitmesh set {service} {key} --secret")
    else:
        yield Fix(
            f"if it is a password, remove it, {AS_HANDED}, and supply it as a secret",
            f"gitmesh hand {service}.{key.partition('.')[0]}",
        )
    yield Fix("if the password was already pushed, change it everywhere it is used")


def _public_fix(module: Module | None, name: str) -> Iterator[Fix]:
    if module:
        is_vendored = not module.at.file.startswith("modules/")
        file = f"modules/{module.source_name}/module.override.yaml" if is_vendored else module.at.file
        yield Fix(f"if it is public, add `exceptions: {{{name}: REASON}}` to {file}")
