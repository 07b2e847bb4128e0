"""Draft the change that `gitmesh add` commits: modules, assignments and supplied secrets. Writes nothing."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.add.environment import omitted_setting_notes, share_mesh_wide_providers, storage_to_duplicate
from gitmesh.app.add.hosted_server import settle_hosted_servers
from gitmesh.app.add.instance import pin_displaced_consumers, source_module
from gitmesh.app.add.placement import queue_node
from gitmesh.app.add.wiring import providing_modules
from gitmesh.app.edits.allowances import clear_spent_allowances
from gitmesh.app.edits.assign import (
    AssignOptions,
    AssignPrompter,
    assignable_module,
    complete_assignment,
    default_environment,
    draft_assignment,
)
from gitmesh.app.edits.assignment_draft import set_default_names
from gitmesh.app.edits.assignment_edits import set_values
from gitmesh.app.edits.kept_providers import added_pin_notes
from gitmesh.app.errors import CommandError, RefusedError, UsageError, did_you_mean
from gitmesh.app.images.architectures import require_images
from gitmesh.app.images.bundled import (
    PinnedFiles,
    copy_module,
    copy_spreads,
    outdated_contracts,
    refresh_unused_copy,
)
from gitmesh.app.keys.hand import hand_secret
from gitmesh.app.keys.secret_variable import set_secret_variable
from gitmesh.app.workspace.arguments import check_node_exists, describe_setting
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import contract_paths, shipped_modules
from gitmesh.catalogue.bundled import contracts_of, module_path, origin_of, release_files
from gitmesh.catalogue.listing import list_entries
from gitmesh.core.model.exclusive_database import is_exclusive
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import PRODUCTION, Module, Node, Requirement
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.model.route import FORWARD_AUTH, with_sign_in
from gitmesh.core.resolve.seats import GUARDED_SEATS
from gitmesh.report.refusals.terminal import render
from gitmesh.trust.secret import Secret
from gitmesh.trust.sops_rules import RULES

_NODE_INDEPENDENT_CODES = (
    Code.VALUE_MISSING,
    Code.AMBIGUOUS_PROVIDER,
    Code.HANDED_MISSING,
    Code.GRANT_MISSING,
    Code.ENVIRONMENT_CROSSED,
    Code.SECRET_CROSSED,
)
"""Refusals that the operator must fix on any node, so they do not make a node unsuitable."""


class DraftListener(Protocol):
    """The events and questions that arise while an addition is drafted."""

    def using_bundled_module(self, module: str) -> None:
        """Report that the mesh lacks the module, so the bundled one is copied in."""

    def progress(self, activity: str) -> None:
        """Report a step that may be slow."""

    def ask_secret(self, name: str) -> Secret:
        """Return the value of a secret that the operator supplies."""

    def show_notes(self, notes: Sequence[str]) -> None:
        """Report warnings, and the choices and values that were filled in."""

    def choose_node(self, module: str, suitable: Sequence[str], why_not: Mapping[str, str]) -> str:
        """Return one of the `suitable` nodes. `why_not` maps every node to its problem, or to ""."""

    def confirm_hosted_server(self, question: str) -> bool:
        """Return whether to use a hosted server that the operator did not name."""


class Addition(Struct, frozen=True):
    """A request to run the module `source` as the service `name`. Its methods raise `CommandError`.

    `head` is the last commit and `tree` the working tree. `prompter` is None if nobody can be asked.
    """

    name: str
    source: str
    head: Checkout
    tree: Checkout
    wishes: AssignOptions
    prompter: AssignPrompter | None
    listener: DraftListener
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    """The values of supplied secrets, by requirement or setting. They enable optional requirements."""
    variable_files: tuple[Path, ...] = ()
    """A `.env` file, which `prepare_with_variables` loads."""
    generated: PinnedFiles | None = None
    """For an image, its metadata and the files of its module if that is new."""
    command: str | None = None
    """The command that writes those files again, for the fixes of errors."""

    def select_node(self, requested: str | None) -> str:
        """Return the node that `prepare` would choose."""
        return self._place(requested)[2]

    def prepare(self, node: str | None) -> tuple[str, Checkout]:
        """Return the chosen node, and HEAD with only this addition applied. Raise if that is refused."""
        node, after = self._draft(node)
        id_ = f"{self.name}@{node}"
        pins = pin_displaced_consumers(self.head, after)
        unpinned, after = after, after.with_files(pins)
        self.listener.show_notes(added_pin_notes(unpinned.mesh, after.mesh))
        if refusals := after.resolve()[1]:
            raise self._refusal_error(after, id_, refusals)
        if after.mesh.assignments[id_].stopped:
            raise RefusedError(f"{id_} is already added, but stopped", f"gitmesh resume {id_} --sync")
        overwritten = (
            changed_paths(self.head, after)
            & changed_paths(self.head, self.tree)
            & changed_paths(self.tree, after)
        )
        # Drafted assignments start from the working tree, so they include its edits.
        drafted = {id_} | (after.mesh.assignments.keys() - self.head.mesh.assignments.keys())
        drafted_files = {f"assignments/{node_of(each)}/{module_of(each)}.yaml" for each in drafted}
        if lost := sorted(overwritten - drafted_files):
            raise CommandError(
                f"adding {self.name} would overwrite uncommitted changes in {', '.join(lost)}\n"
                "commit or undo them first",
                "git status",
            )
        return node, after

    def _place(self, node: str | None) -> tuple[Checkout, Module, str]:
        """Return HEAD with the module's files, the module and its node."""
        generated = self.generated or PinnedFiles({})
        pinned = generated if generated.changes else self._module_files()
        pinned = replace(pinned, images={**pinned.images, **generated.images})
        base = self.head.with_files({**clear_spent_allowances(self.head), **pinned.changes})
        module = self._loaded_module(base)
        node = self._select_node(base, module, pinned, node)
        if node in base.mesh.nodes:
            pinned.check_architecture(base.mesh.nodes[node])
        return base, module, node

    def _draft(self, node: str | None) -> tuple[str, Checkout]:
        base, module, node = self._place(node)
        id_, path = f"{self.name}@{node}", f"assignments/{node}/{self.name}.yaml"
        self._check_same_environment(id_)
        if not self.head.services_running(self.source):
            base = base.with_files(copy_spreads(base, self.source, self.listener.progress))
        base = base.with_files({path: self.tree.files.get(path, base.files.get(path))})
        if id_ not in self.head.mesh.assignments or self.wishes != AssignOptions() or self.secrets:
            wishes = self.wishes if id_ in base.mesh.assignments else self._with_defaults(base, module, node)
            required = (name for name in self.secrets if not _is_setting(name))
            enabled = [name for name in required if _supplied_requirement(module, name).optional]
            wishes = replace(wishes, uses=(*wishes.uses, *enabled))
            draft, notes = draft_assignment(base, module, node, wishes)
            self.listener.show_notes(notes)
            for contract in sorted(set(_unprovided(draft.after(), id_).values())):
                server_node = self._server_node(draft.after(), module, contract, node)
                draft.checkout = self._with_provider(draft.checkout, contract, node, server_node)
            if id_ not in self.head.mesh.assignments:
                environment = self._environment(node)
                for server in sorted(storage_to_duplicate(draft.after().mesh, id_)):
                    reason = f"`{environment}` needs its own {server}"
                    draft.checkout = self._with_server(draft.checkout, server, node, environment, reason)
                self._announce_production(draft.after(), id_)
                self.listener.show_notes(share_mesh_wide_providers(draft, id_))
                self.listener.show_notes(omitted_setting_notes(draft.after().mesh, id_))
            settle_hosted_servers(draft, id_, self.prompter, self.listener.confirm_hosted_server)
            self.listener.show_notes(complete_assignment(draft, module, id_, self.prompter))
            base = draft.after()
        base = self._with_secrets(base, id_)
        for key in filter(_is_setting, self.secrets):
            base = _with_secret_setting(base, id_, key, self.secrets[key])
        require_images(self.head, base)
        return node, base

    def _environment(self, node: str) -> str:
        return self.wishes.environment or default_environment(self.tree, self.name, node)

    def _announce_production(self, after: Checkout, id_: str) -> None:
        """Point out the default, because an instance may be meant as staging."""
        added = after.mesh.assignments.get(id_)
        if added and added.instance_of and added.environment == PRODUCTION and not self.wishes.environment:
            note = (
                f"{self.name} will be in production and use production's servers\n"
                "to keep it apart, pass another environment, such as --environment staging"
            )
            self.listener.show_notes([note])

    def _check_same_environment(self, id_: str) -> None:
        """Refuse to take an existing service out of its environment, which a forgotten --instance would."""
        existing, wanted = self.head.mesh.assignments.get(id_), self.wishes.environment
        if existing is None or wanted in (None, existing.environment):
            return
        problem, instance = f"{id_} already runs in `{existing.environment}`", f"{self.source}-{wanted}"
        if self.name == instance:
            raise UsageError(f"{problem}\nto change that:", f"gitmesh assign {id_} --environment {wanted}")
        raise UsageError(
            f"{problem}\nto run it in `{wanted}` too:",
            f"gitmesh add {self.source} --instance {instance} --environment {wanted}",
        )

    def _loaded_module(self, base: Checkout) -> Module:
        """Return the module. If it is invalid and its contracts are outdated, suggest their update."""
        if self.source not in base.mesh.modules and (outdated := outdated_contracts(base, self.source)):
            raise RefusedError(
                f"{self.source} needs newer contracts, which could not be merged automatically\n"
                "update them, resolve any conflicts and commit:",
                " && ".join(f"gitmesh catalogue update {name}" for name in outdated),
            )
        module = assignable_module(base, self.source)
        return module if self.name == self.source else module.as_instance(self.name)

    def _with_defaults(self, base: Checkout, module: Module, node: str) -> AssignOptions:
        """Return a new assignment's options, with automatic wiring and the seats that only it can hold."""
        mesh, wishes = base.mesh, self.wishes
        rivals = {
            each.module for each in mesh.assignments.values() if each.environment == PRODUCTION or each.holds
        }
        taken = {seat for each in mesh.modules.values() if each.name in rivals for seat in each.seats}
        seats = (each for each in module.seats if each not in (*taken, *GUARDED_SEATS))
        if wishes.auto_use is None:
            wishes = replace(wishes, auto_use=True)
        if self._environment(node) != PRODUCTION:
            return wishes
        if wishes.shared is None and FORWARD_AUTH in module.provides and mesh.environments() - {PRODUCTION}:
            wishes = replace(wishes, shared=True)
        return replace(wishes, seats=(*wishes.seats, *seats))

    def _server_node(self, after: Checkout, module: Module, contract: str, node: str) -> str:
        """Return the node for a missing server. Other environments keep theirs off production's nodes."""
        is_queue = any(each.contract == contract and is_exclusive(each) for each in module.requires.values())
        if is_queue and self._environment(node) == PRODUCTION:
            return queue_node(after, f"{self.name}@{node}")
        return node

    def _with_provider(self, base: Checkout, contract: str, node: str, server_node: str) -> Checkout:
        """Add the missing storage server. For other providers, which need decisions, raise RefusedError."""
        name, *others = providing_modules(base.mesh, contract)
        problem = f"{self.name} needs `{contract}`, which no service provides"
        if others or not base.mesh.contracts[contract].keeps_content:
            alternatives = f"  # or {', '.join(others)}" if others else ""
            raise RefusedError(
                f"{problem}\nnothing was written; add a provider first:", f"gitmesh add {name}{alternatives}"
            )
        return self._with_server(base, name, server_node, self._environment(node), problem)

    def _with_server(self, base: Checkout, module: str, node: str, environment: str, reason: str) -> Checkout:
        """Add a storage server to the service's environment."""
        is_first = environment == PRODUCTION and not base.assignments_of(module)
        name = module if is_first else f"{module}-{environment}"
        self.listener.show_notes([f"{reason}, so {name} will be added too"])
        source, wishes = source_module(base, name, module), AssignOptions(environment=environment)
        provider = replace(self, name=name, source=source, head=base, wishes=wishes, secrets={})
        provider = replace(provider, variable_files=(), generated=None, command=None)
        return provider._draft(None if self.tree.assignments_of(name) else node)[1]

    def _with_secrets(self, base: Checkout, id_: str) -> Checkout:
        """Add the secrets that the operator supplies, as an option, with `gitmesh hand` or at a prompt."""
        resolved = base.resolve()[0].secrets if self.secrets else {}
        given = {
            resolved[key].handed: value
            for name, value in self.secrets.items()
            if (key := f"{id_}.{name}") in resolved
        }
        for name in _supplied_secrets(base, id_):
            path = f"handed/{name}.yaml"
            if name in given:
                base = base.with_files(hand_secret(base, name, partial(given.__getitem__, name)).changes)
            elif self.tree.files.get(path) not in (None, base.files.get(path)):
                base = base.with_files({each: self.tree.files.get(each) for each in (path, RULES)})
            elif self.prompter and name not in base.mesh.handed:
                base = base.with_files(
                    hand_secret(base, name, partial(self.listener.ask_secret, name)).changes
                )
        return base

    def _module_files(self) -> PinnedFiles:
        """Return the working tree's changes to the module, or the bundled module if the mesh lacks it."""
        own = {path: blob for path, blob in self.tree.files.items() if path.startswith(self._module_folder)}
        if own or self.source in self.head.mesh.modules:
            gone = dict.fromkeys(
                path for path in self.head.files if own and path.startswith(self._module_folder)
            )
            contracts = set(contract_paths(self.tree.mesh.modules.get(self.source))) - self.head.files.keys()
            if self.head.differing(own) and origin_of(own, main := module_path(self.source)):
                # `assign` or `catalogue update` may have written the module together with newer contracts.
                contracts |= {
                    path
                    for path in contracts_of(release_files(), main)
                    if origin_of(self.tree.files, path) != origin_of(self.head.files, path)
                }
            changes = {**gone, **own, **{path: self.tree.files.get(path) for path in contracts}}
            if self.head.differing(changes):
                return PinnedFiles(changes)
            return refresh_unused_copy(self.head, self.source, self.listener.progress)
        if self.source in shipped_modules():
            self.listener.using_bundled_module(self.source)
            return copy_module(self.head, self.source, self.listener.progress)
        if self.source in self.tree.mesh.modules:
            raise UsageError(f"`{self.source}` belongs to a catalogue that is not committed", "git status")
        if providers := providing_modules(self.tree.mesh, self.source):
            raise UsageError(f"`{self.source}` is a contract, not a module", f"gitmesh add {providers[0]}")
        known = sorted({*self.tree.mesh.defined_modules(), *shipped_modules()})
        word = self.source.lower()
        related = [
            f"`{each.name}`" for each in list_entries() if word in re.findall(r"\w+", each.about.lower())
        ]
        hint = f"; related modules: {', '.join(related)}" if related else did_you_mean(self.source, known)
        raise UsageError(
            f"unknown module `{self.source}`{hint}\navailable modules: {', '.join(known)}\n"
            f"to run an image: gitmesh add {word}:TAG\n"
            f"to build a Dockerfile: gitmesh release {word} DIRECTORY",
            "gitmesh import compose FILE  # for a Compose project",
        )

    @property
    def _module_folder(self) -> str:
        return f"modules/{self.source}/"

    @property
    def _command(self) -> str:
        instance = "" if self.name == self.source else f" --instance {self.name}"
        environment = f" --environment {self.wishes.environment}" if self.wishes.environment else ""
        return f"{self.command or f'gitmesh add {self.source}'}{instance}{environment}"

    def _input_flags(self, *values: str) -> str:
        """Return the options without which a repeated command would lose its values, secrets and replicas."""
        plain = (f" --set {shlex.quote(each)}" for each in (*self.wishes.values, *values))
        loaded = (f" --from-file {shlex.quote(str(each))}" for each in self.variable_files)
        replicas = f" --replicas {shlex.quote(self.wishes.replicas)}" if self.wishes.replicas else ""
        return "".join((*plain, *(f" --secret {key}=FILE" for key in self.secrets), *loaded, replicas))

    def _select_node(self, base: Checkout, module: Module, pinned: PinnedFiles, requested: str | None) -> str:
        """Return the `requested` node, the node that already has the module, or a suitable node."""
        nodes = base.mesh.nodes
        assigned = sorted(each.node for each in self.tree.assignments_of(self.name))
        if requested is None and assigned[1:]:
            raise UsageError(
                f"{self.name} is already assigned to {', '.join(assigned)}\nselect a node with --node"
            )
        node = requested or next(iter(assigned or (nodes if len(nodes) == 1 else ())), None)
        if node is None:
            return self._choose_node(
                {
                    name: pinned.why_unsupported(nodes[name])
                    or self._why_unsuitable(base, module, nodes[name])
                    for name in sorted(nodes)
                }
            )
        check_node_exists(base.mesh, node)
        if node in nodes and (why := _why_unavailable(nodes[node])):
            raise RefusedError(f"{node} cannot run {self.name}: {why}", f"gitmesh status {node}")
        return node

    def _why_unsuitable(self, base: Checkout, module: Module, node: Node) -> str:
        """Return the reason why the node cannot run the module, or an empty string if it can."""
        if why := _why_unavailable(node):
            return why
        if node.name in self.wishes.added_replicas:
            return "it is to run a replica"
        draft, _ = draft_assignment(base, module, node.name, self._with_defaults(base, module, node.name))
        set_default_names(draft, f"{self.name}@{node.name}")
        unprovided = _unprovided(draft.after(), f"{self.name}@{node.name}")
        pins = pin_displaced_consumers(self.head, draft.after())
        refusals = (
            each
            for each in draft.after().with_files(pins).resolve()[1]
            if each.code not in _NODE_INDEPENDENT_CODES and each.subject not in unprovided
        )
        return next((f"{each.subject}: {each.message}" for each in refusals), "")

    def _choose_node(self, why_not: Mapping[str, str]) -> str:
        """Return a node whose entry in `why_not` is empty, asking the operator if there are several."""
        suitable, table = [node for node, why in why_not.items() if not why], suitability_table(why_not)
        if not suitable:
            answers = f"{self._command} --node NODE  # shows the fixes for that node"
            raise RefusedError(f"no node can run {self.name}:{table}", answers)
        if suitable[1:] and self.prompter is None:
            command = f"{self._command} --node {suitable[0]}{self._input_flags()}"
            raise UsageError(f"several nodes can run {self.name}:{table}", command)
        return self.listener.choose_node(self.name, suitable, why_not)

    def _refusal_error(self, after: Checkout, id_: str, refusals: Sequence[Refusal]) -> RefusedError:
        """Return an error for the refusals. Suggest --set, because `gitmesh set` has no file to edit yet."""
        missing = [e for e in refusals if e.code is Code.VALUE_MISSING and e.subject.startswith(f"{id_}.")]
        flags = self._input_flags(*(f"{each.subject.removeprefix(f'{id_}.')}=VALUE" for each in missing))
        secrets = _missing_secrets(after, id_)
        own = [name for name in secrets if name.startswith(f"{id_}.")]
        flags += "".join(f" --secret {name.removeprefix(f'{id_}.')}=FILE" for name in own)
        again = f"{self._command} --node {id_.partition('@')[2]}{flags}" if missing or own else None
        if all(each in missing or each.code is Code.HANDED_MISSING for each in refusals) and (
            missing or secrets
        ):
            about = partial(describe_setting, after.mesh, after.mesh.modules[self.name])
            lines = [
                f"{each.subject}: {each.message}{about(each.subject.removeprefix(f'{id_}.'))}"
                for each in missing
            ]
            lines += (f"{name}: the secret is missing; supply it with --secret" for name in own)
            lines += (
                f"{name}: the secret is missing; supply it first:\n"
                f"  gitmesh hand --new {name} --strip-newline --file FILE"
                for name in secrets
                if name not in own
            )
            return RefusedError("\n".join((*lines, "nothing was written")), again)
        report = render(refusals, after.files, colour=False, effect="the service cannot be added").rstrip()
        report += "\n`gitmesh add` accepts --set, --pin, --place, --use, --hold and --grant, like `assign`"
        if others := changed_paths(self.head, self.tree) - changed_paths(self.head, after):
            report += f"\nuncommitted changes were ignored: {', '.join(sorted(others))}"
        return RefusedError(f"the mesh would not resolve:\n\n{report}", again)


def _unprovided(after: Checkout, id_: str) -> dict[str, str]:
    """Return the assignment's needed contracts that only unassigned modules provide, by refusal subject."""
    resolution, refusals = after.resolve()
    mesh = resolution.mesh
    refused = {each.subject for each in refusals if each.code in (Code.NO_PROVIDER, Code.SEAT_UNHELD)}
    return {
        f"{id_}.{name}": each.contract
        for name, each in with_sign_in(mesh.modules[id_.partition("@")[0]]).items()
        if f"{id_}.{name}" in refused and (modules := providing_modules(mesh, each.contract))
        if not any(map(after.services_running, modules))
    }


def _is_setting(key: str) -> bool:
    """Return whether a supplied secret is for a key such as `env.NAME`. No requirement has a dot."""
    return "." in key


def _with_secret_setting(base: Checkout, id_: str, key: str, value: Secret) -> Checkout:
    """Encrypt the value and refer to it, as `gitmesh set --secret` does."""
    edit = set_secret_variable(base, id_, key, lambda each: set_values(base, id_, {key: each}), lambda: value)
    return base.with_files(edit.changes)


def _supplied_requirement(module: Module, name: str) -> Requirement:
    """Return the requirement for a secret that the operator supplies, or raise UsageError."""
    supplied = {key: each for key, each in module.requires.items() if _is_supplied(each)}
    if name not in supplied:
        known = ", ".join(supplied) or "none"
        raise UsageError(
            f"`{name}` is not a secret that you supply\nsuch secrets of `{module.name}`: {known}\n"
            "for an environment variable, pass --secret env.NAME=FILE"
        )
    return supplied[name]


def _is_supplied(requirement: Requirement) -> bool:
    return requirement.contract == "secret" and requirement.asks.get("source") == ("operator",)


def _missing_secrets(after: Checkout, id_: str) -> list[str]:
    """Return the names of the assignment's secrets that the operator has yet to supply."""
    return [name for name in _supplied_secrets(after, id_) if name not in after.mesh.handed]


def _supplied_secrets(after: Checkout, id_: str) -> list[str]:
    needed = {each.handed for each in after.resolve()[0].secrets.values() if each.assignment == id_}
    return sorted(filter(None, needed))


def suitability_table(why_not: Mapping[str, str]) -> str:
    """Format each node and the reason why it is unsuitable, if any. Each row starts with a newline."""
    width = max(map(len, why_not), default=0)
    return "".join(
        f"\n  {node:<{width}}  " + (f"unsuitable: {why}" if why else "suitable")
        for node, why in why_not.items()
    )


def _why_unavailable(node: Node) -> str:
    """Return the reason why the node cannot run any service, or an empty string if it can."""
    if node.state != "active":
        return f"the node is {node.state}"
    return "the node has not enrolled" if node.keys is None else ""


def changed_paths(before: Checkout, after: Checkout) -> set[str]:
    return {path for path in {*before.files, *after.files} if before.files.get(path) != after.files.get(path)}
