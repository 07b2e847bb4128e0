"""Validate a module's `provides` section against its contracts (A7, A12)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.contract.values import check_value, narrow
from gitmesh.core.definition.checker import ModuleChecker, module_refusal, suggest
from gitmesh.core.definition.containers import refuse_unknown_container
from gitmesh.core.definition.generated_secrets import always_fits
from gitmesh.core.definition.reads import literal_value
from gitmesh.core.model.hosted import HOSTED, SETTINGS, is_hosted
from gitmesh.core.model.mesh import (
    Contract,
    Field,
    Module,
    ProviderKind,
    Provision,
    Provisioner,
    RotationMode,
)
from gitmesh.core.model.reference import Ref, Text, references
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace, Respell, drop_fix, fill_fix
from gitmesh.core.model.wording import closest_match

_LOGIN = Ref("consumer", "login")
_PER_CONSUMER_LOGIN = {"type": "string", "pattern": r"\$\{consumer:login\}", "examples": [str(_LOGIN)]}
_SHARED_LOGIN = {"type": "string", "not": {"pattern": r"\$\{consumer:"}}
_EXACT_LOGIN_ADAPTERS = frozenset({"postgres", "mariadb", "rabbitmq", "redis", "s3"})
"""The adapters that name a user exactly `${consumer:login}`, whatever the provider serves."""
_INTERNAL_ADAPTERS = {"vault": "secret", "git": "git-account"}
"""The only contract of each of gitmesh's internal adapters."""
_ADAPTER_TARGETS = {"vault": ("directory",), "git": ("access",), "edge": ("directory", "port")}
"""The host contracts that `provisioner.at` may name, by adapter. Other adapters need a port."""


def check_provides(checker: ModuleChecker) -> None:
    """Check each provision's contract, field sources, `accepts` and provisioner."""
    for provision in checker.module.provides.values():
        contract = checker.contracts.get(provision.contract)
        if provision.contract == "secret" and "mesh-vault" not in checker.module.seats:
            checker.refuse(
                Code.SECRET_RESERVED,
                provision.contract,
                "only the module that holds `mesh-vault` can provide `secret`",
                provision.at,
                drop_fix("remove it, and use another contract to pass a secret to consumers"),
                root=f"{checker.module.name} holds mesh-vault",
            )
        elif contract is not None:
            _check_fields(checker, provision, contract)
            _check_accepts(checker, provision, contract)
        elif provision.contract not in checker.broken:
            checker.refuse(
                Code.CONTRACT_UNKNOWN,
                provision.contract,
                f"there is no contract `{provision.contract}`",
                provision.at,
                suggest(provision.contract, checker.contracts, "contract"),
                f"or add contracts/{provision.contract}.yaml",
                root=_unknown_contract_cause(checker, provision.contract),
            )
        if provision.provisioner is not None:
            _check_provisioner(checker, provision, provision.provisioner)


def _unknown_contract_cause(checker: ModuleChecker, contract: str) -> str:
    """Return the key that merges the refusals caused by one missing or misspelt contract."""
    near = closest_match(contract, checker.contracts)
    return f"contract {contract}" if near is None else f"{checker.module.name} provides {near}"


# --- field sources ----------------------------------------------------------------------------------


def _check_fields(checker: ModuleChecker, provision: Provision, contract: Contract) -> None:
    """Refuse a provision unless each contract field has one source: `serves`, `answers` or the mesh."""
    named: list[tuple[str, str | int, str]] = [("serves", name, name) for name in provision.serves]
    named += [("answers", number, name) for number, name in enumerate(provision.answers)]
    for part, key, name in named:
        fault = _field_source_fault(provision, contract, part, name)
        if fault is not None:
            checker.refuse(
                Code.PROVIDES_MISMATCH,
                f"provides.{contract.name}.{name}",
                fault,
                provision.at.child(part, key),
                suggest(name, _servable_fields(contract), "field to serve or answer"),
                drop_fix("or remove it"),
                root="" if name in contract.fields else f"{contract.name} has {name}",
                related=(RelatedPlace(contract.at.child("fields", name), "the contract"),),
            )
    _check_missing_fields(checker, provision, contract)
    _check_credential(checker, provision, contract)
    if provision.answers and provision.provisioner is None:
        checker.refuse(
            Code.PROVIDES_MISMATCH,
            f"provides.{contract.name}",
            "`answers` is set, but there is no provisioner to return those fields",
            provision.at.child("answers"),
            "add a `provisioner`, or define the fields under `serves`",
        )


def _check_credential(checker: ModuleChecker, provision: Provision, contract: Contract) -> None:
    """Refuse a served credential that is neither per-consumer nor properly shared.

    A per-consumer login must contain `${consumer:login}`. A shared credential must serve one of the module's
    own secrets.
    """
    credential = contract.credential
    if credential is None:
        return
    shared, login = credential.secret in provision.serves, credential.login
    with_login = [name for name, text in provision.serves.items() if _LOGIN in references(text)]
    if shared and references(provision.serves[credential.secret]):
        if not _references_secret(checker, provision.serves[credential.secret]):
            fault = (
                "the credential's secret is served, but does not come from one of the module's own secrets"
            )
            fix = (
                "require `key: {module: secret}` and serve `${key:value}`, or remove the field from `serves`"
            )
            _refuse_credential_field(
                checker, provision, contract, name=credential.secret, fault=fault, fix=fix
            )
        elif _hashed_field_names(contract) and not _is_bare_secret(
            checker, provision.serves[credential.secret]
        ):
            fault = (
                f"`{_hashed_field_names(contract)[0]}` is a hash of this field, "
                "but the vault can only hash an unmodified secret that it generates"
            )
            fix = "require `key: {module: secret}` and serve exactly `${key:value}`"
            _refuse_credential_field(
                checker, provision, contract, name=credential.secret, fault=fault, fix=fix
            )
        elif not _served_secret_fits(checker, provision.serves[credential.secret], contract):
            fault = (
                f"the generated secret would not be a valid `{credential.secret}` of the contract "
                f"`{contract.name}`"
            )
            fix = "require the secret with a `form` and a `length` that the contract allows"
            _refuse_credential_field(
                checker, provision, contract, name=credential.secret, fault=fault, fix=fix
            )
        for name in with_login:
            fault = f"`{name}` uses a per-consumer login, but all consumers share one credential"
            fix = f"use a fixed login, or remove `{credential.secret}` from `serves`"
            _refuse_credential_field(
                checker, provision, contract, name=name, fault=fault, fix=fill_fix(fix, _SHARED_LOGIN)
            )
    elif login is not None and login in provision.serves and login not in with_login and not shared:
        fault = f"`{login}` is served without `${{consumer:login}}`, but each consumer has its own credential"
        fix = (
            f"include `${{consumer:login}}` in the value, or also serve `{credential.secret}` so that all "
            "consumers share one credential"
        )
        _refuse_credential_field(
            checker, provision, contract, name=login, fault=fault, fix=fill_fix(fix, _PER_CONSUMER_LOGIN)
        )


def _refuse_credential_field(
    checker: ModuleChecker, provision: Provision, contract: Contract, *, name: str, fault: str, fix: str | Fix
) -> None:
    checker.refuse(
        Code.PROVIDES_MISMATCH,
        f"provides.{contract.name}.{name}",
        fault,
        provision.at.child("serves", name).of_value(),
        fix,
        related=(RelatedPlace(contract.at.child("credential"), "the contract's credential"),),
    )


def _references_secret(checker: ModuleChecker, text: Text) -> bool:
    """Return whether `text` refers to a secret field, or to an unknown requirement or contract."""
    for ref in references(text):
        requirement = checker.module.requires.get(ref.requirement)
        contract = None if requirement is None else checker.contract(requirement)
        if contract is None or (ref.field in contract.fields and contract.fields[ref.field].secret):
            return True  # unknown references have their own refusal
    return False


def _check_missing_fields(checker: ModuleChecker, provision: Provision, contract: Contract) -> None:
    """Add one refusal for all fields without a source, except those already refused as misspelt."""
    known = _servable_fields(contract)
    unknown = [each for each in (*provision.serves, *provision.answers) if each not in contract.fields]
    misspelt = {closest_match(each, known) for each in unknown}
    lacking = [name for name in _fields_without_source(provision, contract) if name not in misspelt]
    if not lacking or len(lacking) == len(unknown) == 1:
        return
    several = len(lacking) > 1
    pronoun = "them" if several else "it"
    named = " and ".join(f"`{each}`" for each in lacking)
    checker.refuse(
        Code.PROVIDES_MISMATCH,
        f"provides.{contract.name}" + ("" if several else f".{lacking[0]}"),
        f"the module does not provide the {'fields' if several else 'field'} {named} of `{contract.name}`",
        provision.at,
        fill_fix(
            f"define {pronoun} with `serves: {{{lacking[0]}: …}}`, "
            f"or list {pronoun} in `answers` if only the backend knows {pronoun}",
            {"type": "string", "description": f"The value that a consumer receives as `{lacking[0]}`."},
            provision.at.child("serves", lacking[0]),
        ),
        related=tuple(
            RelatedPlace(contract.at.child("fields", each), "the contract's field") for each in lacking
        ),
    )


def _hashed_field_names(contract: Contract) -> list[str]:
    return [name for name, field in contract.fields.items() if field.hashed is not None]


def _is_bare_secret(checker: ModuleChecker, text: Text) -> bool:
    """Return whether `text` is exactly one reference to a secret of the module."""
    own = [checker.module.requires.get(each.requirement) for each in references(text)]
    return len(text) == 1 and own[0] is not None and own[0].contract == "secret"


def _served_secret_fits(checker: ModuleChecker, text: Text, contract: Contract) -> bool:
    """Return False if `text` serves a generated secret unchanged that may violate the contract."""
    ref, credential = text[0], contract.credential
    own = checker.module.requires.get(ref.requirement) if isinstance(ref, Ref) else None
    secret = None if own is None else checker.contract(own)
    if len(text) > 1 or own is None or secret is None or credential is None or secret.name != "secret":
        return True
    return always_fits(own, secret, contract.fields[credential.secret].schema)


def _servable_fields(contract: Contract) -> list[str]:
    return [name for name, field in contract.fields.items() if field.derived is None and field.hashed is None]


def _field_source_fault(provision: Provision, contract: Contract, part: str, name: str) -> str | None:
    """Return why field `name` is invalid under `part` (`serves` or `answers`), or None."""
    field = contract.fields.get(name)
    if field is None:
        return f"`{name}` is not a field of `{contract.name}`"
    if field.derived is not None or field.hashed is not None:
        source = "derived" if field.derived is not None else "hashed by the vault"
        return f"`{name}` already has a source: it is {source}"
    if part == "answers":
        if name in provision.serves:
            return f"`{name}` is in both `serves` and `answers`"
        credential = contract.credential
        if credential is not None and credential.by == "vault" and name == credential.secret:
            return f"`{name}` already has a source: the vault generates it"
        return None
    return _literal_fault(field, name, provision.serves[name])


def _literal_fault(field: Field, name: str, text: Text) -> str | None:
    """Return why a served literal is invalid for `field`; None if it is valid or has references."""
    if references(text):
        return None
    literal = literal_value(text)
    if field.secret:
        return f"`{name}` is a secret and cannot be a literal value"
    readings = (
        [literal, int(literal)] if literal.isascii() and literal.removeprefix("-").isdecimal() else [literal]
    )
    readings += [literal == "true"] if literal in ("true", "false") else []
    problems = [check_value(field.schema, each) for each in readings]
    return None if None in problems else f"the value served for `{name}` is invalid: {problems[0]}"


def _fields_without_source(provision: Provision, contract: Contract) -> list[str]:
    credential = contract.credential
    supplied: set[str | None] = set()
    if credential is not None:
        shared = credential.secret in provision.serves
        supplied = set() if shared else {credential.login}
        supplied |= {credential.secret} if credential.by == "vault" else set()
    with_source = {*provision.serves, *provision.answers, *supplied}
    with_source |= {name for name, field in contract.fields.items() if _has_usable_default(field)}
    return [name for name in _servable_fields(contract) if name not in with_source]


def _has_usable_default(field: Field) -> bool:
    schema = field.schema
    return "default" in schema and not field.secret and check_value(schema, schema["default"]) is None


def _check_accepts(checker: ModuleChecker, provision: Provision, contract: Contract) -> None:
    """Refuse `accepts` entries that are not asks or that loosen the contract's schema."""
    for name, schema in provision.accepts.items():
        at = provision.at.child("accepts", name)
        ask = contract.asks.get(name)
        if ask is None:
            checker.refuse(
                Code.PROVIDES_MISMATCH,
                f"provides.{contract.name}.{name}",
                f"`{name}` is not an ask of the contract `{contract.name}`",
                at,
                suggest(name, contract.asks, "ask"),
            )
            continue
        _, problem = narrow(ask.schema, schema)
        if problem is not None:
            checker.refuse(
                Code.NARROW_LOOSENS,
                f"provides.{contract.name}.{name}",
                problem,
                at,
                "use a schema that is at least as strict as the contract's",
                related=(RelatedPlace(contract.at.child("asks", name), "the contract's schema"),),
            )


# --- the provisioner -----------------------------------------------------------------------------------


def _edge_port_locations(module: Module) -> Iterator[At]:
    """Yield the location of each `edge` provisioner's `at` that names a port."""
    for provision in module.provides.values():
        provisioner = provision.provisioner
        reached = (
            module.requires.get(provisioner.at or "")
            if provisioner is not None and provisioner.adapter == "edge"
            else None
        )
        if reached is not None and reached.contract == "port":
            yield provision.at.child("provisioner", "at").of_value()


def provision_warnings(module: Module, contracts: Mapping[str, Contract]) -> Iterator[Refusal]:
    """Yield warnings for provisions that are probably wrong, but that released versions accept."""
    yield from _edge_port_warnings(module)
    for provision in module.provides.values():
        if contract := contracts.get(provision.contract):
            yield from _altered_login_warnings(module, provision, contract)


def _altered_login_warnings(module: Module, provision: Provision, contract: Contract) -> Iterator[Refusal]:
    """Yield a warning for a served login that the adapter does not create. Only a proxy can translate it."""
    adapter = provision.provisioner.adapter if provision.provisioner else None
    login = contract.credential.login if contract.credential else None
    if adapter not in _EXACT_LOGIN_ADAPTERS or login is None:
        return
    served = provision.serves.get(login, ())
    if _LOGIN in references(served) and served != (_LOGIN,):
        yield module_refusal(
            module,
            Code.PROVIDES_MISMATCH,
            f"consumers cannot sign in as this `{login}`: the adapter `{adapter}` creates their logins "
            "without a prefix or suffix",
            provision.at.child("serves", login).of_value(),
            f"unless a proxy translates the name, remove `{login}` from `serves`",
        )


def _edge_port_warnings(module: Module) -> Iterator[Refusal]:
    """Yield a warning for an edge with its admin API on a port, which 0.1.0 accepted."""
    for at in _edge_port_locations(module):
        yield module_refusal(
            module,
            Code.PROVIDES_MISMATCH,
            "Caddy's admin API has no password, and every container on the node can reach its port",
            at,
            "write `admin unix//config/admin.sock` in the Caddyfile, set `at: config` (the directory "
            "mounted at /config), remove the port, and point `health` at another port "
            "(see `gitmesh help adapters edge`)",
        )


def _check_provisioner(checker: ModuleChecker, provision: Provision, provisioner: Provisioner) -> None:
    """Refuse an adapter that does not suit the contract, and an invalid `at`, `keys`, `admin` or `in`."""
    at = provision.at.child("provisioner")
    name = f"provides.{provision.contract}"
    requires = checker.module.requires
    for adapter, contract in _INTERNAL_ADAPTERS.items():
        if (provisioner.adapter == adapter) != (provision.contract == contract):
            checker.refuse(
                Code.PROVIDES_MISMATCH,
                name,
                f"the adapter `{adapter}` and the contract `{contract}` require each other",
                at.child("adapter").of_value(),
                "use another adapter",
                root=f"{checker.module.name} provides {contract}",
            )
    if provisioner.adapter != "s3" and (provisioner.adapter == "git") != (provisioner.keys is not None):
        fix = "for `git`, set `keys` to an access requirement; for other adapters, remove `keys`"
        folders = [
            key for key, each in requires.items() if each.contract == "access" and key != provisioner.at
        ]
        checker.refuse(
            Code.PROVIDES_MISMATCH,
            name,
            "`keys` (the directory of authorized_keys) is required for the adapter `git` and not allowed "
            "for others",
            at,
            drop_fix(fix, at.child("keys"))
            if provisioner.keys
            else fill_fix(fix, {"enum": folders}, at.child("keys")),
        )
    wanted = _ADAPTER_TARGETS.get(provisioner.adapter, ("port",))
    for key, named in (("at", provisioner.at), ("keys", provisioner.keys)):
        if named is not None:
            kinds = ("directory",) if (provisioner.adapter, key) == ("s3", "keys") else wanted
            _check_adapter_target(checker, name, named, kinds, at.child(key).of_value())
    for key, named in (("at", provisioner.at), ("admin", provisioner.admin), ("keys", provisioner.keys)):
        if named is not None and named in requires and requires[named].optional:
            checker.refuse(
                Code.REFERENCE_OPTIONAL,
                name,
                f"`{named}` is optional, but the provisioner needs it",
                at.child(key).of_value(),
                f"remove `optional` from `{named}`",
                related=(RelatedPlace(requires[named].at, "optional here"),),
            )
    if provisioner.admin is not None:
        _check_admin(checker, name, provision, provisioner.admin)
    if is_hosted(provision):
        _check_hosted(checker, name, provisioner, at)
    inside = provisioner.options.get("in")
    if inside is not None and inside not in checker.module.containers:
        refuse_unknown_container(checker, name, str(inside), at.child("in").of_value())


def _check_hosted(checker: ModuleChecker, name: str, provisioner: Provisioner, at: At) -> None:
    """Refuse `hosted` without the operator values that describe the server."""
    if provisioner.adapter != "postgres" or provisioner.at or provisioner.login or not provisioner.admin:
        problem = "`hosted` needs the adapter `postgres` and `admin`, and replaces `at` and `login`"
        fix = "write `{adapter: postgres, hosted: true, admin: SECRET}`"
        checker.refuse(Code.PROVIDES_MISMATCH, name, problem, at.child(HOSTED), fix)
        return
    requires = checker.module.requires
    schemas = {key: each.schema for key, each in requires.items() if each.schema and not each.optional}
    if missing := [key for key, type_ in SETTINGS.items() if schemas.get(key, {}).get("type") != type_]:
        needed = ", ".join(f"`{key}` ({SETTINGS[key]})" for key in missing)
        problem = f"`hosted` needs these operator values: {needed}"
        fix = "require them as the bundled module `postgres-external` does"
        checker.refuse(Code.PROVIDES_MISMATCH, name, problem, at.child(HOSTED), fix)


def _check_adapter_target(
    checker: ModuleChecker, name: str, named: str, kinds: tuple[str, ...], at: At
) -> None:
    """Refuse the adapter's target, `named`, unless it is a host requirement of one of `kinds`."""
    fit = checker.host_requirements(kinds)
    if named not in fit:
        wanted = " or ".join(kinds)
        fix = suggest(named, fit, f"{wanted} requirement")
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            name,
            f"the module has no {wanted} requirement `{named}` for the adapter",
            at,
            Fix(fix.text, edits=(Respell(named, fit[0]),)) if len(fit) == 1 else fix,
            root=checker.missing_requirement_cause(named),
        )


def _check_admin(checker: ModuleChecker, name: str, provision: Provision, admin: str) -> None:
    """Refuse a provisioner's `admin` unless it names a secret requirement that can be rotated."""
    at = provision.at.child("provisioner", "admin").of_value()
    requires = checker.module.requires
    requirement = requires.get(admin)
    if (
        requirement is not None
        and requirement.kind is ProviderKind.MODULE
        and checker.contract(requirement) is None
    ):
        return  # the unknown contract has its own refusal
    if requirement is None or (requirement.kind, requirement.contract) != (ProviderKind.MODULE, "secret"):
        secrets = [each.name for each in requires.values() if each.contract == "secret"]
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            name,
            f"the administrator's password must be a secret requirement, and `{admin}` is not one",
            at,
            suggest(admin, secrets, "secret requirement"),
            root=checker.missing_requirement_cause(admin),
        )
    elif requirement.takes not in (None, RotationMode.START, RotationMode.APPLY):
        checker.refuse(
            Code.PROVIDES_MISMATCH,
            name,
            f"`{admin}` is the provisioner's password, so it cannot have `takes: {requirement.takes}`",
            at,
            f"set `takes: apply` for `{admin}` if the provisioner can change it; otherwise remove `takes`",
            related=(RelatedPlace(requirement.at, "required here"),),
        )
