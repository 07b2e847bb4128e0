"""Find the references in a module, and check that each is allowed (A3, A4, A5, A9, A11, A16)."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from gitmesh.core.definition.checker import ModuleChecker, suggest
from gitmesh.core.definition.retired_forms import RETIRED, retired_fix
from gitmesh.core.model.mesh import (
    ConditionalPart,
    Container,
    Contract,
    EnvFile,
    Field,
    Json,
    Module,
    ModuleText,
    ProviderKind,
    Requirement,
    TextPosition,
    Tree,
)
from gitmesh.core.model.reference import Ref, Text, references
from gitmesh.core.model.refusal import TEXT, At, Code, Cost, Drop, Fix, Put, RelatedPlace, Respell, drop_fix

_TAKES_SECRETS = (TextPosition.FILE, TextPosition.ENV_FILE, TextPosition.SERVES)


def tree_references(tree: Tree) -> tuple[Ref, ...]:
    """Return the references in a structured value, in order."""
    if isinstance(tree, tuple):
        return references(tree)
    return tuple(ref for _, text in _leaves(tree, ()) for ref in references(text))


def plain(tree: Tree) -> Json:
    """Convert a structured value to JSON, dropping any references."""
    if isinstance(tree, tuple):
        return "".join(each for each in tree if isinstance(each, str))
    if isinstance(tree, Mapping):
        return {key: plain(each) for key, each in tree.items()}
    if isinstance(tree, list):
        return [plain(each) for each in tree]
    return tree


def _leaves(tree: Tree, keys: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], Text]]:
    """Yield (key path, text) for each text value in `tree`."""
    if isinstance(tree, tuple):
        yield keys, tree
    elif isinstance(tree, Mapping):
        for key, each in tree.items():
            yield from _leaves(each, (*keys, key))
    elif isinstance(tree, list):
        for number, each in enumerate(tree):
            yield from _leaves(each, (*keys, number))


# --- collecting text values -------------------------------------------------------------------------


def module_texts(module: Module) -> Iterator[ModuleText]:
    """Yield every text value that may contain references. Values inherited by `like` appear once."""
    for requirement in module.requires.values():
        if requirement.kind is ProviderKind.MODULE:
            used = requirement.name if requirement.optional else None
            for name, tree in requirement.asks.items():
                for keys, text in _leaves(tree, ()):
                    yield ModuleText(
                        text, requirement.at.child(name, *keys), TextPosition.ASK, used, structure=True
                    )
    seen: set[tuple[At, TextPosition]] = set()
    jobs = [(job.spec, job.where == "host") for job in module.jobs.values()]
    for container, on_host in [*((each, False) for each in module.containers.values()), *jobs]:
        for spot in _of_container(container, on_host):
            if (spot.at, spot.place) not in seen:
                seen.add((spot.at, spot.place))
                yield spot
    for provision in module.provides.values():
        for name, text in provision.serves.items():
            yield ModuleText(
                text=text,
                at=provision.at.child("serves", name),
                place=TextPosition.SERVES,
                used=None,
                each=provision.contract,
                served=name,
            )


def requirements_read(container: Container) -> set[str]:
    """Return the names of the requirements that the container references."""
    return {ref.requirement for spot in _of_container(container, False) for ref in references(spot.text)}


def _of_container(container: Container, on_host: bool) -> Iterator[ModuleText]:
    place = container.place
    for key, texts in (("entrypoint", container.entrypoint), ("command", container.command)):
        for number, text in enumerate(texts):
            yield ModuleText(text, place(key, number), TextPosition.COMMAND, on_host=on_host)
    if container.hostname is not None:
        yield ModuleText(container.hostname, place("hostname"), TextPosition.HOSTNAME)
    yield from _of_part(container, place, None, on_host)
    for name, when in container.when.items():
        yield from _of_part(when, partial(place, "when", name), name, on_host)


def _of_part(
    part: Container | ConditionalPart, place: Callable[..., At], used: str | None, on_host: bool
) -> Iterator[ModuleText]:
    for name, value in part.env.items():
        if isinstance(value, EnvFile):
            here = place("env", name, "file")
            yield ModuleText(value.text, here, TextPosition.FILE, used, on_host=on_host)
        else:
            yield ModuleText(value, place("env", name), TextPosition.ENV, used, on_host=on_host)
    for name, text in part.env_file.items():
        yield ModuleText(
            text, place("env-file", "env", name), TextPosition.ENV_FILE, used, on_host=on_host, format="env"
        )
    for path, content in part.files.items():
        yield ModuleText(path, content.at, TextPosition.PATH, used, content.each)
        if content.format == "text":
            yield ModuleText(content.text, content.at, TextPosition.FILE, used, content.each, on_host=on_host)
        for keys, text in _leaves(content.tree, ()):
            here = content.at.child(content.format, *keys)
            yield ModuleText(
                text,
                here,
                TextPosition.FILE,
                used,
                content.each,
                on_host=on_host,
                structure=True,
                format=content.format,
            )


# --- checking references ----------------------------------------------------------------------------


def check_reads(checker: ModuleChecker) -> None:
    """Refuse every reference that is unknown or is not allowed in its position."""
    for spot in checker.module.texts:
        for ref in references(spot.text):
            if ref.requirement == "consumer":
                _check_consumer(checker, spot, ref)
            else:
                _check_ref(checker, spot, ref)


def _check_ref(checker: ModuleChecker, spot: ModuleText, ref: Ref) -> None:
    requirement = checker.module.requires.get(ref.requirement)
    if spot.place is TextPosition.PATH:
        checker.refuse(
            Code.REFERENCE_FORM,
            str(ref),
            "a file's path cannot contain references, except `${consumer:as}` with `each`",
            spot.where,
            "use a literal path",
        )
    elif requirement is None:
        _unknown_requirement(checker, spot, ref)
    else:
        _check_optional(checker, spot, requirement)
        contract = checker.contract(requirement)
        if contract is not None:
            _check_field(checker, spot, ref, requirement, contract)


def _unknown_requirement(checker: ModuleChecker, spot: ModuleText, ref: Ref) -> None:
    if ref.requirement in RETIRED:
        message = f"the syntax `${{{ref.requirement}:…}}` is no longer supported"
        answer = retired_fix(str(ref), checker.module.requires)
        checker.refuse(Code.RETIRED_FORM, str(ref), message, spot.where, answer)
        return
    checker.refuse(
        Code.REFERENCE_UNKNOWN,
        str(ref),
        f"the module has no requirement `{ref.requirement}`",
        spot.where,
        suggest(ref.requirement, checker.module.requires, "requirement", ("${", ":")),
        root=checker.lacks(ref.requirement),
    )


def _check_optional(checker: ModuleChecker, spot: ModuleText, requirement: Requirement) -> None:
    if requirement.optional and spot.used != requirement.name:
        checker.refuse(
            Code.REFERENCE_OPTIONAL,
            requirement.name,
            f"`{requirement.name}` is optional but is used unconditionally",
            spot.where,
            drop_fix(
                f"move this under `when: {{{requirement.name}: …}}`, or remove `optional`",
                requirement.at.child("optional"),
            ),
            related=(RelatedPlace(requirement.at, "optional here"),),
            root="" if spot.used is None else checker.lacks(spot.used),
        )


def _check_field(
    checker: ModuleChecker, spot: ModuleText, ref: Ref, requirement: Requirement, contract: Contract
) -> None:
    field = contract.fields.get(ref.field)
    own_ask = requirement.kind is ProviderKind.MODULE and ref.field in contract.asks
    if field is None and not own_ask:
        known = [*contract.fields, *(contract.asks if requirement.kind is ProviderKind.MODULE else ())]
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            str(ref),
            f"`{contract.name}` has no field `{ref.field}`",
            spot.where,
            suggest(ref.field, known, "field", (f"${{{ref.requirement}:", "}")),
            related=(RelatedPlace(requirement.at, "required here"),),
            root=f"{contract.name} has {ref.field}",
        )
    elif ref.field == "location" and requirement.kind is ProviderKind.HOST:
        _check_location(checker, spot, ref)
    else:
        schema = contract.asks[ref.field].schema if field is None else field.schema
        _check_secret(checker, spot, ref, requirement, field)
        _check_scalar(checker, spot, ref, schema.get("type"))


def _readers(module: Module, spot: ModuleText) -> list[Container]:
    """Return the containers that receive a text value. An `in` job counts as its container."""
    pairs = [(each, each) for each in module.containers.values()]
    pairs += [
        (job.spec, module.containers.get(job.container or "", job.spec) if job.where == "in" else job.spec)
        for job in module.jobs.values()
    ]
    return [inside for own, inside in pairs if any(each.at == spot.at for each in _of_container(own, False))]


def _check_location(checker: ModuleChecker, spot: ModuleText, ref: Ref) -> None:
    """Refuse a reference to a host path, unless a host job uses it."""
    if spot.on_host:
        return
    paths = {
        tuple(path for path, it in each.mounts.items() if it.requirement == ref.requirement and not it.sub)
        for each in _readers(checker.module, spot)
    }
    answer = Fix(f"add `mounts: {{/a/path: {ref.requirement}}}`, and use that path here")
    # The edit replaces part of a YAML scalar, so the path must be safe in any quoting style.
    if len(paths) == 1 and re.fullmatch(r"[\w./-]+", path := " ".join(paths.pop())):
        answer = Fix(f"use the mount point `{path}`", edits=(Respell(str(ref), path),))
    checker.refuse(
        Code.HOST_PATH_EXPOSED,
        str(ref),
        f"a host path is used in {spot.place.value}, but the software only sees paths inside its container",
        spot.where,
        answer,
    )


def _check_secret(
    checker: ModuleChecker, spot: ModuleText, ref: Ref, requirement: Requirement, field: Field | None
) -> None:
    """Refuse a secret reference in a position that would expose the value or cannot hold it."""
    if field is None or not field.secret:
        return
    if spot.place is TextPosition.SERVES:
        _check_served_secret(checker, spot, ref)
    elif spot.place is TextPosition.ENV_FILE and plain(requirement.asks.get("lines", ())) == "many":
        checker.refuse(
            Code.REFERENCE_FORM,
            str(ref),
            "an env-file cannot contain a multi-line secret",
            spot.where,
            "pass the value as a file, under `files` or as `{file: …}` under `env`",
            related=(RelatedPlace(requirement.at, "`lines: many`"),),
        )
    elif spot.place not in _TAKES_SECRETS:
        checker.refuse(
            Code.SECRET_EXPOSED,
            str(ref),
            f"a secret is used in {spot.place.value}, where others can read it",
            spot.where,
            f"pass the secret as a file, with `{{file: '{ref}'}}` under `env`, or under `files`",
            _env_file_fix(checker.module, spot, ref),
        )


def _env_file_fix(module: Module, spot: ModuleText, ref: Ref) -> Fix:
    """Return a fix that moves a secret variable to `env-file`.

    The software still receives the same variable. A move to a file cannot be automated, because the software
    might take the path for the secret.
    """
    text = "if the software cannot read it from a file, use `env-file` and give a reason"
    keys = spot.at.keys
    if spot.text != (ref,) or keys[::2] != ("containers", "env"):
        return Fix(text)
    there = At(spot.at.file, (*keys[:2], "env-file"))
    edits = (Drop(), Put(there.child("env", keys[3]), str(ref)))
    container = module.containers[str(keys[1])]
    if container.env_file_reason and container.place("env-file") == there:
        return Fix(text, edits=edits, cost=Cost.WIDENS_ACCESS)
    types = {TEXT: {"type": "string", "description": "Why the software cannot read the secret from a file."}}
    # The placeholder comes last because filling it would shift the columns of later edits.
    return Fix(text, edits=(*edits, Put(there.child("reason"), TEXT)), types=types, cost=Cost.WIDENS_ACCESS)


def _check_served_secret(checker: ModuleChecker, spot: ModuleText, ref: Ref) -> None:
    contract = checker.contracts.get(spot.each or "")
    served = None if contract is None else contract.fields.get(spot.served or "")
    if served is not None and not served.secret:
        checker.refuse(
            Code.SECRET_EXPOSED,
            str(ref),
            f"a secret is served as `{spot.served}`, which is not a secret field",
            spot.where,
            f"set `secret: true` for `{spot.served}` in the contract, or serve another value",
        )


def _check_scalar(checker: ModuleChecker, spot: ModuleText, ref: Ref, type_: Json) -> None:
    """Refuse a reference to a list or map unless it is a whole value in structured content."""
    whole = spot.structure and len(spot.text) == 1
    if type_ in ("array", "object") and not whole:
        what = "a list" if type_ == "array" else "a map"
        checker.refuse(
            Code.REFERENCE_FORM,
            str(ref),
            f"{what} cannot be inserted into text",
            spot.where,
            "use the reference as a complete value in a structured file, such as `yaml:` or `json:`",
        )


# --- ${consumer:…} -------------------------------------------------------------------------------------


def _check_consumer(checker: ModuleChecker, spot: ModuleText, ref: Ref) -> None:
    """Refuse a `${consumer:…}` reference that is not available in its position (A9)."""
    contract = checker.contracts.get(spot.each or "")
    if spot.each is not None and spot.each not in checker.contracts:
        return
    may = _consumer_may(spot, contract)
    wanted = ref.field if ref.alphabet is None else f"{ref.field}:{ref.alphabet}"
    if wanted in may:
        if spot.place is TextPosition.FILE and contract is not None and ref.alphabet is None:
            declared = contract.fields.get(ref.field) or contract.asks.get(ref.field)
            _check_scalar(checker, spot, ref, None if declared is None else declared.schema.get("type"))
    elif not may:
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            str(ref),
            f"`${{consumer:…}}` is used in {spot.place.value}, but is only allowed in `serves` and in files "
            "with `each`",
            spot.where,
            "for the module's own identity, require `me: {mesh: identity}` and read `${me:as}`",
        )
    else:
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            str(ref),
            "this consumer field is not available here",
            spot.where,
            Fix(
                "use one of: " + ", ".join(f"`${{consumer:{each}}}`" for each in may),
                edits=(Respell(str(ref), "${consumer:NAME}"),),
                types={"NAME": {"enum": list(may)}},
            ),
        )


def _consumer_may(spot: ModuleText, contract: Contract | None) -> tuple[str, ...]:
    """Return the allowed `${consumer:…}` names: the identity, plus the login in `serves` or the asks and
    fields in an `each` file."""
    if spot.place is TextPosition.SERVES:
        login = contract is not None and contract.credential is not None and contract.credential.login
        return ("as", "as:dns", "login") if login else ("as", "as:dns")
    if spot.each is None:
        return ()
    if spot.place is TextPosition.PATH:
        return ("as", "as:dns")
    known = () if contract is None else (*contract.asks, *contract.fields)
    return tuple(dict.fromkeys(("as", "as:dns", *known)))
