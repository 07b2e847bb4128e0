"""Run each `exec` provisioner of a module, and add its faults to the lint result."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.errors import UsageError
from gitmesh.app.provisioner_trial.consumer import declare_consumer, neighbour_values
from gitmesh.app.provisioner_trial.lifecycle import ADMIN, ConsumerLifecycle, ProtocolBreachError
from gitmesh.app.provisioner_trial.local_shell import local_shell
from gitmesh.app.workspace.input_text import decode_input
from gitmesh.catalogue.lint import LintResult
from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.model.declaration import ConsumerSpec, ProvisionSpec
from gitmesh.core.model.mesh import Contract, Mesh, Module, Provisioner, RotationMode
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.repo.load.commit import load
from gitmesh.trust.secret import Secret
from gitmesh.vault.generate import generate_secret

_FAILURES = (ProtocolBreachError, BackendDownError, BackendTimeoutError, RejectedError)
_FIX = "fix the program or its test server; `gitmesh help adapters exec` describes the protocol"


class TrialStep(Struct, frozen=True):
    """The outcome of one step (`provisioner` in schemas/linted.json)."""

    contract: str
    step: str
    passed: bool


def run_provisioners(
    linted: LintResult,
    files: Mapping[str, bytes],
    name: str,
    *,
    admin_file: Path | None,
    values: Sequence[str],
    on_progress: Callable[[str], None],
) -> tuple[LintResult, list[TrialStep]]:
    """Return `linted` with the findings for the module `name`, and the steps run. Raises UsageError."""
    mesh, _ = load(files)
    module = _find_module(mesh, name)
    provisioners = _exec_provisioners(module)
    given = _parse_values(values, module, [mesh.contracts[each] for each in provisioners])
    identity = f"lint_{time.time_ns() // 1000 % 10**12}"
    consumers = {
        each: _declare_consumers(module, mesh.contracts[each], identity, given) for each in provisioners
    }
    trial = _ModuleTrial(module, _admin_password(admin_file), on_progress)
    for contract, provisioner in provisioners.items():
        trial.run(mesh.contracts[contract], provisioner, consumers[contract])
    warnings = (*linted.warnings, *trial.warnings)
    return replace(linted, refusals=tuple(trial.refusals), warnings=warnings), trial.steps


def _declare_consumers(
    module: Module, contract: Contract, identity: str, values: Mapping[str, str]
) -> tuple[ConsumerSpec, ConsumerSpec]:
    """Return the consumer and its neighbour, whose longer identity exposes a deletion by prefix."""
    declare = partial(declare_consumer, module, module.provides[contract.name], contract)
    varied = neighbour_values(module.provides[contract.name], contract, values)
    return declare(identity, values), declare(f"{identity}0", varied)


def _exec_provisioners(module: Module) -> dict[str, Provisioner]:
    return {
        contract: each.provisioner
        for contract, each in module.provides.items()
        if each.provisioner is not None and each.provisioner.adapter == "exec"
    }


def _find_module(mesh: Mesh, name: str) -> Module:
    candidates = {each.name: each for each in mesh.defined_modules().values() if _exec_provisioners(each)}
    if name not in candidates:
        choices = ", ".join(sorted(candidates)) or "none"
        raise UsageError(f"`{name}` is not a module with an exec provisioner\nmodules with one: {choices}")
    return candidates[name]


def _parse_values(values: Sequence[str], module: Module, contracts: Sequence[Contract]) -> dict[str, str]:
    known = {name for each in contracts for name in (*each.asks, *module.provides[each.name].serves)}
    given = {}
    for each in values:
        name, separator, value = each.partition("=")
        if not separator or name not in known:
            raise UsageError(f"--value needs NAME=VALUE\nknown names: {', '.join(sorted(known)) or 'none'}")
        given[name] = value
    return given


def _admin_password(file: Path | None) -> Secret:
    if file is None:
        return generate_secret("alnum", None, {})
    try:
        return Secret(decode_input(file.read_bytes(), file).removesuffix("\n").removesuffix("\r"))
    except OSError:
        raise UsageError(f"--admin-file: {file} is not a readable text file") from None


class _ModuleTrial(Struct):
    """The steps and findings of one module's provisioners."""

    module: Module
    admin: Secret
    on_progress: Callable[[str], None]
    steps: list[TrialStep] = field(default_factory=list)
    refusals: list[Refusal] = field(default_factory=list)
    warnings: list[Refusal] = field(default_factory=list)

    def run(self, contract: Contract, provisioner: Provisioner, consumers: Sequence[ConsumerSpec]) -> None:
        """Run one provisioner's steps until one fails."""
        container = self.module.containers[str(provisioner.options["in"])]
        admin = self.module.requires.get(provisioner.admin or "")
        with local_shell(self.module, container) as (shell, copies):
            command = [copies.get(each, each) for each in provisioner.options["command"]]
            spec = ProvisionSpec(
                adapter="exec",
                login=provisioner.login,
                admin=ADMIN if admin else None,
                options={**provisioner.options, "command": command},
            )
            lifecycle, neighbour = (
                ConsumerLifecycle(contract, replace(spec, consumers=(each,)), shell, self.admin)
                for each in consumers
            )
            rotates_admin = admin is not None and admin.takes is RotationMode.APPLY
            for step, action in lifecycle.steps(neighbour, rotates_admin=rotates_admin):
                self.on_progress(f"{contract.name} for {consumers[0].as_}: {step}")
                if not self._run_step(contract, step, action):
                    for each in (lifecycle, neighbour):
                        with suppress(*_FAILURES):
                            each.delete_consumer()
                    break
        self.warnings += [self._finding(contract, each) for each in lifecycle.warnings]

    def _run_step(self, contract: Contract, step: str, action: Callable[[], None]) -> bool:
        passed = True
        try:
            action()
        except _FAILURES as error:
            passed = False
            self.refusals.append(self._finding(contract, f"the step `{step}` failed: {error}"))
        self.steps.append(TrialStep(contract.name, step, passed))
        return passed

    def _finding(self, contract: Contract, message: str) -> Refusal:
        at = self.module.provides[contract.name].at.child("provisioner")
        return module_refusal(self.module, Code.PROVIDES_MISMATCH, message, at, _FIX)
