"""A fault-free run of the lifecycle, recorded as the reference for runs with faults."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.crash.fault_injection import FaultKind, faults, operations, run_with_fault
from tests.crash.lifecycle import ACCEPTED, DATA, Machine, Step, Tree, is_record, is_staged, lifecycle_steps


@dataclass(frozen=True, slots=True)
class RecordedStep:
    """The reference for one step. `versions` holds every valid intermediate state of each path."""

    step: Step
    before: Machine
    data: Tree
    after: Tree
    operations: tuple[str, ...]
    versions: Mapping[str, set[tuple[object, ...]]]

    def disturb(self, machine: Machine, at: int | str, how: FaultKind) -> bool:
        """Apply with a fault at operation `at` and return whether it was reached.

        Assert that no file is partially written and no data is lost.
        """
        met = run_with_fault(lambda: self.step.apply(machine), at, how)
        found = machine.everything()
        assert self.data.items() <= found.items(), "data was lost"
        for path, held in found.items():
            if not is_record(path) and not is_staged(path):
                assert held in self.versions[path], f"{path} is torn"
        return met

    def ends_right(self, machine: Machine) -> None:
        """Assert that a fault-free apply reaches the reference state."""
        self.step.apply(machine)
        found = machine.everything()
        differing = dict(found.items() ^ self.after.items())
        assert not differing, differing

    def follows(self, machine: Machine) -> None:
        """Assert that this step converges after an unfinished previous step, ignoring state records."""
        self.step.happened(machine)
        self.step.apply(machine)
        differing = dict(machine.everything().items() ^ self.after.items())
        wrong = [path for path in differing if not is_record(path) and not path.startswith(ACCEPTED)]
        assert not wrong, wrong


def record(folder: Path) -> dict[str, RecordedStep]:
    """Run the lifecycle in `folder` and return the recorded steps by name."""
    found = {}
    machine = Machine.new(folder / "undisturbed")
    for number, step in enumerate(lifecycle_steps()):
        step.happened(machine)
        before, begun = machine.copy(folder / str(number)), machine.everything()
        seen: list[str] = []
        versions: dict[str, set[tuple[object, ...]]] = {}

        def look(
            operation: str,
            path: str,
            seen: list[str] = seen,
            versions: dict[str, set[tuple[object, ...]]] = versions,
        ) -> None:
            seen.append(f"{operation} {path}")
            _note(versions, machine.everything())

        with faults(look):
            step.apply(machine)
        after = machine.everything()
        _note(versions, after)
        again = operations(partial(step.apply, machine))
        assert not again, again
        data = {path: held for path, held in begun.items() if path.endswith(DATA) and path in after}
        found[step.name] = RecordedStep(step, before, data, after, tuple(seen), versions)
    return found


def _note(versions: dict[str, set[tuple[object, ...]]], tree: Tree) -> None:
    for path, held in tree.items():
        versions.setdefault(path, set()).add(held)
