"""Load a commit's files into a `Mesh` and collect all refusals.

Each file is parsed and validated separately, then cross-references are checked. Refused definitions go into
`Mesh.broken`, which suppresses follow-on errors so that one mistake gives one refusal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, TypeVar

from msgspec.structs import replace

from gitmesh.core.contract.builtin import SECRET_CONTRACT, SERVICE_CONTRACT
from gitmesh.core.contract.parse import parse_contract
from gitmesh.core.definition.check import check_module
from gitmesh.core.definition.checker import suggest
from gitmesh.core.definition.commands import command_flaws
from gitmesh.core.definition.image_changes import image_flaws
from gitmesh.core.definition.unused import check_unread, consumed_fields
from gitmesh.core.model.failed_run import ERROR_EXCERPTS
from gitmesh.core.model.heartbeat import POLL_INTERVAL
from gitmesh.core.model.image_check import CHECK_IMAGES
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import Assignment, Contract, Json, Mesh, Module, Node, ValueLayers
from gitmesh.core.model.mesh_registry import own_registries
from gitmesh.core.model.refusal import (
    At,
    Code,
    Fix,
    Refusal,
    RelatedPlace,
    Respell,
    as_fixes,
    drop_fix,
    relocate_refusal,
)
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.core.model.wording import closest_match
from gitmesh.repo.conversions.booleans import lower_booleans
from gitmesh.repo.git.path_grammar import intended_names
from gitmesh.repo.load import drop_ins
from gitmesh.repo.load.assignments import (
    Spread,
    check_assignments,
    check_layers,
    expand_spreads,
    read_assignment,
    without_empty_sections,
)
from gitmesh.repo.load.catalogues import (
    check_pins,
    check_seats,
    seats_in,
    with_vendored_fixes,
)
from gitmesh.repo.load.duplicates import check_duplicate
from gitmesh.repo.load.earlier_names import (
    layers_with_current_names,
    requests_with_current_ids,
    requirement_renames,
    with_current_names,
)
from gitmesh.repo.load.failures import internal_error_refusal
from gitmesh.repo.load.instances import derive_instances, module_location
from gitmesh.repo.load.mesh_file import (
    CommitContents,
    backup_of,
    check_mesh_file,
    check_mesh_references,
    domain_of,
    forge_of,
    notify_of,
    previews_of,
    proxy_ranges_of,
    registries_of,
    rollout_of,
    seats_of,
)
from gitmesh.repo.load.module import read_module
from gitmesh.repo.load.nodes import (
    check_addresses_differ,
    check_earlier_names,
    check_keys_differ,
    check_node,
    check_one_network,
    read_node,
)
from gitmesh.repo.load.override import (
    OVERRIDE,
    empty_keys,
    ineffective_removals,
    merge_patch,
    misnamed_overrides,
    replaced_keys,
)
from gitmesh.repo.load.paths import classify_paths
from gitmesh.repo.load.previews import derive_previews
from gitmesh.repo.load.request_files import OPTIONS, check_reveals, check_rotations, read_handed
from gitmesh.repo.load.root_keys import check_reveal_keys, check_sops_rules
from gitmesh.repo.load.roots import PENDING_ROOT_PATH, check_roots, newest_root_blob, vault_node
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.cache import Cache
from gitmesh.repo.yaml.git_artifacts import artifact_refusal

_T = TypeVar("_T")
_NEEDED_TO_RENEW = ("mesh.yaml", "nodes/", "trust/")


def load(
    files: Mapping[str, bytes], cache: Cache | None = None, unread: Iterable[Refusal] = ()
) -> tuple[Mesh, list[Refusal]]:
    """Return the mesh that `files` describe, and all refusals.

    Refused definitions are omitted and listed in `Mesh.broken`. A refused assignment remains as a stub, so
    its seats do not appear free. Files left `unread` because of their name, type or size are treated likewise
    and are not reported as missing. A later call with the same `cache` loads only the files that differ.
    """
    loading = _CommitLoader(files, cache or Cache(), unread)
    mesh = loading.mesh()
    return mesh, [with_vendored_fixes(relocate_refusal(each, mesh.dropped_in)) for each in loading.refusals]


def load_or_refuse(
    files: Mapping[str, bytes], cache: Cache | None = None, unread: Iterable[Refusal] = ()
) -> tuple[Mesh, list[Refusal]]:
    """Like `load`, but refuse the commit after an unexpected error, and return what can still be loaded."""
    failures: list[Refusal] = []
    unread = list(unread)
    while True:
        try:
            mesh, refused = load(files, cache, unread)
        except _FileLoadError as failure:
            suspects, refusal = {failure.file}, internal_error_refusal(failure.error, failure.file)
        except Exception as error:  # the last deployment must still be renewed
            suspects = {each for each in files if not each.startswith(_NEEDED_TO_RENEW)} or set(files)
            refusal = internal_error_refusal(error)
            if not suspects:
                raise
        else:
            return mesh, failures[:1] or refused  # the missing files would cause spurious refusals
        failures.append(refusal)
        unread += [replace(refusal, at=At(each)) for each in suspects]
        files = {path: files[path] for path in files if path not in suspects}


class _FileLoadError(Exception):
    """An unexpected `error` while `file` was loaded."""

    def __init__(self, file: str, error: Exception) -> None:
        super().__init__(file)
        self.file, self.error = file, error


class _CommitLoader:
    """A loader for one commit that collects refusals and broken definitions."""

    def __init__(self, files: Mapping[str, bytes], cache: Cache, unread: Iterable[Refusal]) -> None:
        self.files = files
        self.cache = cache
        self.paths, self.refusals = classify_paths(files)
        self.unread = {each.at.file: _definition_id(each.at.file) for each in unread}
        self.broken = {each for each in self.unread.values() if each is not None}
        self.dropped_in: dict[At, At] = {}

    def refuse(
        self,
        code: Code,
        subject: str,
        message: str,
        at: At,
        *answers: str | Fix,
        related: tuple[RelatedPlace, ...] = (),
    ) -> None:
        fixes = as_fixes(answers)
        self.refusals.append(Refusal(code, subject, message, at, related=related, answers=fixes))

    def read(self, kind: str, file: str) -> tuple[Json, bool]:
        """Return (value, whether it matches the schema) and record refusals. An empty file is {}."""
        return self._load_once(file, lambda: self._parse(kind, file))

    def _load_once(self, file: str, build: Callable[[], _T], *inputs: object) -> _T:
        """Return `build()`, which must depend only on `file` and `inputs`. Reuse it unless it is refused."""
        key, refused = (file, self.files[file], *inputs), len(self.refusals)
        result: _T | None = self.cache.loaded.get(key)
        if result is None:
            try:
                result = build()
            except _FileLoadError:
                raise
            except Exception as error:  # the refusal must name the file
                raise _FileLoadError(file, error) from error
            if len(self.refusals) == refused:
                self.cache.loaded[key] = result
        return result

    def _parse(self, kind: str, file: str) -> tuple[Json, bool]:
        blob = self.files[file]
        known, value = self.cache.find(kind, blob)
        if known:
            return without_empty_sections(kind, value), True
        value, refused = document.read(file, blob)
        if refused:
            self.refusals += refused
            return None, False
        value = {} if value is None and kind != "purges" else value
        violations = document.check(kind, file, value)
        self.refusals += violations
        if not violations:
            self.cache.add(kind, blob, value)
        return without_empty_sections(kind, value), not violations

    def mesh(self) -> Mesh:
        """Load and cross-check all files, and return the mesh."""
        settings = self._load_mesh_file()
        stored = self.files
        if converted := lower_booleans(stored, settings.get("gitmesh")):
            self.files = {**stored, **converted}
            self.paths, _ = classify_paths(self.files)
        known = seats_of(settings)
        added, refused = seats_in(self.files, known)
        self.refusals += refused
        seats = {**added.delivers, **known}
        self.refusals += check_mesh_file(settings)
        contracts = self._load_contracts()
        self.refusals += check_seats(added, contracts, self.broken)
        modules = self._load_modules(contracts, seats)
        nodes = self._load_nodes()
        assignments, modules = self._load_assignments(modules, nodes)
        previews = derive_previews(
            assignments.values(), modules, self.broken, self.paths.handed, settings.get("domain")
        )
        assignments |= previews.assignments
        modules |= previews.modules
        self.broken |= previews.broken
        self.refusals += previews.refusals
        self.refusals += _runtime_failure_refusals(modules, assignments)
        values = self._load_values(modules, contracts, assignments, nodes)
        checked = (each for each in assignments.values() if each.id not in self.broken)
        self.refusals += check_assignments(checked, modules, contracts)
        requests = {kind: self._load_with_drop_ins(kind, settings) for kind in drop_ins.SHARED}
        settings = {**settings, "choose": requests["choose"]}
        pins = self._read_optional("catalogue", "catalogue.yaml")
        rotations, reveals = (
            requests_with_current_ids(requests[kind], modules) for kind in ("rotations", "reveals")
        )
        if "catalogue.yaml" not in self.broken:
            self.refusals += check_pins(stored, pins)
        # The assignments of a refused node or spread are unknown, so their secrets would appear to be gone.
        if not any(each.startswith(("nodes/", "spreads/")) for each in self.broken):
            self.refusals += check_rotations(rotations, assignments, modules, nodes)
            self.refusals += check_reveals(reveals, assignments, modules)
        handed, refused = read_handed(self.paths.handed, self.files)
        self.refusals += refused
        refused = check_roots(self.files, settings.get("id", ""), self.cache)
        vault = None if refused else vault_node(newest_root_blob(self.files))
        next_vault = None if refused else vault_node(self.files.get(PENDING_ROOT_PATH))
        self.refusals += refused or check_sops_rules(self.files, self.cache)
        self.refusals += check_reveal_keys(reveals, self.files, self.cache)
        contents = CommitContents(
            contracts=contracts,
            modules=modules,
            nodes=nodes,
            assignments=assignments,
            handed=handed,
            broken=self.broken,
        )
        self.refusals += check_mesh_references(settings, contents)
        return Mesh(
            name=settings.get("mesh", ""),
            id=settings.get("id", ""),
            at=At("mesh.yaml"),
            domain=domain_of(settings),
            written_domain=settings.get("domain"),
            timezone=settings.get("timezone", "UTC"),
            origin=settings.get("origin", ""),
            mailbox=settings.get("mailbox", ""),
            branch=settings.get("deploy", {}).get("branch", "deploy"),
            forge=forge_of(settings),
            seats=seats,
            choose=settings.get("choose", {}),
            registries=registries_of(settings) | own_registries(modules, assignments),
            backup=backup_of(settings),
            previews=previews_of(settings),
            behind_proxy=proxy_ranges_of(settings),
            isolation=Isolation(settings.get("isolation", Isolation.REPORT)),
            request_log=settings.get(REQUEST_LOG, False),
            ask_to_deploy=settings.get("ask-to-deploy", False),
            error_excerpts=settings.get(ERROR_EXCERPTS, False),
            poll_interval=settings.get(POLL_INTERVAL),
            check_images=settings.get(CHECK_IMAGES),
            overview_free_text=settings.get("overview", {}).get("free-text", False),
            rollout=rollout_of(settings),
            notify=notify_of(settings),
            gitmesh=settings.get("gitmesh"),
            allow_drop=tuple(settings.get("allow", {}).get("drop", ())),
            contracts=contracts,
            modules=modules,
            nodes=nodes,
            assignments=assignments,
            values=values,
            handed=handed,
            shared_secrets=tuple(settings.get("shared-secrets", ())),
            rotations={key: each for key, each in rotations.items() if key not in OPTIONS},
            abandon=tuple(rotations.get("abandon", ())),
            cut_off={key: tuple(each) for key, each in rotations.get("cut-off", {}).items()},
            purges=tuple(requests["purges"]),
            reveals=reveals,
            catalogues=pins,
            contract_files={name: tuple(files) for name, files in self.paths.contracts.items()},
            overrides={
                name: own
                for name in modules
                if OVERRIDE in (own := self.paths.beside.get(f"modules/{name}", {}))
            },
            dropped_in=self.dropped_in,
            vault=vault,
            next_vault=next_vault,
            broken=frozenset(self.broken),
        )

    # --- mesh.yaml ---

    def _load_mesh_file(self) -> Mapping[str, Json]:
        """Return the settings of mesh.yaml. Refuse a missing or invalid file, keeping at most its seats."""
        if "mesh.yaml" not in self.files:
            if "mesh.yaml" in self.broken:
                return {}
            message = "mesh.yaml is missing from the top level of the mesh repository"
            self.refuse(
                Code.FILE_MISSING,
                "mesh.yaml",
                message,
                At("mesh.yaml"),
                "start from gitmesh's mesh-repo-template",
            )
            return {}
        value, is_valid = self.read("mesh", "mesh.yaml")
        if not is_valid:
            self.broken.add("mesh.yaml")
        return value if is_valid else _salvage_seats(value)

    # --- contracts and modules ---

    def _load_contracts(self) -> dict[str, Contract]:
        contracts = {}
        for name, files in self.paths.contracts.items():
            file = self._select_definition("contract", name, files)
            value, is_valid = self.read("contract", file)
            contract = None
            if is_valid and self._check_name_matches("contract", name, file, value):
                contract, refused = parse_contract(file, value)
                self.refusals += refused
            if contract is None:
                self.broken.add(f"contracts/{name}")
            else:
                contracts[name] = contract
        for default in (SECRET_CONTRACT, SERVICE_CONTRACT):
            if default.name not in self.paths.contracts:
                contracts[default.name] = default
        return contracts

    def _select_definition(self, kind: str, name: str, files: list[str]) -> str:
        """Return a definition's file, preferring the mesh's own, and refuse conflicting ones (A6)."""
        used, *others = sorted(files, key=lambda each: each.startswith("catalogue/"))
        for other in others:
            for refusal in check_duplicate(kind, name, used, other, files=self.files):
                self.broken.add(f"{kind}s/{name}")
                self.refusals.append(refusal)
        return used

    def _check_name_matches(self, kind: str, name: str, file: str, value: Mapping[str, Json]) -> bool:
        """Return whether the declared name matches the file's path, and add a refusal if not."""
        own_name = value[kind]
        if own_name == name:
            return True
        answers = [Fix(f"set `{kind}: {name}`, or move the file", edits=(Respell(own_name, name),))]
        if kind == "module" and own_name not in self.paths.modules:
            # Suppress refusals for references to the old name. This refusal covers them.
            self.broken.add(f"modules/{own_name}")
            answers.insert(0, Fix("rename the module everywhere", f"gitmesh move {own_name} {name}"))
        message = f"the file defines `{own_name}`, but its path requires the name `{name}`"
        self.refuse(Code.SCHEMA, file, message, At(file, (kind,), value=True), *answers)
        return False

    def _load_modules(
        self, contracts: Mapping[str, Contract], seats: Mapping[str, str | None]
    ) -> dict[str, Module]:
        modules = {}
        broken = {each.removeprefix("contracts/") for each in self.broken if each.startswith("contracts/")}
        shared = repr((contracts, seats, sorted(broken)))

        def build(file: str, value: Json, extra_files: Mapping[str, bytes]) -> Module | None:
            module, refused = read_module(file, value, extra_files)
            refused += check_module(module, contracts, seats, broken)
            self.refusals += refused
            return None if refused else module

        for name, files in self.paths.modules.items():
            file = self._select_definition("module", name, files)
            value, is_valid = self.read("module", file)
            overridden = f"modules/{name}/{OVERRIDE}" in self.files
            if is_valid and overridden:
                value, is_valid = self._apply_override(file, value, f"modules/{name}/{OVERRIDE}")
            folder = file.removesuffix("/module.yaml")
            own = self.paths.beside.get(f"modules/{name}", {}) if overridden else {}
            extra_files = {**self.paths.beside.get(folder, {}), **own}
            sources = (
                artifact_refusal(f"modules/{name}/{path}" if path in own else f"{folder}/{path}", blob)
                for path, blob in extra_files.items()
            )
            artifacts = [each for each in sources if each is not None]
            self.refusals += [each for each in artifacts if each not in self.refusals]
            if is_valid and self._check_name_matches("module", name, file, value):
                inputs = shared, overridden, *extra_files.items()  # the files include the override
                module = self._load_once(file, partial(build, file, value, extra_files), *inputs)
                if module and not artifacts:
                    modules[name] = module
            if name not in modules:
                self.broken.add(f"modules/{name}")
        self._check_overrides()
        consumed = consumed_fields(modules.values())
        for module in modules.values():
            self.refusals += check_unread(module, contracts, consumed)
        return modules

    def _apply_override(self, file: str, value: Json, override: str) -> tuple[Json, bool]:
        """Return a vendored definition merged with its override, and whether the result is valid."""
        patch, refused = document.read(override, self.files[override])
        patch = {} if patch is None else patch
        result = merge_patch(value, patch)
        refused = refused or list(empty_keys(At(override), self.files[override], patch))
        refused = refused or document.check("module", override, result)
        self.refusals += refused
        for keys in () if refused else ineffective_removals(value, patch):
            message = f"the override removes `{keys[-1]}`, which {file} does not define at this position"
            answer = drop_fix("use the same key as the catalogue, or remove this line")
            self.refuse(Code.KEY_UNKNOWN, override, message, At(override, keys), answer)
        self.dropped_in |= {At(file, keys): At(override, keys) for keys in replaced_keys(value, patch)}
        return result, not refused

    def _check_overrides(self) -> None:
        """Refuse override files that are misnamed or have no vendored module to override."""
        for folder, extra_files in self.paths.beside.items():
            top, _, name = folder.partition("/")
            if top == "modules" and name in self.paths.modules and f"{folder}/module.yaml" not in self.files:
                self.refusals += misnamed_overrides(folder, extra_files)
            if (
                top == "modules"
                and OVERRIDE in extra_files
                and name not in self.paths.modules
                and folder not in self.broken
            ):
                at, message = At(f"{folder}/{OVERRIDE}"), f"no catalogue has a module `{name}` to override"
                answers = suggest(name, self.paths.modules, "module"), f"or remove {folder}"
                self.refuse(Code.MODULE_UNKNOWN, f"module {name}", message, at, *answers)

    # --- nodes ---

    def _load_nodes(self) -> dict[str, Node]:
        nodes = {}
        for name, file in self.paths.nodes.items():
            if node := self._load_once(file, partial(self._load_node, name, file)):
                nodes[name] = node
            else:
                self.broken.add(f"nodes/{name}")
        self.refusals += check_addresses_differ(nodes.values())
        self.refusals += check_keys_differ(nodes.values())
        self.refusals += check_one_network(nodes.values())
        self.refusals += check_earlier_names(nodes)
        return nodes

    def _load_node(self, name: str, file: str) -> Node | None:
        value, is_valid = self._parse("node", file)
        violations = list(check_node(name, file, value)) if is_valid else []
        self.refusals += violations
        return read_node(name, file, value) if is_valid and not violations else None

    # --- assignments ---

    def _load_assignment(self, module: str, node: str, file: str) -> Assignment:
        value, is_valid = self._parse("assignment", file)
        if not is_valid:
            self.broken.add(f"{module}@{node}")
        return read_assignment(module, node, file, value if is_valid else _salvage_holds(value))

    def _load_assignments(
        self, modules: Mapping[str, Module], nodes: Mapping[str, Node]
    ) -> tuple[dict[str, Assignment], dict[str, Module]]:
        """Return assignments by id, from files and spreads, and `modules` with those of named instances.

        A refused assignment file becomes a stub.
        """
        assignments: dict[str, Assignment] = {}
        unknown: dict[tuple[Code, str], list[Assignment]] = {}
        for module, node, file in self.paths.assignments:
            assignment = self._load_once(file, partial(self._load_assignment, module, node, file))
            assignments[assignment.id] = assignment
            if node not in nodes and f"nodes/{node}" not in self.broken:
                unknown.setdefault((Code.NODE_UNKNOWN, node), []).append(assignment)
            if assignment.from_:
                self._check_sources(assignment, nodes)
        for file, id_ in self.unread.items():
            if id_ is not None and "@" in id_:
                module, node = id_.split("@")
                assignments.setdefault(id_, read_assignment(module, node, file, {}))
        services = [each for each in assignments.values() if not each.disposable]
        derived = derive_instances(services, modules, self.broken)
        self.refusals += derived.refusals
        self.broken |= derived.broken
        for each in services:
            source = each.source_module
            if source not in modules and self.broken.isdisjoint((each.id, f"modules/{source}")):
                unknown.setdefault((Code.MODULE_UNKNOWN, source), []).append(each)
        for (code, name), affected in unknown.items():
            self._refuse_unknown_name(
                code,
                name,
                affected[0].id,
                at=module_location(affected[0]) if code is Code.MODULE_UNKNOWN else affected[0].at,
                count=len(affected),
                modules=modules,
                nodes=nodes,
            )
        expanded, twice = expand_spreads(
            self._load_spreads(modules, nodes), nodes, assignments, self.refusals
        )
        assignments |= {each.id: each for each in expanded}
        self.broken |= twice
        modules = {**modules, **derived.modules}
        names = {name: requirement_renames(each) for name, each in modules.items()}
        current = {
            id_: with_current_names(each, names.get(each.module, {})) for id_, each in assignments.items()
        }
        return current, modules

    def _check_sources(self, assignment: Assignment, nodes: Mapping[str, Node]) -> None:
        """Refuse pending database copies from unknown nodes. After the copy, the node may be removed."""
        for name, source in assignment.awaited.items():
            known = (*nodes, *(each.was for each in nodes.values()), assignment.node)
            if source.node not in known and f"nodes/{source.node}" not in self.broken:
                at = assignment.at.child("from", name, "node").of_value()
                message, answer = f"there is no node `{source.node}`", suggest(source.node, nodes, "node")
                self.refuse(Code.NODE_UNKNOWN, f"{assignment.id}.{name}", message, at, answer)

    def _refuse_unknown_name(
        self,
        code: Code,
        name: str,
        subject: str,
        *,
        at: At,
        count: int,
        modules: Mapping[str, Module],
        nodes: Mapping[str, Node],
    ) -> None:
        """Refuse the unknown node or module `name` once for all `count` references to it."""
        kind, known = ("node", tuple(nodes)) if code is Code.NODE_UNKNOWN else ("module", tuple(modules))
        place = f"nodes/{name}.yaml" if code is Code.NODE_UNKNOWN else f"modules/{name}/module.yaml"
        more = f"; {count - 1} more assignments refer to it" if count > 1 else ""
        message = f"there is no {kind} `{name}`{more}"
        answers = [suggest(name, known, kind), Fix(f"or add {place}")]
        if at.file.startswith("assignments/") and not at.keys and (near := closest_match(name, known)):
            answers[0] = Fix(
                answers[0].text, self._rename_command(at.file, kind, near), is_spelling_guess=True
            )
        became = next((each.name for each in nodes.values() if each.was == name), None)
        if code is Code.MODULE_UNKNOWN:
            answers.append(
                Fix("or, if the module was renamed, update the references to it", f"gitmesh move {name} NAME")
            )
        elif became is not None:
            answers.insert(
                0, Fix(f"finish renaming the node to `{became}`", f"gitmesh node rename {name} {became}")
            )
        elif new := nodes.keys() - {node for _, node, _ in self.paths.assignments}:
            new_name = min(new) if len(new) == 1 else "NAME"
            answers.append(
                Fix(
                    "or, if the node's file was renamed, finish the rename",
                    f"gitmesh node rename {name} {new_name}",
                )
            )
        missing = () if became else (place.replace("/module.yaml", "/*"),)
        self.refusals.append(Refusal(code, subject, message, at, answers=tuple(answers), missing=missing))

    def _rename_command(self, file: str, kind: str, correct: str) -> str | None:
        """Return the command that corrects the node or module in a path, or None if the target exists.

        It uses `mv` instead of `git mv`, because the file is usually untracked.
        """
        _, node, name = file.split("/")
        folder = f"assignments/{correct if kind == 'node' else node}"
        target = f"{folder}/{name}" if kind == "node" else f"{folder}/{correct}.yaml"
        if target in self.files:
            return None
        return f"mkdir -p {folder} && mv {file} {target}" if kind == "node" else f"mv {file} {target}"

    def _load_spreads(self, modules: Mapping[str, Module], nodes: Mapping[str, Node]) -> list[Spread]:
        spreads = []
        for name, file in self.paths.spreads.items():
            value, is_valid = self.read("spread", file)
            if not is_valid:
                self.broken.add(f"spreads/{name}")
                continue
            module = value["module"]
            if module not in modules and f"modules/{module}" not in self.broken:
                at = At(file, ("module",), value=True)
                self._refuse_unknown_name(
                    Code.MODULE_UNKNOWN,
                    module,
                    f"spread {name}",
                    at=at,
                    count=1,
                    modules=modules,
                    nodes=nodes,
                )
            spreads.append(Spread(name, file, value))
        return spreads

    def _load_values(
        self,
        modules: Mapping[str, Module],
        contracts: Mapping[str, Contract],
        assignments: Mapping[str, Assignment],
        nodes: Mapping[str, Node],
    ) -> dict[str, ValueLayers]:
        layers = {}
        for name, file in self.paths.values.items():
            value, is_valid = self.read("values", file)
            if not is_valid:
                self.broken.add(f"values/{name}")
                continue
            written = ValueLayers(
                At(file), value.get("mesh", {}), value.get("labels", {}), value.get("environments", {})
            )
            layers[name] = layers_with_current_names(written, requirement_renames(modules.get(name)))
            if name in modules and (source := modules[name].derived_from):
                fix = f"move these values to the instance's assignment, or to values/{source}.yaml"
                message = f"`{name}` is an instance, not a module"
                self.refuse(Code.MODULE_UNKNOWN, f"values/{name}", message, At(file), fix)
            elif name in modules:
                module_assignments = [
                    each for each in assignments.values() if name in (each.module, each.instance_of)
                ]
                self.refusals += check_layers(
                    layers[name], modules[name], contracts, module_assignments, nodes
                )
            elif f"modules/{name}" not in self.broken:
                self._refuse_unknown_name(
                    Code.MODULE_UNKNOWN,
                    name,
                    f"values/{name}",
                    at=At(file),
                    count=1,
                    modules=modules,
                    nodes={},
                )
        return layers

    # --- requests ---

    def _load_with_drop_ins(self, kind: str, mesh_file: Mapping[str, Json]) -> Any:
        """Return the entries of `kind`, merged from its shared file and drop-in directory."""
        found = []
        for at in drop_ins.places(kind, self.files):
            section = mesh_file.get(kind, {}) if at.keys else self._read_optional(kind, at.file)
            found += drop_ins.entries(section or {}, at)
        counts, refused = drop_ins.effective_entries(found)
        self.refusals += refused
        whole, places = drop_ins.merge_entries(kind, counts)
        self.dropped_in |= places
        return whole

    def _read_optional(self, kind: str, file: str) -> Any:
        """Return a file's validated value, or {} if it is missing or refused."""
        value, is_valid = self.read(kind, file) if file in self.files else ({}, True)
        if not is_valid:
            self.broken.add(file)
        return value if is_valid else {}


def _definition_id(path: str) -> str | None:
    """Return the `Mesh.broken` id that an unread file would have defined, or None."""
    names = intended_names(path)
    match names[2:] if names[0] == "catalogue" else names:
        case ["mesh"]:
            return "mesh.yaml"
        case ["modules", name] | ["modules", name, "module"]:
            return f"modules/{name}"
        case ["contracts" | "nodes" | "spreads" | "values" as folder, name]:
            return f"{folder}/{name}"
        case ["assignments", node, module] if node and module:
            return f"{module}@{node}"
        case _:
            return None


def _runtime_failure_refusals(
    modules: Mapping[str, Module], assignments: Mapping[str, Assignment]
) -> list[Refusal]:
    """Return refusals for assigned modules that are certain to fail. The lint covers unassigned ones."""
    assigned = {each.source_module for each in assignments.values()}
    return [
        flaw.refusal
        for module in modules.values()
        if module.name in assigned
        for flaw in (*image_flaws(module), *command_flaws(module))
        if flaw.sure
    ]


def _salvage_seats(value: Json) -> Mapping[str, Json]:
    """Extract the seats of a refused mesh.yaml, so modules that use them are not also refused."""
    seats = value.get("seats") if isinstance(value, dict) else None
    if not isinstance(seats, dict) or not all(isinstance(each, str | None) for each in seats.values()):
        return {}
    return {"seats": seats}


def _salvage_holds(value: Json) -> Mapping[str, Json]:
    """Extract `holds` from a refused assignment, so its seats do not appear free."""
    holds = value.get("holds") if isinstance(value, dict) else None
    whole = isinstance(holds, list) and all(isinstance(each, str) for each in holds)
    return {"holds": holds} if whole else {}
