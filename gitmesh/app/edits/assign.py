"""Create or edit an assignment from the options of `assign` and `add`."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import product
from typing import NoReturn, Protocol

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.assignment_draft import (
    AssignmentDraft,
    draft_edit,
    set_connection_limits,
    set_default_names,
)
from gitmesh.app.edits.connection_edits import split_entries
from gitmesh.app.edits.data_notes import earlier_backup_notes
from gitmesh.app.edits.file_headings import add_assignment_headings
from gitmesh.app.edits.hosted_choice import refuse_unchosen_server, unchosen_servers
from gitmesh.app.edits.list_edits import put_list
from gitmesh.app.edits.public_notes import public_change_notes
from gitmesh.app.edits.repeated_settings import combine_settings
from gitmesh.app.edits.save_edits import MeshEdit, is_of_module
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.workspace.arguments import (
    check_environment_name,
    check_grant,
    check_node_exists,
    check_seat,
    describe_setting,
    lookup_requirement,
    parse_place,
    parse_value,
    pinnable_provider,
    require_module,
    require_node,
    validate_value,
)
from gitmesh.app.workspace.bundled_jobs import own_job_note
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.git_advice import fetch_command
from gitmesh.catalogue.image_facts import image_warnings
from gitmesh.core.data.orphans import orphans_of, reclaim_settings
from gitmesh.core.data.requirements import is_fixed_secret, stateful_requirements
from gitmesh.core.model.hosted import MAX_CONNECTIONS, NOT_BACKED_UP, administers_hosted_server
from gitmesh.core.model.hostname import normalise_name
from gitmesh.core.model.identity import make_identity
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.list_keys import REPLICAS, find_list_key
from gitmesh.core.model.mesh import PRODUCTION, Json, Module
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.assignment_schema import value_schemas
from gitmesh.core.resolve.bindings import default_place
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.checks.replica_checks import private_server_warnings
from gitmesh.core.resolve.checks.replica_routes import replica_route_warnings
from gitmesh.core.resolve.public_names import default_names
from gitmesh.report.refusals.terminal import render


class AssignOptions(Struct, frozen=True):
    """The options of `assign` and `add`, as typed on the command line."""

    pins: tuple[str, ...] = ()
    values: tuple[str, ...] = ()
    places: tuple[str, ...] = ()
    uses: tuple[str, ...] = ()
    seats: tuple[str, ...] = ()
    grants: tuple[str, ...] = ()
    fresh: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()
    without: tuple[str, ...] = ()
    auto_use: bool | None = None
    environment: str | None = None
    shared: bool | None = None
    replicas: str | None = None
    """Node names with commas between them. An empty string removes all replicas."""

    def __post_init__(self) -> None:
        check_environment_name(self.environment)
        if both := sorted({*self.uses} & {*self.without}):
            raise UsageError(f"--use and --without cannot both be used for `{both[0]}`")
        if both := sorted({*self.moved} & {*self.fresh}):
            raise UsageError(f"--moved and --fresh cannot both be used for `{both[0]}`")

    @property
    def added_replicas(self) -> list[str]:
        """Return the names that `--replicas` or `--set` add as replicas, without validating them."""
        pairs = (each.partition("=") for each in self.values)
        texts = [text for key, _, text in pairs if key.removesuffix("+") == REPLICAS.name]
        entries = (entry for text in (self.replicas or "", *texts) for entry in split_entries(text))
        return _split_nodes(",".join(entries))


class AssignPrompter(Protocol):
    """Asks the operator for the choices and values that an assignment lacks."""

    def choose_provider(self, requirement: str, candidates: Mapping[str, str]) -> str:
        """Return one of `candidates`, which maps provider IDs to descriptions."""

    def ask_value(self, key: str, description: str, rejected: UsageError | None) -> str:
        """Return the text of a value, or "" to skip it. `rejected` is the error of the previous attempt."""


def assign_module(
    checkout: Checkout,
    name: str,
    node: str,
    options: AssignOptions,
    *,
    prompter: AssignPrompter | None = None,
    typed_values: Mapping[str, Json] | None = None,
) -> tuple[MeshEdit, list[str]]:
    """Return the edit that assigns a module to a node, and the notes that apply even if no file changes."""
    module, id_ = assignable_module(checkout, name), f"{name}@{node}"
    options = _with_set_replicas(checkout, module, node, options)
    draft, fresh_notes = draft_assignment(checkout, module, node, options, typed_values)
    if id_ not in checkout.mesh.assignments or options.uses:
        _choose_hosted_servers(draft, id_, prompter)
    notes = complete_assignment(draft, module, id_, prompter)
    notes += _separate_service_notes(checkout, module, node)
    if options.replicas is not None:
        notes += public_change_notes(checkout, draft.after())
        notes += replica_warning_notes(draft.after(), id_)
    return draft_edit(draft, id_, [*fresh_notes, *notes]), fresh_notes


def replica_warning_notes(after: Checkout, id_: str) -> list[str]:
    """Return the warnings that `check` has about the replicas of `id_`."""
    if not (id_ in after.mesh.assignments and after.mesh.assignments[id_].replicas):
        return []
    warnings = (*replica_route_warnings(after.resolve()[0].reader), *private_server_warnings(after.mesh))
    own = (each for each in warnings if assignment_of(each.subject) == id_)
    return [f"warning: {each.message}; {each.answers[0].text}" for each in own]


def _separate_service_notes(checkout: Checkout, module: Module, node: str) -> list[str]:
    """Point out that a site's second assignment is not a replica."""
    others = checkout.assignments_of(module.name)
    is_site = any(each.contract == "route" for each in module.requires.values())
    if not is_site or len(others) != 1 or others[0].node == node:
        return []
    return [
        f"this service shares no data or host name with {others[0].id}; for a copy that does, undo this and "
        f"run: gitmesh set {module.name} replicas+={node}"
    ]


def draft_assignment(
    checkout: Checkout,
    module: Module,
    node: str,
    options: AssignOptions,
    typed_values: Mapping[str, Json] | None = None,
) -> tuple[AssignmentDraft, list[str]]:
    """Apply the options to the assignment's file without prompting. Raises CommandError.

    Return the draft, and notes about its values and the remaining steps for `--fresh`.
    """
    check_node_exists(checkout.mesh, node)
    options = _with_set_replicas(checkout, module, node, options)
    _check_single_lead(checkout, module, node, options)
    draft = AssignmentDraft.of(checkout, module.name, node)
    id_, is_new = f"{module.name}@{node}", not draft.blob
    if is_new and module.derived_from:
        draft.put(["module"], module.derived_from)
        if options.environment is None:
            options = replace(options, environment=default_environment(checkout, module.name, node))
    for key, value, default in (
        ("environment", options.environment, PRODUCTION),
        ("shared", options.shared, False),
    ):
        if value == default:
            draft.drop([key])
        elif value is not None:
            draft.put([key], value)
    if options.replicas is not None:
        _put_replicas(draft, node, options.replicas)
    # Headings touch the whole file, so adding them to a small edit would conflict with other branches.
    if is_new or draft.spread or (options == AssignOptions() and not typed_values):
        add_assignment_headings(draft, module)
    if options.moved and id_ not in checkout.mesh.assignments:
        _check_not_elsewhere(checkout, module.name, node, options.moved)
    uses = list(options.uses)
    if options.auto_use and id_ not in checkout.mesh.assignments:
        storage = _initial_storage(checkout, module, id_, options.environment or PRODUCTION)
        uses += (each for each in storage if each not in options.without)
    if is_new and not options.fresh:
        _reclaim_orphans(draft, module, node, uses)
    _put_uses(draft, module, uses, options)
    for seat in options.seats:
        check_seat(checkout.mesh, module, seat)
        draft.add("holds", seat)
    for grant in options.grants:
        check_grant(module, grant)
        draft.add("grants", grant)
    draft.grant_bundled_jobs(module)
    draft.grant_own_jobs(module)
    fresh_notes = [note for name in options.fresh for note in _mark_fresh(draft, module, node, name)]
    for name in options.moved:
        _check_has_content(draft, module, name)
        if is_fixed_secret(module.requires[name]):
            raise UsageError(f"`{name}` is a secret, and secrets move automatically\nomit --moved {name}")
        draft.add("moved", name)
    for name, provider in _by_requirement(options.pins, "--pin", "REQUIREMENT=PROVIDER").items():
        draft.put(["pins", name], pinnable_provider(checkout.mesh, module, name, provider))
    value_notes = _put_values(draft, module, id_, options.values, typed_values or {})
    for name, where in _by_requirement(options.places, "--place", "REQUIREMENT=PATH|NUMBER").items():
        draft.put(["place", name], parse_place(module, name, where))
    return draft, [*fresh_notes, *value_notes]


def default_environment(checkout: Checkout, name: str, node: str) -> str:
    """Return the service's environment. An instance keeps it on further nodes, and when it is added again."""
    id_, record = f"{name}@{node}", checkout.record
    if written := checkout.mesh.assignments.get(id_):
        return written.environment
    with_data = {each.as_ for each in record.orphans.values() if each.assignment == id_}
    removed = [entry for as_, entry in record.unassigned.items() if as_ in with_data]
    for entry in (record.of(id_), *removed):
        if entry.instance_of:
            return entry.environment or PRODUCTION
    return next((each.environment for each in checkout.assignments_of(name) if each.instance_of), PRODUCTION)


def complete_assignment(
    draft: AssignmentDraft, module: Module, id_: str, prompter: AssignPrompter | None
) -> list[str]:
    """Set default public names and limits, prompt for missing input, and return notes.

    Raises RefusedError if a provider is ambiguous and there is no `prompter`.
    """
    named = set_default_names(draft, id_)
    _choose_providers(draft, id_, prompter)
    if prompter:
        _ask_values(draft, module, id_, prompter)
    set_connection_limits(draft, id_)
    unstated = (
        "warning: one service can take all of the server's connections until you state their total: "
        f"gitmesh set {id_} {MAX_CONNECTIONS} NUMBER"
    )
    return [
        *named,
        *([unstated] if _lacks_connection_total(draft, module, id_) else []),
        *([own_job_note(module, id_)] if draft.has_granted_own_jobs else []),
        *earlier_backup_notes(draft.checkout, id_),
        *(
            f"warning: {each.message}; for details, run gitmesh catalogue lint"
            for each in image_warnings(module)
        ),
    ]


def assignable_module(checkout: Checkout, module: str) -> Module:
    """Return the named module, or raise CommandError with the refusals of its files."""
    own = [each for each in checkout.refused if is_of_module(each, module)]
    if own and module not in checkout.mesh.modules:
        report = render(
            sort_refusals(own), checkout.files, colour=False, effect="the module cannot be assigned"
        )
        raise CommandError(f"module `{module}` is invalid:\n\n{report.rstrip()}", "gitmesh check")
    return require_module(checkout.mesh, module)


def _initial_storage(checkout: Checkout, module: Module, id_: str, environment: str) -> list[str]:
    """Return the optional storage for a new assignment: what it used before, or else what the mesh offers.

    The choice is written to the file once, because switching later would leave data behind.
    """
    mesh = checkout.mesh
    storage = [
        each
        for each in module.requires.values()
        if each.optional and each.contract in mesh.contracts and mesh.contracts[each.contract].keeps_content
    ]
    if earlier := {*orphans_of(checkout.record.orphans, id_), *checkout.record.of(id_).providers}:
        return [each.name for each in storage if each.name in earlier]
    in_production = [
        each for each in checkout.services_running(module.source_name) if each.environment == PRODUCTION
    ]
    if environment != PRODUCTION and in_production:  # so that production's restore points fit
        return [each.name for each in storage if in_production[0].opts_into(each.name)]
    return [each.name for each in storage if candidates_of(mesh, each, environment).able]


def _with_set_replicas(
    checkout: Checkout, module: Module, node: str, options: AssignOptions
) -> AssignOptions:
    """Return the options with `--set replicas=…` turned into `--replicas`, which checks the nodes."""
    given = [
        each
        for each in options.values
        if "=" in each and find_list_key(module, each.partition("=")[0]) is REPLICAS
    ]
    if not given:
        return options
    pairs = [_split_option_pair(each, "--set", "KEY=VALUE", may_be_empty=True) for each in given]
    if options.replicas is not None:
        pairs.append((REPLICAS.name, options.replicas))
    draft = AssignmentDraft.of(checkout, module.name, node)
    for key, text in combine_settings(checkout.mesh, module, pairs).items():
        put_list(draft, f"{module.name}@{node}", REPLICAS, key, text)
    others = tuple(each for each in options.values if each not in given)
    nodes = draft.entries(REPLICAS.name) or ()
    return replace(options, values=others, replicas=",".join(nodes))


def _check_single_lead(checkout: Checkout, module: Module, node: str, options: AssignOptions) -> None:
    """Raise UsageError for a second assignment of a service that has or would get replicas."""
    others, typed = checkout.assignments_of(module.name), _split_nodes(options.replicas or "")
    if not others or any(each.node == node for each in others):
        return
    lead = next((each for each in others if each.replicas), others[0])
    if not (typed or lead.replicas):
        return
    problem = f"{lead.id} already exists, and a service with replicas has only one assignment"
    if (environment := options.environment) not in (None, lead.environment):
        source = module.source_name
        raise UsageError(
            f"{problem}\nto run it in `{environment}` too, pass --instance:",
            f"gitmesh add {source} --instance {source}-{environment} --environment {environment}",
        )
    nodes = sorted({*(typed or lead.replicas), node} - {lead.node})
    raise UsageError(
        f"{problem}; nothing was written\nif you meant to run more copies of it:",
        shlex.join(("gitmesh", "set", lead.id, f"replicas={','.join(nodes)}")),
    )


def _split_nodes(text: str) -> list[str]:
    return sorted(set(text.replace(",", " ").split()))


def _put_replicas(draft: AssignmentDraft, lead: str, text: str) -> None:
    """Replace the assignment's replicas with the nodes in `text`. Raises UsageError."""
    nodes = _split_nodes(text)
    for node in nodes:
        if node.isdigit() and node not in draft.checkout.mesh.nodes:
            others = sorted(draft.checkout.mesh.nodes.keys() - {lead})
            raise UsageError(
                "replicas are the nodes that run more copies, not a number\n"
                f"other nodes: {first_and_more(others) or 'none; add one with `gitmesh node add`'}"
            )
        check_node_exists(draft.checkout.mesh, node)
    if lead in nodes:
        raise UsageError(f"`{lead}` already runs the lead\npass only the other nodes as replicas")
    if nodes:
        draft.put(["replicas"], list(nodes))
    else:
        draft.drop(["replicas"])


def _put_uses(draft: AssignmentDraft, module: Module, uses: Sequence[str], options: AssignOptions) -> None:
    """Enable and disable optional requirements, removing the entries that would contradict the choice."""
    if options.auto_use is not None:
        draft.put(["auto-use"], options.auto_use)
    for names, key, opposite in ((uses, "uses", "without"), (options.without, "without", "uses")):
        for name in names:
            _check_optional(module, name)
            draft.add(key, name)
            draft.remove(opposite, name)
    for section, name in product(("pins", "place"), options.without):
        if draft.has_entry(section, name):
            draft.drop([section, name])


def _put_values(
    draft: AssignmentDraft, module: Module, id_: str, texts: Sequence[str], typed: Mapping[str, Json]
) -> list[str]:
    """Validate and write values, given as KEY=VALUE `texts` or as `typed` Python values. Return warnings."""
    mesh = draft.checkout.mesh
    pairs = [_split_option_pair(each, "--set", "KEY=VALUE", may_be_empty=True) for each in texts]
    pairs = list(combine_settings(mesh, module, pairs).items())
    notes = []
    for key, text in pairs:
        if list_key := find_list_key(module, key):
            notes += put_list(draft, id_, list_key, key, text)
    pairs = [(key, text) for key, text in pairs if not find_list_key(module, key)]
    values = [(key, text, parse_value(mesh, module, key, text)) for key, text in pairs]
    values += [(key, str(value), validate_value(mesh, module, key, value)) for key, value in typed.items()]
    for key, _, value in values:
        draft.put(["values", key], value)
    _check_public_names_unchanged(draft.checkout, module, id_, values)
    return notes


def _check_public_names_unchanged(
    checkout: Checkout, module: Module, id_: str, values: Sequence[tuple[str, str, Json]]
) -> None:
    """Refuse `values` (key, typed text, parsed value) that change an assignment's public name.

    The user most likely wants a second instance. A default name that was never deployed may change.
    """
    mesh = checkout.mesh
    if id_ not in mesh.assignments:
        return
    defaults = {} if id_ in checkout.record.assignments else default_names(mesh, mesh.assignments[id_])
    has = {key: value for key, value in mesh.assignments[id_].values.items() if value != defaults.get(key)}
    for key, text, value in values:
        name, _, ask = key.partition(".")
        contract = mesh.contracts.get(module.requires[name].contract) if name in module.requires else None
        if contract is None or ask not in contract.unique or key not in has:
            continue
        if normalise_name(has[key]) != normalise_name(value):
            raise RefusedError(
                f"{id_} already exists as `{has[key]}`; nothing was written\n"
                f"to run a second one: gitmesh add {module.source_name} --instance NAME\n"
                "to change the public name of this one:",
                shlex.join(("gitmesh", "set", id_, f"{key}={text}")),
            )


def _check_not_elsewhere(checkout: Checkout, module: str, node: str, moved: Sequence[str]) -> None:
    """Reject `--moved` if it would add a second instance of a module that runs on another node."""
    others = checkout.assignments_of(module)
    if others and not orphans_of(checkout.record.orphans, f"{module}@{node}"):
        raise UsageError(
            f"--moved does not apply because {module}@{node} does not exist; nothing was written\n"
            "use `gitmesh move` to move the service, or omit --moved to add another instance\n"
            f"if you meant {others[0].id}:",
            shlex.join(("gitmesh", "assign", module, others[0].node, *(f"--moved={each}" for each in moved))),
        )


def _reclaim_orphans(draft: AssignmentDraft, module: Module, node: str, uses: Collection[str]) -> None:
    """Restore the settings with which a reassigned module finds its orphaned data (G8)."""
    has = {name: each for name, each in module.requires.items() if name in uses or not each.optional}
    left = orphans_of(draft.checkout.record.orphans, f"{module.name}@{node}")
    machine = require_node(draft.checkout.mesh, node)
    usual = [default_place(machine, module.name, each) for each in has.values()]
    kept = {name: each for name, each in left.items() if name in has}
    for key, value in reclaim_settings(module, kept, make_identity(module.name, node), usual).items():
        draft.put_each(key, value)


def _check_has_content(draft: AssignmentDraft, module: Module, name: str) -> None:
    """Raise UsageError unless `name` is a kind of requirement that stores data, such as a directory."""
    eligible = stateful_requirements(module, draft.checkout.mesh.contracts)
    lookup_requirement(module, name)
    if name not in eligible:
        raise UsageError(
            f"`{name}` stores no data\n"
            f"requirements of `{module.name}` that store data: {', '.join(eligible) or 'none'}"
        )


def _mark_fresh(draft: AssignmentDraft, module: Module, node: str, name: str) -> list[str]:
    """Mark a requirement's data to start empty, and return notes about the remaining steps.

    A `fresh` entry applies once (G8), so an entry that was already deployed is removed first.
    """
    _check_has_content(draft, module, name)
    id_ = f"{module.name}@{node}"
    assignment = draft.checkout.mesh.assignments.get(id_)
    if name in draft.checkout.record.of(id_).fresh:
        draft.drop_used_confirmations(id_, name)
        command = f"gitmesh assign {module.name} {node} --fresh {name}"
        return [
            f"removed the already used `fresh` entry for `{name}`; deploy this change, then run: {command}"
        ]
    if assignment is None or not assignment.is_fresh(name):
        draft.add("fresh", name)
    elif (
        assignment.fresh is True
        and is_fixed_secret(module.requires[name])
        and draft.checkout.record.of(id_).as_
    ):
        # `fresh: true` covers only the first deploy, and does not reset a secret later.
        draft.put(["fresh"], [name])
    else:
        return [
            f"`fresh` is already set for `{name}` and applies with the next deploy; if it was already "
            f"deployed, run {fetch_command(draft.checkout.folder)} and repeat this command"
        ]
    return []


def _check_optional(module: Module, name: str) -> None:
    """Raise UsageError unless `name` is an optional requirement of the module."""
    if not lookup_requirement(module, name).optional:
        raise UsageError(f"`{name}` is not optional: `{module.name}` always uses it")


def _split_option_pair(text: str, option: str, form: str, *, may_be_empty: bool = False) -> tuple[str, str]:
    left, equals, right = text.partition("=")
    if not (left and equals and (right or may_be_empty)):
        raise UsageError(f"{option} expects {form}")
    return left, right


def _by_requirement(texts: Iterable[str], option: str, form: str) -> dict[str, str]:
    """Return the values of a repeatable option. Raises UsageError if a requirement has different ones."""
    found: dict[str, str] = {}
    for name, value in (_split_option_pair(each, option, form) for each in texts):
        if found.setdefault(name, value) != value:
            raise UsageError(f"{option} was given different values for `{name}`\nremove all but one")
    return found


def _choose_hosted_servers(draft: AssignmentDraft, id_: str, prompter: AssignPrompter | None) -> None:
    """Prompt before using a hosted server, and pin the answer. Raises RefusedError without a `prompter`."""
    for name, server, others in list(unchosen_servers(draft, id_)):
        if prompter is None:
            refuse_unchosen_server(id_, name, server, others)
        candidates = {each: f"`{each}`" for each in others} | {server: f"`{server}` ({NOT_BACKED_UP})"}
        draft.put(["pins", name], prompter.choose_provider(name, candidates))


def _choose_providers(draft: AssignmentDraft, id_: str, prompter: AssignPrompter | None) -> None:
    """Prompt for each ambiguous provider and pin it (B4). Raises RefusedError without a `prompter`."""
    _, refusals = draft.after().resolve()
    own_refusals = [each for each in refusals if each.subject == id_ or each.subject.startswith(f"{id_}.")]
    open_choices = {
        each.subject.removeprefix(f"{id_}."): _candidate_providers(each)
        for each in own_refusals
        if each.code is Code.AMBIGUOUS_PROVIDER
    }
    for requirement, candidates in open_choices.items():
        if prompter is None:
            _refuse_ambiguous_providers(id_, open_choices, _missing_value_keys(own_refusals, id_))
        draft.put(["pins", requirement], prompter.choose_provider(requirement, candidates))


def _missing_value_keys(refusals: Iterable[Refusal], id_: str) -> list[str]:
    return [each.subject.removeprefix(f"{id_}.") for each in refusals if each.code is Code.VALUE_MISSING]


def _lacks_connection_total(draft: AssignmentDraft, module: Module, id_: str) -> bool:
    """Return whether a new hosted server has no stated total. Scripts may omit it."""
    is_new = id_ not in draft.checkout.mesh.assignments
    if not (is_new and administers_hosted_server(module) and MAX_CONNECTIONS in module.requires):
        return False
    added = draft.after().mesh.assignments.get(id_)
    return added is not None and MAX_CONNECTIONS not in added.values


def _ask_values(draft: AssignmentDraft, module: Module, id_: str, prompter: AssignPrompter) -> None:
    """Prompt for each missing value. Skipped values are reported as refusals later (B5)."""
    after = draft.after()
    known = value_schemas(after.mesh, module)
    own_refusals = [each for each in after.resolve()[1] if each.subject.startswith(f"{id_}.")]
    keys = _missing_value_keys(own_refusals, id_)
    if _lacks_connection_total(draft, module, id_):
        keys.append(MAX_CONNECTIONS)
    for key in keys:
        rejected, description = None, describe_setting(after.mesh, module, key).strip()
        while key in known and (text := prompter.ask_value(key, description, rejected)):
            try:
                draft.put(["values", key], parse_value(after.mesh, module, key, text))
                break
            except UsageError as error:
                rejected = error


def _candidate_providers(refusal: Refusal) -> dict[str, str]:
    """Return the descriptions of a refusal's candidate providers by ID, with a seat holder first."""
    return {fix.option.provider: fix.option.label for fix in refusal.answers if fix.option}


def _refuse_ambiguous_providers(
    id_: str, open_choices: dict[str, dict[str, str]], open_values: Sequence[str]
) -> NoReturn:
    lines = []
    for requirement, candidates in open_choices.items():
        lines.append(f"{id_}.{requirement}: {len(candidates)} providers are available; choose one with")
        lines += [f"  --pin {requirement}={provider}    {label}" for provider, label in candidates.items()]
    for key in open_values:
        lines += [f"{id_}.{key}: the value is missing; set it with", f"  --set {key}=VALUE"]
    raise RefusedError("\n".join((*lines, "nothing was written")))
