"""What gitmesh can say about one copy of a service. Comments, `status` and waits word these differently."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from tests.simulation.oracle.effects import OF_PAGES, Values, has_values, why_not_gone, why_not_run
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
        # Excuse "applied page": this says nothing about its front page.
        unmet = why_not_run(self.ledger, self.since, self.id, self.new)
        return (each for each in unmet if each.kind not in OF_PAGES)

    def serves_previous(self) -> Iterator[Falsehood]:
        # Excuse "same settings": without `new` ones, the oracle cannot tell the two versions apart.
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
        if all(each.page_answers(self.id) for each in self.ledger.truth.moments[self.since :]):
            yield Falsehood("not-down", f"{self.id} has been working")

    def is_gone(self) -> Iterator[Falsehood]:
        return why_not_gone(self.ledger, self.since, self.id)

    def has_failed(self) -> Iterator[Falsehood]:
        truth = self.ledger.truth
        # Excuse "given up": a node keeps reporting such a configuration, without trying it again.
        given_up = (each for each in truth.started_since(0) if has_values(each, self.new))
        broken = (each for each in (*given_up, *truth.started_since(self.since)) if each.is_broken)
        # Excuse "failed release": nor does it run the release job of that version again.
        jobs = (each for each in truth.failed_jobs if each.settings.version == self.new.get("version"))
        if all(each.copy != self.id for each in (*broken, *jobs, *self._ends_of_broken_calls())):
            yield Falsehood("nothing-failed", f"{self.id} has not failed with {dict(self.new)}")

    def is_unconfirmed(self) -> Iterator[Falsehood]:
        # Excuse "doubt": it is never false. The convergence check makes sure that it ends.
        return iter(())

    def _ends_of_broken_calls(self) -> Iterator[Container]:
        for index, moment in enumerate(self.ledger.truth.moments):
            ends = (end for copy, each in moment.broken_calls.items() for end in (moment.serving[copy], each))
            yield from (each for each in ends if index >= self.since or has_values(each, self.new))

    def _unless_ever(
        self, holds: Callable[[Container | None], bool], kind: str, text: str
    ) -> Iterator[Falsehood]:
        if not any(holds(each.serving.get(self.id)) for each in self.ledger.truth.moments[self.since :]):
            yield Falsehood(kind, f"{self.id} {text}")


Statement = Callable[[Copy], Iterator[Falsehood]]
