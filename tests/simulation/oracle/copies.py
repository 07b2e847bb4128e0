"""What gitmesh can say about one copy of a service. Comments, `status` and waits word these differently."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from tests.simulation.oracle.effects import Values, failures_since, has_values, why_not_gone, why_not_run
from tests.simulation.oracle.ledger import Falsehood, Ledger
from tests.simulation.oracle.truth import Container


@dataclass(frozen=True)
class Copy:
    """The copy `id` from the moment `since` on. `new` has the settings of the change in question.

    Each method is a statement, and yields why it has been false in all that time.
    """

    ledger: Ledger
    id: str
    since: int
    new: Values

    def runs_change(self) -> Iterator[Falsehood]:
        """This says nothing about its front page."""
        unmet = why_not_run(self.ledger, self.since, self.id, self.new)
        return (each for each in unmet if each.kind != "page-fails")

    def serves_previous(self) -> Iterator[Falsehood]:
        def holds(container: Container | None) -> bool:
            return bool(
                container and container.is_alive and not (self.new and has_values(container, self.new))
            )

        return self._unless_ever(holds, "not-previous", "has not served an earlier configuration")

    def has_not_started(self) -> Iterator[Falsehood]:
        def holds(container: Container | None) -> bool:
            return not (container and self.new and has_values(container, self.new))

        return self._unless_ever(holds, "started", "has started the change")

    def is_down(self) -> Iterator[Falsehood]:
        return self._unless_ever(lambda each: not (each and each.answers), "not-down", "has been working")

    def is_gone(self) -> Iterator[Falsehood]:
        return why_not_gone(self.ledger, self.since, self.id)

    def has_failed(self) -> Iterator[Falsehood]:
        """A node keeps reporting a configuration that it has given up, so any earlier failure counts."""
        if all(each.copy != self.id for each in failures_since(self.ledger, 0)):
            yield Falsehood("nothing-failed", f"{self.id} has never failed")

    def is_unconfirmed(self) -> Iterator[Falsehood]:
        """Doubt is never false. The convergence check makes sure that it ends."""
        return iter(())

    def _unless_ever(
        self, holds: Callable[[Container | None], bool], kind: str, text: str
    ) -> Iterator[Falsehood]:
        if not any(holds(each.serving.get(self.id)) for each in self.ledger.truth.moments[self.since :]):
            yield Falsehood(kind, f"{self.id} {text}")


Statement = Callable[[Copy], Iterator[Falsehood]]
