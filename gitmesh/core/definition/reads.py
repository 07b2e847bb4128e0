"""Find the references in a module, and check that each is allowed (A3, A4, A5, A9, A11)."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from gitmesh.core.definition.checker import ModuleChecker, suggest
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
from gitmesh.core.model.refusal import (
    TEXT_PLACEHOLDER,
    At,
    Code,
    Cost,
    Drop,
    Fix,
    Put,
    RelatedPlace,
    Respell,
    drop_fix,
)

_SECRET_POSITIONS = (TextPosition.FILE, TextPosition.ENV_FILE, TextPosition.SERVES)


def tree_references(tree: Tree) -> tuple[Ref, ...]:
    """Return the references in a structured value, in order."""
    if isinstance(tree, tuple):
        return references(tree)
    return tuple(ref for _, text in _leaves(tree, ()) for ref in references(text))


def literal_value(tree: Tree) -> Json:
    """Convert a structured value to JSON, dropping any references."""
    if isinstance(tree, tuple):
        return "".join(each for each in tree if isinstance(each, str))
    if isinstance(tree, Mapping):
        return {key: literal_value(each) for key, each in tree.items()}
    if isinstance(tree, list):
        return [literal_value(each) for each in tree]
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
        for usage in _container_texts(container, on_host):
            if (usage.at, usage.place) not in seen:
                seen.add((usage.at, usage.place))
                yield usage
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
    return {ref.requirement for usage in _container_texts(container, False) for ref in references(usage.text)}


def _container_texts(container: Container, on_host: bool) -> Iterator[ModuleText]:
    place = container.place
    for key, texts in (("entrypoint", container.entrypoint), ("command", container.command)):
        for number, text in enumerate(texts):
            yield ModuleText(text, place(key, number), TextPosition.COMMAND, on_host=on_host)
    if container.hostname is not None:
        yield ModuleText(container.hostname, place("hostname"), TextPosition.HOSTNAME)
    yield from _part_texts(container, place, None, on_host)
    for name, when in container.when.items():
        yield from _part_texts(when, partial(place, "when", name), name, on_host)


def _part_texts(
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
    for usage in checker.module.texts:
        for ref in references(usage.text):
            if ref.requirement == "consumer":
                _check_consumer(checker, usage, ref)
            else:
                _check_ref(checker, usage, ref)


def _check_ref(checker: ModuleChecker, usage: ModuleText, ref: Ref) -> None:
    """Refuse a reference in a file's path, or to a requirement or field that is unavailable here."""
    requirement = checker.module.requires.get(ref.requirement)
    if usage.place is TextPosition.PATH:
        checker.refuse(
            Code.REFERENCE_FORM,
            str(ref),
            "a file's path cannot contain references, except `${consumer:as}` with `each`",
            usage.where,
            "use a literal path",
        )
    elif requirement is None:
        _refuse_unknown_requirement(checker, usage, ref)
    else:
        _check_optional(checker, usage, requirement)
        contract = checker.contract(requirement)
        if contract is not None:
            _check_field_reference(checker, usage, ref, requirement, contract)


def _refuse_unknown_requirement(checker: ModuleChecker, usage: ModuleText, ref: Ref) -> None:
    checker.refuse(
        Code.REFERENCE_UNKNOWN,
        str(ref),
        f"the module has no requirement `{ref.requirement}`",
        usage.where,
        suggest(ref.requirement, checker.module.requires, "requirement", ("${", ":")),
        root=checker.missing_requirement_cause(ref.requirement),
    )


def _check_optional(checker: ModuleChecker, usage: ModuleText, requirement: Requirement) -> None:
    """Refuse a reference to an optional requirement outside its `when` section or its own asks."""
    if requirement.optional and usage.used != requirement.name:
        checker.refuse(
            Code.REFERENCE_OPTIONAL,
            requirement.name,
            f"`{requirement.name}` is optional but is used unconditionally",
            usage.where,
            drop_fix(
                f"move this under `when: {{{requirement.name}: …}}`, or remove `optional`",
                requirement.at.child("optional"),
            ),
            related=(RelatedPlace(requirement.at, "optional here"),),
            root="" if usage.used is None else checker.missing_requirement_cause(usage.used),
        )


def _check_field_reference(
    checker: ModuleChecker, usage: ModuleText, ref: Ref, requirement: Requirement, contract: Contract
) -> None:
    """Refuse an unknown field, and a host path, secret, list or map in a position that forbids it."""
    field = contract.fields.get(ref.field)
    own_ask = requirement.kind is ProviderKind.MODULE and ref.field in contract.asks
    if field is None and not own_ask:
        known = [*contract.fields, *(contract.asks if requirement.kind is ProviderKind.MODULE else ())]
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            str(ref),
            f"`{contract.name}` has no field `{ref.field}`",
            usage.where,
            suggest(ref.field, known, "field", (f"${{{ref.requirement}:", "}")),
            related=(RelatedPlace(requirement.at, "required here"),),
            root=f"{contract.name} has {ref.field}",
        )
    elif ref.field == "location" and requirement.kind is ProviderKind.HOST:
        _check_location(checker, usage, ref)
    else:
        schema = contract.asks[ref.field].schema if field is None else field.schema
        _check_secret(checker, usage, ref, requirement, field)
        _check_scalar(checker, usage, ref, schema.get("type"))


def _receiving_containers(module: Module, usage: ModuleText) -> list[Container]:
    """Return the containers that receive a text value. An `in` job counts as its container."""
    pairs = [(each, each) for each in module.containers.values()]
    pairs += [
        (job.spec, module.containers.get(job.container or "", job.spec) if job.where == "in" else job.spec)
        for job in module.jobs.values()
    ]
    return [
        inside for own, inside in pairs if any(each.at == usage.at for each in _container_texts(own, False))
    ]


def _check_location(checker: ModuleChecker, usage: ModuleText, ref: Ref) -> None:
    """Refuse a reference to a host path, unless a host job uses it."""
    if usage.on_host:
        return
    paths = {
        tuple(
            path
            for path, mount in each.mounts.items()
            if mount.requirement == ref.requirement and not mount.sub
        )
        for each in _receiving_containers(checker.module, usage)
    }
    fix = Fix(f"add `mounts: {{/a/path: {ref.requirement}}}`, and use that path here")
    # The edit replaces part of a YAML scalar, so the path must be safe in any quoting style.
    if len(paths) == 1 and re.fullmatch(r"[\w./-]+", path := " ".join(paths.pop())):
        fix = Fix(f"use the mount point `{path}`", edits=(Respell(str(ref), path),))
    checker.refuse(
        Code.HOST_PATH_EXPOSED,
        str(ref),
        f"a host path is used in {usage.place.value}, but the software only sees paths inside its container",
        usage.where,
        fix,
    )


def _check_secret(
    checker: ModuleChecker, usage: ModuleText, ref: Ref, requirement: Requirement, field: Field | None
) -> None:
    """Refuse a secret reference in a position that would expose the value or cannot hold it."""
    if field is None or not field.secret:
        return
    if usage.place is TextPosition.SERVES:
        _check_served_secret(checker, usage, ref)
    elif usage.place is TextPosition.ENV_FILE and literal_value(requirement.asks.get("lines", ())) == "many":
        checker.refuse(
            Code.REFERENCE_FORM,
            str(ref),
            "an env-file cannot contain a multi-line secret",
            usage.where,
            "pass the value as a file, under `files` or as `{file: …}` under `env`",
            related=(RelatedPlace(requirement.at, "`lines: many`"),),
        )
    elif usage.place not in _SECRET_POSITIONS:
        checker.refuse(
            Code.SECRET_EXPOSED,
            str(ref),
            f"a secret is used in {usage.place.value}, where others can read it",
            usage.where,
            f"pass the secret as a file, with `{{file: '{ref}'}}` under `env`, or under `files`",
            _env_file_fix(checker.module, usage, ref),
        )


def _env_file_fix(module: Module, usage: ModuleText, ref: Ref) -> Fix:
    """Return a fix that moves a secret variable to `env-file`.

    The software still receives the same variable. A move to a file cannot be automated, because the software
    might take the path for the secret.
    """
    text = "if the software cannot read it from a file, use `env-file` and give a reason"
    keys = usage.at.keys
    if usage.text != (ref,) or keys[::2] != ("containers", "env"):
        return Fix(text)
    env_file_at = At(usage.at.file, (*keys[:2], "env-file"))
    edits = (Drop(), Put(env_file_at.child("env", keys[3]), str(ref)))
    container = module.containers[str(keys[1])]
    if container.env_file_reason and container.place("env-file") == env_file_at:
        return Fix(text, edits=edits, cost=Cost.WIDENS_ACCESS)
    types = {
        TEXT_PLACEHOLDER: {
            "type": "string",
            "description": "Why the software cannot read the secret from a file.",
        }
    }
    # The placeholder comes last because filling it would shift the columns of later edits.
    return Fix(
        text,
        edits=(*edits, Put(env_file_at.child("reason"), TEXT_PLACEHOLDER)),
        types=types,
        cost=Cost.WIDENS_ACCESS,
    )


def _check_served_secret(checker: ModuleChecker, usage: ModuleText, ref: Ref) -> None:
    """Refuse a secret that is served in a field which the contract does not mark as secret."""
    contract = checker.contracts.get(usage.each or "")
    served = None if contract is None else contract.fields.get(usage.served or "")
    if served is not None and not served.secret:
        checker.refuse(
            Code.SECRET_EXPOSED,
            str(ref),
            f"a secret is served as `{usage.served}`, which is not a secret field",
            usage.where,
            f"set `secret: true` for `{usage.served}` in the contract, or serve another value",
        )


def _check_scalar(checker: ModuleChecker, usage: ModuleText, ref: Ref, type_: Json) -> None:
    """Refuse a reference to a list or map unless it is a whole value in structured content."""
    whole = usage.structure and len(usage.text) == 1
    if type_ in ("array", "object") and not whole:
        what = "a list" if type_ == "array" else "a map"
        checker.refuse(
            Code.REFERENCE_FORM,
            str(ref),
            f"{what} cannot be inserted into text",
            usage.where,
            "use the reference as a complete value in a structured file, such as `yaml:` or `json:`",
        )


# --- ${consumer:…} -------------------------------------------------------------------------------------


def _check_consumer(checker: ModuleChecker, usage: ModuleText, ref: Ref) -> None:
    """Refuse a `${consumer:…}` reference that is not available in its position (A9)."""
    contract = checker.contracts.get(usage.each or "")
    if usage.each is not None and usage.each not in checker.contracts:
        return
    allowed = _allowed_consumer_fields(usage, contract)
    wanted = ref.field if ref.alphabet is None else f"{ref.field}:{ref.alphabet}"
    if wanted in allowed:
        if usage.place is TextPosition.FILE and contract is not None and ref.alphabet is None:
            declared = contract.fields.get(ref.field) or contract.asks.get(ref.field)
            _check_scalar(checker, usage, ref, None if declared is None else declared.schema.get("type"))
    elif not allowed:
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            str(ref),
            f"`${{consumer:…}}` is used in {usage.place.value}, but is only allowed in `serves` and in files "
            "with `each`",
            usage.where,
            "for the module's own identity, require `me: {mesh: identity}` and read `${me:as}`",
        )
    else:
        checker.refuse(
            Code.SERVES_PLACEHOLDER,
            str(ref),
            "this consumer field is not available here",
            usage.where,
            Fix(
                "use one of: " + ", ".join(f"`${{consumer:{each}}}`" for each in allowed),
                edits=(Respell(str(ref), "${consumer:NAME}"),),
                types={"NAME": {"enum": list(allowed)}},
            ),
        )


def _allowed_consumer_fields(usage: ModuleText, contract: Contract | None) -> tuple[str, ...]:
    """Return the `${consumer:…}` names that are allowed in the text's position."""
    if usage.place is TextPosition.SERVES:
        login = contract is not None and contract.credential is not None and contract.credential.login
        return ("as", "as:dns", "login") if login else ("as", "as:dns")
    if usage.each is None:
        return ()
    if usage.place is TextPosition.PATH:
        return ("as", "as:dns")
    known = () if contract is None else (*contract.asks, *contract.fields)
    return tuple(dict.fromkeys(("as", "as:dns", *known)))
