"""Validate a module definition against the contracts, collecting all refusals in one pass."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from gitmesh.core.contract.builtin import SERVICE_CONTRACT
from gitmesh.core.contract.schema_subset import check_schema
from gitmesh.core.contract.values import check_value, narrow
from gitmesh.core.definition.checker import ModuleChecker, suggest
from gitmesh.core.definition.containers import check_containers
from gitmesh.core.definition.generated_secrets import vault_can_satisfy
from gitmesh.core.definition.provides import check_provides
from gitmesh.core.definition.reads import check_reads, literal_value, tree_references
from gitmesh.core.definition.start_first import check_start_first
from gitmesh.core.model.cycles import find_cycle
from gitmesh.core.model.mesh import (
    Contract,
    ContractParameter,
    FieldName,
    Json,
    Module,
    ProviderKind,
    Requirement,
    RotationMode,
)
from gitmesh.core.model.refusal import Code, Fix, Put, Refusal, RelatedPlace, Respell, drop_fix, fill_fix
from gitmesh.core.model.wording import closest_match

VAULT = "mesh-vault"


def check_module(
    module: Module,
    contracts: Mapping[str, Contract],
    seats: Mapping[str, str | None],
    broken: Collection[str] = (),
) -> list[Refusal]:
    """Return the module's refusals (the A rules), except those that need its schema or a catalogue.

    `seats` maps each seat to the contract that it delivers. `broken` lists the refused contracts.
    """
    checker = ModuleChecker(module, contracts, seats, broken)
    _check_seats(checker)
    for requirement in module.requires.values():
        _check_requirement(checker, requirement)
    _check_distinct_identities(checker)
    _check_earlier_names(checker)
    _check_ask_cycles(checker)
    _check_unused(checker)
    check_containers(checker)
    check_start_first(checker)
    check_provides(checker)
    check_reads(checker)
    return checker.refusals


# --- seats ---------------------------------------------------------------------------------------------


def _check_seats(checker: ModuleChecker) -> None:
    """Refuse seats that are unknown or deliver a contract that the module does not provide."""
    module = checker.module
    for number, seat in enumerate(module.seats):
        at = module.at.child("seats", number)
        if seat not in checker.seats:
            checker.refuse(
                Code.SEAT_UNKNOWN,
                "",
                f"the mesh has no seat `{seat}`",
                at,
                suggest(seat, checker.seats, "seat"),
                root=f"{module.name} holds {closest_match(seat, checker.seats) or seat}",
            )
            continue
        delivers = checker.seats[seat]
        if delivers is not None and delivers not in module.provides:
            checker.refuse(
                Code.PROVIDES_MISMATCH,
                "",
                f"the seat `{seat}` delivers `{delivers}`, which the module does not provide",
                at,
                f"provide `{delivers}`, or remove the seat",
                root=f"{module.name} provides {delivers}",
            )


def _check_seat(checker: ModuleChecker, requirement: Requirement) -> None:
    """Refuse a requirement's `seat` unless it exists and delivers the required contract (A7, A8)."""
    seat, at = requirement.seat, requirement.at.child("seat").of_value()
    if seat is None:
        return
    delivering = [name for name, contract in checker.seats.items() if contract == requirement.contract]
    fix = drop_fix(
        f"remove `seat`, or use one of: {', '.join(delivering)}" if delivering else "remove `seat`"
    )
    if requirement.contract == "secret" and seat != VAULT:
        message = f"secrets are always provided by the holder of `{VAULT}`"
        checker.refuse(Code.SECRET_RESERVED, requirement.name, message, at, drop_fix("remove `seat`"))
    elif seat not in checker.seats:
        message = f"the mesh has no seat `{seat}`"
        checker.refuse(Code.SEAT_UNKNOWN, requirement.name, message, at, fix)
    elif checker.seats[seat] is None:
        message = f"`{seat}` is a foundation seat, which delivers no contract"
        checker.refuse(Code.SEAT_FOUNDATION, requirement.name, message, at, fix)
    elif checker.seats[seat] != requirement.contract:
        message = f"`{seat}` delivers `{checker.seats[seat]}`, not `{requirement.contract}`"
        checker.refuse(Code.SEAT_UNKNOWN, requirement.name, message, at, fix)


# --- requirements --------------------------------------------------------------------------------------


def _check_requirement(checker: ModuleChecker, requirement: Requirement) -> None:
    """Validate an operator requirement's type, or a module requirement's contract, asks and options."""
    match requirement.kind:
        case ProviderKind.OPERATOR:
            _check_operator(checker, requirement)
        case ProviderKind.MODULE:
            contract = checker.contract(requirement)
            if contract is not None:
                _check_asks(checker, requirement, contract)
                _check_narrow(checker, requirement, contract)
                _check_options(checker, requirement, contract)
            elif requirement.contract not in checker.broken:
                _refuse_unknown_contract(checker, requirement)
        case ProviderKind.HOST | ProviderKind.MESH:
            pass


def _refuse_unknown_contract(checker: ModuleChecker, requirement: Requirement) -> None:
    checker.refuse(
        Code.CONTRACT_UNKNOWN,
        requirement.name,
        f"there is no contract `{requirement.contract}`",
        requirement.at.child("module").of_value(),
        suggest(requirement.contract, checker.contracts, "contract"),
        f"or add contracts/{requirement.contract}.yaml",
        root=f"contract {requirement.contract}",
    )


def _check_operator(checker: ModuleChecker, requirement: Requirement) -> None:
    """Refuse an operator requirement whose schema is invalid or rejects its default."""
    schema = requirement.schema or {}
    faults = check_schema(schema)
    for keys, message in faults:
        checker.refuse(
            Code.SCHEMA,
            requirement.name,
            message,
            requirement.at.child("operator", *keys).of_value(),
            "correct the type: see `gitmesh help configuration value-type`",
        )
    if requirement.has_default and not faults:
        problem = check_value(schema, requirement.default)
        if problem is not None:
            checker.refuse(
                Code.VALUE_TYPE,
                requirement.name,
                f"the default is invalid: {problem}",
                requirement.at.child("default").of_value(),
                "set a valid default, or remove `default`",
            )


def _check_asks(checker: ModuleChecker, requirement: Requirement, contract: Contract) -> None:
    """Refuse asks that are unknown, reserved for the operator, missing, or invalid literals."""
    allowed = [name for name, ask in contract.asks.items() if ask.has_default or not ask.from_operator]
    for name, tree in requirement.asks.items():
        ask = contract.asks.get(name)
        if ask is None or name not in allowed or (ask.from_operator and tree_references(tree)):
            only = (
                "its default cannot contain references"
                if name in allowed
                else "it can only be set in an assignment's `values`"
                if ask
                else f"the contract `{contract.name}` has no such ask"
            )
            checker.refuse(
                Code.ASK_UNKNOWN,
                f"{requirement.name}.{name}",
                f"a module cannot set `{name}`: {only}",
                requirement.at.child(name),
                f"remove it, and set `values: {{{requirement.name}.{name}: …}}` in the assignment"
                if ask
                else _misspelt_option_fix(name, allowed) or suggest(name, allowed, "ask"),
                related=(
                    RelatedPlace(contract.at.child("asks", name) if ask else contract.at, "the contract"),
                ),
                root=_unknown_ask_cause(checker, requirement, contract, name),
            )
        elif not tree_references(tree):
            _check_ask_value(checker, requirement, contract, name=name, ask=ask, value=literal_value(tree))
    misspelt = {closest_match(each, allowed) for each in requirement.asks if each not in contract.asks}
    for name, ask in contract.asks.items():
        given = name in requirement.asks or name in misspelt
        if not given and not ask.has_default and not ask.from_operator:
            checker.refuse(
                Code.ASK_MISSING,
                f"{requirement.name}.{name}",
                f"the contract `{contract.name}` requires a value for `{name}`",
                requirement.at,
                fill_fix(
                    f"add `{name}:` next to `module: {contract.name}`", ask.schema, requirement.at.child(name)
                ),
                related=(RelatedPlace(contract.at.child("asks", name), "the ask is defined here"),),
            )


_OPTIONS = ("narrow", "takes", "optional", "as", "was", "seat", "max-age", "backup-live")


def _misspelt_option_fix(name: str, asks: list[str]) -> Fix | None:
    near = closest_match(name, [*asks, *_OPTIONS])
    if near is None or near not in _OPTIONS:
        return None
    return Fix(f"did you mean the option `{near}`?", edits=(Respell(name, near),))


def _unknown_ask_cause(
    checker: ModuleChecker, requirement: Requirement, contract: Contract, name: str
) -> str:
    """Return the key that merges refusals caused by the ask `name`; empty if there is none."""
    if closest_match(name, [*contract.asks, *_OPTIONS]) == "optional":
        return f"{checker.module.name} has {requirement.name} optional"
    return "" if name in contract.asks else f"{contract.name} is asked {name}"


def _check_ask_value(
    checker: ModuleChecker,
    requirement: Requirement,
    contract: Contract,
    *,
    name: str,
    ask: ContractParameter,
    value: Json,
) -> None:
    problem = check_value(ask.schema, value)
    if problem is None and contract.name == "secret" and (name, value) == ("form", "text"):
        handed = literal_value(requirement.asks.get("source", ())) == "operator"
        problem = None if handed else "`form: text` is only allowed for secrets that an operator supplies"
    if problem is not None:
        checker.refuse(
            Code.ASK_TYPE,
            f"{requirement.name}.{name}",
            problem,
            requirement.at.child(name).of_value(),
            f"use a value that the contract `{contract.name}` allows",
            *([drop_fix("or remove it")] if ask.has_default else []),
            related=(RelatedPlace(contract.at.child("asks", name), "the type is defined here"),),
        )


def _check_narrow(checker: ModuleChecker, requirement: Requirement, contract: Contract) -> None:
    """Refuse a `narrow` that loosens a field or that the vault cannot satisfy (A6)."""
    for name, narrowing in requirement.narrow.items():
        at = requirement.at.child("narrow", name)
        field = contract.fields.get(name)
        if field is None:
            checker.refuse(
                Code.REFERENCE_UNKNOWN,
                f"{requirement.name}.{name}",
                f"`{name}` is not a field of `{contract.name}`",
                at,
                suggest(name, contract.fields, "field"),
            )
            continue
        schema, problem = narrow(field.schema, narrowing)
        if problem is None and not vault_can_satisfy(requirement, contract, name, schema):
            problem = "the vault cannot generate a matching value with this secret's `form`"
        if problem is not None:
            checker.refuse(
                Code.NARROW_LOOSENS,
                f"{requirement.name}.{name}",
                problem,
                at.of_value(),
                drop_fix("use a schema that is at least as strict as the contract's"),
                related=(RelatedPlace(contract.at.child("fields", name), "the contract's schema"),),
            )


def _check_options(checker: ModuleChecker, requirement: Requirement, contract: Contract) -> None:
    """Refuse an invalid `seat` or `takes: apply`, and options that do not apply to the contract."""
    _check_seat(checker, requirement)
    _check_takes_apply(checker, requirement)
    if requirement.backup_live and contract.name != "bucket":
        checker.refuse(
            Code.ASK_UNKNOWN,
            f"{requirement.name}.backup-live",
            "`backup-live` only applies to directories and buckets",
            requirement.at.child("backup-live"),
            "remove `backup-live`",
        )
    secret = any(field.secret for field in contract.fields.values())
    for option, value in (("takes", requirement.takes), ("max-age", requirement.max_age)):
        if value is not None and not secret:
            checker.refuse(
                Code.ASK_UNKNOWN,
                f"{requirement.name}.{option}",
                f"`{option}` only applies to secrets, and the contract `{contract.name}` has no secret",
                requirement.at.child(option),
                f"remove `{option}`",
            )


def _check_takes_apply(checker: ModuleChecker, requirement: Requirement) -> None:
    """Refuse `takes: apply` except on a provisioner's `admin` secret: nothing else is applied (D7)."""
    provisions = checker.module.provides.values()
    admins = {each.provisioner.admin for each in provisions if each.provisioner is not None}
    lacks_provisioner = any(each.answers and each.provisioner is None for each in provisions)
    if lacks_provisioner or admins - {None} - checker.module.requires.keys():
        return  # the provisioner has its own refusal
    if requirement.takes is RotationMode.APPLY and requirement.name not in admins:
        checker.refuse(
            Code.ASK_TYPE,
            f"{requirement.name}.takes",
            "`takes: apply` is only allowed for the `admin` secret of one of the module's provisioners",
            requirement.at.child("takes").of_value(),
            f"set `provisioner: {{admin: {requirement.name}, …}}`",
            Fix(
                "or specify when the software accepts a new value: `start`, `first-start` or `never`",
                edits=(Respell("apply", "<TAKES>"),),
                types={"<TAKES>": {"enum": ["start", "first-start", "never"]}},
            ),
        )


def _check_distinct_identities(checker: ModuleChecker) -> None:
    """Refuse two requirements of the same contract that do not differ in `as` (B14)."""
    seen: dict[tuple[str, str | None], Requirement] = {}
    for requirement in checker.module.requires.values():
        if requirement.kind is not ProviderKind.MODULE or requirement.contract == "secret":
            continue
        if checker.contract(requirement) is SERVICE_CONTRACT:  # a caller has no identity at its service
            continue
        first = seen.setdefault((requirement.contract, requirement.as_word), requirement)
        if first is not requirement:
            same = f"both set `as: {requirement.as_word}`" if requirement.as_word else "both omit `as`"
            word = requirement.name.replace("-", "")[:18]
            checker.refuse(
                Code.AS_NEEDED,
                requirement.name,
                f"two requirements of `{requirement.contract}` {same}",
                requirement.at,
                Fix(
                    f"set a unique `as` here, such as `as: {word}`",
                    edits=(Put(requirement.at.child("as"), word),),
                ),
                related=(RelatedPlace(first.at, "the other requirement"),),
            )


def _check_earlier_names(checker: ModuleChecker) -> None:
    """Refuse a `was` that names an existing requirement or repeats another `was`."""
    requires = checker.module.requires
    became: dict[str, Requirement] = {}
    for requirement in requires.values():
        was = requirement.was
        if was is None:
            continue
        other = requires.get(was) or became.setdefault(was, requirement)
        if other is not requirement or was == requirement.name:
            why = (
                "the module still requires it"
                if was in requires
                else f"it was already renamed to `{other.name}`"
            )
            checker.refuse(
                Code.RENAME_REFUSED,
                requirement.name,
                f"`{was}` cannot be the previous name of `{requirement.name}`: {why}",
                requirement.at.child("was").of_value(),
                drop_fix("set `was` to a requirement that was removed, or remove `was`"),
                related=(RelatedPlace(other.at, "required here"),),
            )


def _check_ask_cycles(checker: ModuleChecker) -> None:
    graph: dict[str, set[str]] = {}
    for requirement in checker.module.requires.values():
        for ask, tree in requirement.asks.items() if requirement.kind is ProviderKind.MODULE else ():
            reads = graph.setdefault(f"{requirement.name}:{ask}", set())
            for ref in tree_references(tree):
                reads |= _ask_dependencies(checker, ref.requirement, ref.field)
    if path := find_cycle(graph):
        name = path[0].partition(":")[0]
        checker.refuse(
            Code.CYCLE,
            name,
            f"the asks of these requirements refer to each other in a cycle: {' -> '.join(path)}",
            checker.module.requires[name].at,
            "replace one reference with a value from outside the cycle",
        )


def _ask_dependencies(checker: ModuleChecker, name: str, field: str) -> set[str]:
    """Return the asks that `field` of requirement `name` depends on, as `requirement:ask`."""
    requirement = checker.module.requires.get(name)
    contract = None if requirement is None else checker.contract(requirement)
    if requirement is None or contract is None or requirement.kind is not ProviderKind.MODULE:
        return set()
    if field in contract.asks:
        return {f"{name}:{field}"}
    derived = contract.fields[field].derived if field in contract.fields else None
    pieces = [each.name for each in derived or () if isinstance(each, FieldName)]
    return set().union(*(_ask_dependencies(checker, name, each) for each in pieces))


def _check_unused(checker: ModuleChecker) -> None:
    """Refuse `unused` entries that are not fields of the module's requirements (A10)."""
    module = checker.module
    for name, fields in module.unused.items():
        requirement = module.requires.get(name)
        if requirement is None:
            checker.refuse(
                Code.REFERENCE_UNKNOWN,
                name,
                f"`unused` lists `{name}`, which is not a requirement",
                module.at.child("unused", name),
                suggest(name, module.requires, "requirement"),
                root=checker.missing_requirement_cause(name),
            )
            continue
        contract = checker.contract(requirement)
        for field in fields:
            if contract is not None and field not in contract.fields:
                checker.refuse(
                    Code.REFERENCE_UNKNOWN,
                    f"{name}.{field}",
                    f"`unused` lists `{field}`, which is not a field of `{contract.name}`",
                    module.at.child("unused", name, field),
                    suggest(field, contract.fields, "field"),
                )
