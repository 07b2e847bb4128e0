"""An assignment's file while a command edits it; `app.workspace.save_edits` writes it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError, did_you_mean, not_found_error, unknown_name_error
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.save_edits import Edit, edit_errors
from gitmesh.core.contract.values import check_value
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module, Node, ProviderKind, Requirement, Schema
from gitmesh.core.resolve.assignment_schema import is_handed, value_schemas
from gitmesh.core.resolve.choose import FOR_MESH
from gitmesh.core.resolve.grants import possible_grants
from gitmesh.core.resolve.public_names import default_names
from gitmesh.repo.load.assignments import PLACED
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import add, drop, put, put_apart, put_below_headings
from gitmesh.repo.yaml.strict import PASTED

_APART = ("pins", "values", "place")
"""What `pin` and `set` edit, often on two branches at once."""


class AssignmentDraft(Struct):
    """The file at `path` of an opened mesh repo, as it will be. `spread` is the file that the assignment
    stood in until now, where it had none of its own."""

    checkout: Checkout
    path: str
    blob: bytes
    spread: str | None = None

    @classmethod
    def of(cls, checkout: Checkout, module: str, node: str) -> AssignmentDraft:
        """The assignment's file; a new one says what a spread has said of it so far, since it takes the
        spread's place whole."""
        path = f"assignments/{node}/{module}.yaml"
        draft = cls(checkout, path, checkout.files.get(path, b""))
        standing = checkout.mesh.assignments.get(f"{module}@{node}")
        if path not in checkout.files and standing is not None and standing.spread is not None:
            draft.spread = standing.at.file
            for key, value in _settings_of(standing).items():
                draft.put_each(key, value)
        return draft

    def put_each(self, key: str, value: Json) -> None:
        """Say `value` at `key`: of a section each entry in its own place. Raises CommandError as `put`
        does."""
        if key in _APART:
            with edit_errors(self.path):
                self.blob, added = put_below_headings(self.blob, key, value)
            for name, each in value.items():
                if name not in added or self._earlier([key, name]):
                    self.put([key, name], each)
        elif key in ("uses", "holds", "grants"):
            for each in value:
                self.add(key, each)
        else:
            self.put([key], value)

    def put(self, keys: Sequence[str], value: Json) -> None:
        """Set the value at `keys`. Raises CommandError where the file can't be edited by program."""
        if len(keys) == 2 and keys[0] in _APART:
            self._edit(keys, lambda blob: put_apart(blob, keys[0], keys[1], value, self._follower(keys[0])))
        else:
            self._edit(keys, lambda blob: put(blob, keys, value))

    def _follower(self, section: str) -> str | None:
        """The key that a new section goes before, so that it touches no line of another one: pins and
        places come first, and values last unless pins do."""
        document, _ = read(self.path, self.blob)
        keys = list(document) if isinstance(document, dict) else []
        if section != "values":
            return next(iter(keys), None)
        return "pins" if keys[-1:] == ["pins"] else None

    def drop(self, keys: Sequence[str]) -> None:
        """Remove what stands at `keys`. Raises CommandError as `put` does."""
        self._edit(keys, lambda blob: drop(blob, keys))

    def _edit(self, keys: Sequence[str], edit: Callable[[bytes], bytes]) -> None:
        """Edit the file, and take out what it says at `keys` by an earlier name of the requirement."""
        earlier = self._earlier(keys)
        with edit_errors(self.path):
            self.blob = edit(self.blob)
            if earlier is not None:
                self.blob = drop(self.blob, earlier)

    def _earlier(self, keys: Sequence[str]) -> Sequence[str] | None:
        module = self.checkout.mesh.modules.get(PurePosixPath(self.path).stem)
        name, dot, ask = keys[-1].partition(".")
        requirement = None if module is None or len(keys) < 2 else module.requires.get(name)
        if requirement is None or requirement.was is None:
            return None
        return [*keys[:-1], f"{requirement.was}{dot}{ask}"]

    def says(self, section: str, key: str) -> bool:
        """Whether `key` stands in the map at `section`, be it one that the module does not have any more."""
        value, _ = read(self.path, self.blob)
        entries = value.get(section) if isinstance(value, dict) else None
        return isinstance(entries, dict) and key in entries

    def add(self, key: str, item: str) -> None:
        """Put `item` into the list at `key`, if it is not there."""
        self._edit([key], lambda blob: add(blob, key, item))

    def drop_spent(self, id_: str, requirement: str) -> None:
        """Take out what counted once and speaks of an earlier move, since the data of `requirement` moves."""
        kept, standing = self.checkout.record.of(id_), self.checkout.mesh.assignments[id_]
        spent = {"moved": kept.has_moved(requirement), "fresh": requirement in kept.fresh}
        for word, names in (("moved", standing.moved), ("fresh", standing.fresh)):
            rest = [] if isinstance(names, bool) else [each for each in names if each != requirement]
            if spent[word] and rest:
                self.put([word], rest)
            elif spent[word]:
                self.drop([word])
        # Without its word it would wait once more for what was copied long ago.
        current = self.after().mesh.assignments.get(id_, standing) if standing.from_ else standing
        for name in current.awaited.keys() - standing.awaited.keys():
            self.drop(["from", name])

    def after(self) -> Checkout:
        """The mesh with this file as it will be."""
        return self.checkout.with_files({self.path: self.blob})


def _settings_of(assignment: Assignment) -> dict[str, Json]:
    settings: dict[str, Json] = {
        "pins": dict(assignment.pins),
        "uses": list(assignment.uses),
        "values": dict(assignment.values),
        "place": dict(assignment.place),
        "grants": list(assignment.grants),
    }
    return {key: value for key, value in settings.items() if value}


# --- what a person may name ----------------------------------------------------------------------------


def known_module(mesh: Mesh, name: str) -> Module:
    """The module called `name`. Raises UsageError."""
    if name in mesh.modules:
        return mesh.modules[name]
    if f"modules/{name}" in mesh.broken:
        raise CommandError(f"module `{name}` is invalid", "gitmesh check")
    if name in mesh.nodes:
        raise UsageError(f"`{name}` is a node, not a module\npass MODULE before NODE")
    raise unknown_name_error("module", name, mesh.modules, mesh.broken)


def known_node(mesh: Mesh, name: str) -> None:
    """Raise UsageError where no node is called `name`."""
    if name not in mesh.nodes and f"nodes/{name}" not in mesh.broken:
        raise unknown_name_error("node", name, mesh.nodes, mesh.broken)


def readable_node(mesh: Mesh, name: str) -> Node:
    """The node called `name`. Raises UsageError, and CommandError where its file is refused."""
    known_node(mesh, name)
    if name not in mesh.nodes:
        raise CommandError(f"nodes/{name}.yaml is invalid", "gitmesh check")
    return mesh.nodes[name]


def known_assignment(checkout: Checkout, id_: str) -> Assignment:
    """The assignment `module@node`. Raises UsageError."""
    mesh = checkout.mesh
    if id_ in mesh.assignments:
        return mesh.assignments[id_]
    module, at, node = id_.partition("@")
    elsewhere = [each.id for each in checkout.assignments_of(module)]
    if not at:
        known = _list(elsewhere)
        raise UsageError(
            f"`{id_}` is not an assignment\nuse the form MODULE@NODE{known and f', such as {known}'}"
        )
    known_module(mesh, module)
    known_node(mesh, node)
    if len(elsewhere) == 1:  # assigning it would make a second one
        raise UsageError(f"`{module}` is not assigned to `{node}`; did you mean `{elsewhere[0]}`?")
    near = did_you_mean(id_, elsewhere)
    raise UsageError(f"`{module}` is not assigned to `{node}`{near}", f"gitmesh assign {module} {node}")


def known_requirement(module: Module, name: str) -> Requirement:
    """The requirement of `module` called `name`. Raises UsageError."""
    if name in module.requires:
        return module.requires[name]
    hint = did_you_mean(name, list(module.requires)) or f"; available: {_list(module.requires) or 'none'}"
    raise UsageError(f"`{module.name}` has no requirement `{name}`{hint}")


def check_pin(mesh: Mesh, module: Module, name: str, provider: str) -> None:
    """Raise UsageError where the requirement `name` of `module` can't be pinned to `provider` (A7, B1,
    B6)."""
    requirement = known_requirement(module, name)
    if requirement.kind is not ProviderKind.MODULE:
        raise UsageError(f"`{name}` is satisfied by the {requirement.kind.value} and has no provider to pin")
    if requirement.contract == "secret":
        raise UsageError(
            f"`{name}` cannot be pinned because secrets always come from the holder of `mesh-vault`"
        )
    if requirement.seat is not None:
        raise UsageError(
            f"`{name}` cannot be pinned because it always uses the holder of the seat `{requirement.seat}`"
        )
    check_provider(mesh, requirement.contract, provider)


def is_pinnable(requirement: Requirement) -> bool:
    """Whether a pin may say who answers: not a secret, the vault's (A7), nor what names a seat (B1)."""
    return (
        requirement.kind is ProviderKind.MODULE
        and requirement.contract != "secret"
        and requirement.seat is None
    )


def check_provider(mesh: Mesh, contract: str, provider: str) -> None:
    """Raise UsageError where `provider` is no assignment that provides `contract`."""
    able = [
        each.id
        for each in mesh.assignments.values()
        if each.module in mesh.modules and contract in mesh.modules[each.module].provides
    ]
    if provider in able:
        return
    what = "does not provide" if provider in mesh.assignments else "is not an assignment that provides"
    hint = did_you_mean(provider, able) or (
        f"; available: {_list(able)}" if able else "; the mesh has no such provider"
    )
    raise not_found_error(f"`{provider}` {what} `{contract}`{hint}", mesh.broken)


def check_seat(mesh: Mesh, module: Module, seat: str) -> None:
    """Raise UsageError where `module` can't hold `seat` (A15)."""
    if seat not in mesh.seats:
        raise not_found_error(
            f"`{seat}` is not a seat of this mesh{did_you_mean(seat, list(mesh.seats))}", mesh.broken
        )
    if seat not in module.seats:
        can = f"it can hold {_list(module.seats)}" if module.seats else "it declares no seats"
        raise UsageError(f"`{module.name}` does not declare the seat `{seat}`; {can}")


def check_grant(module: Module, grant: str) -> None:
    """Raise UsageError where `grant` is nothing that `module` could need (S64)."""
    could = possible_grants(module)
    if grant not in could:
        hint = did_you_mean(grant, could) or f"; it needs {_list(could) or 'none'}"
        raise UsageError(f"`{module.name}` does not need the grant `{grant}`{hint}")


def check_key(mesh: Mesh, module: Module, key: str) -> None:
    """Raise UsageError where `key` names no value that an operator gives `module`."""
    _schema(mesh, module, key)


def placeable_requirement(module: Module, name: str) -> Requirement:
    """The requirement `name`, which has a place on its node. Raises UsageError where it has none."""
    wanted = known_requirement(module, name)
    if wanted.kind is ProviderKind.HOST and wanted.contract in PLACED:
        return wanted
    able = _list(each.name for each in module.requires.values() if each.contract in PLACED)
    raise UsageError(
        f"`{name}` has no path or port to place; placeable requirements of `{module.name}`: {able or 'none'}"
    )


def parse_place(module: Module, name: str, text: str) -> Json:
    """The place that `text` says for it: a directory's path, a port's number. Raises UsageError."""
    wanted = placeable_requirement(module, name)
    if wanted.contract == "port":
        if text.isascii() and text.isdigit() and 1 <= int(text) <= 65535:
            return int(text)
        raise UsageError(f"`{name}` must be a port number from 1 to 65535")
    if text[-1:] in PASTED:
        raise UsageError(
            f"the path of `{name}` ends in `{text[-1]}`, which was probably pasted by mistake\n"
            "retype the path"
        )
    path = PurePosixPath(text)
    if path.is_absolute() and ".." not in path.parts and text in (str(path), f"{path}/"):
        return str(path)
    raise UsageError(f"`{name}` must be an absolute path, such as /mnt/disk2/data")


def parse_value(mesh: Mesh, module: Module, key: str, text: str) -> Json:
    """The value that `text` stands for, held against the type of `key`: `workers`, `web.name` (B5).

    It is read as strict YAML; where the type is text, what reads as something else is taken as it stands.
    Raises UsageError, which does not repeat a secret that somebody gives in place of its name (C10).
    """
    schema = _schema(mesh, module, key)
    _check_handed_name(mesh, module, key, text)
    if text == "VALUE":
        raise UsageError(
            "VALUE is a placeholder\n"
            f"replace it with the value of `{key}`, or pass \"'VALUE'\" for the literal word"
        )
    text_wanted = schema.get("type") == "string"
    value, refusals = read("VALUE", f"- {text}\n".encode())
    readable = not refusals and isinstance(value, list) and len(value) == 1 and "\n" not in text
    if readable and not (text_wanted and not isinstance(value[0], str)):
        value = value[0]
    elif text_wanted:
        value = text
    else:
        hint = (
            refusals[0].answers[0].text if refusals and refusals[0].answers else "pass a single scalar value"
        )
        raise UsageError(f"cannot parse the value of `{key}`\n{hint}")
    return validate_value(mesh, module, key, value)


def validate_value(mesh: Mesh, module: Module, key: str, value: Json) -> Json:
    """Return `value` if it is valid for the setting `key`. Raises UsageError otherwise."""
    _check_handed_name(mesh, module, key, value)
    wrong = check_value(_schema(mesh, module, key), value)
    if wrong is not None:
        raise UsageError(f"invalid value for `{key}`: {wrong}")
    return value


def _check_handed_name(mesh: Mesh, module: Module, key: str, value: Json) -> None:
    """Raise UsageError if `key` takes the name of a handed secret and `value` is not such a name."""
    if key in module.requires and is_handed(module.requires[key]) and str(value) not in mesh.handed:
        raise UsageError(
            f"`{key}` is a secret, so it takes the name of a handed secret, not the value; available: "
            f"{_list(sorted(mesh.handed)) or 'none'}",
            f"gitmesh hand {module.name}@NODE.{key}",
        )


def _schema(mesh: Mesh, module: Module, key: str) -> Schema:
    """The type of an operator's value."""
    settable = value_schemas(mesh, module)
    if key in settable:
        return settable[key]
    if key in module.requires and module.requires[key].contract == "secret":
        message = f"cannot set `{key}` of `{module.name}` because it is a secret that the vault generates"
        raise UsageError(message, f"gitmesh reveal {module.name}@NODE.{key}")
    hint = did_you_mean(key, list(settable)) or f"; available: {_list(settable) or 'none'}"
    if key.isupper() and key.lower() not in settable:
        hint += f"\nto change environment variables, edit {module.at.file}"
    raise UsageError(f"`{module.name}` has no setting `{key}`{hint}")


def _list(names: Iterable[str]) -> str:
    return ", ".join(f"`{each}`" for each in names)


def name_routes(draft: AssignmentDraft, id_: str) -> list[str]:
    """Write `NAME.DOMAIN` for each route that lacks a name; returns what a person is told of that."""
    mesh = draft.after().mesh
    assignment, notes = mesh.assignments.get(id_), []
    for key, name in (default_names(mesh, assignment) if assignment else {}).items():
        if not draft.says("values", key):
            draft.put(["values", key], name)
            notes.append(f"the public host name is {name}; to change it: gitmesh set {id_} {key} NAME")
    return notes


def pin_all(draft: AssignmentDraft, id_: str) -> None:
    """Write who answers each requirement as a pin (B4), but where a named seat or the mesh's `choose` says
    it: those are said once, for everybody, and a pin would take this assignment out of them."""
    resolution, _ = draft.after().resolve()
    pins = {
        name: binding.by
        for (consumer, name), binding in resolution.bindings.items()
        if consumer == id_ and is_pinnable(binding.requirement) and binding.rule != FOR_MESH
    }
    if pins:
        draft.put_each("pins", pins)


def spread_notes(draft: AssignmentDraft, id_: str) -> list[str]:
    if draft.spread is None:
        return []
    return [f"this file overrides {draft.spread} for {id_} and starts with a copy of its settings"]


def open_assignment(checkout: Checkout, id_: str) -> tuple[AssignmentDraft, Module]:
    """The draft of an assignment that is there, and its module. Raises CommandError."""
    assignment = known_assignment(checkout, id_)
    module = known_module(checkout.mesh, assignment.module)
    return AssignmentDraft.of(checkout, assignment.module, assignment.node), module


def draft_edit(draft: AssignmentDraft, id_: str, notes: Sequence[str] = ()) -> Edit:
    """Return the edit that writes the draft of the assignment `id_`."""
    return Edit(draft.checkout, {draft.path: draft.blob}, [id_], [*spread_notes(draft, id_), *notes])
