"""Hold back changed provider answers until a commit accepts them (B12). Pure; never prints an answer."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.declaration import AnswersSpec
from gitmesh.core.model.mesh import Json


class AcceptedAnswer(Struct, frozen=True):
    """A provider's answer, with the requirement's spec at the time of acceptance."""

    spec: AnswersSpec
    fields: Mapping[str, Json]


class AcceptedAnswers(Struct, frozen=True):
    """The answers that the node uses, by consumer requirement."""

    requirements: Mapping[str, AcceptedAnswer] = field(default_factory=dict)

    def answers(self, answered: Mapping[str, Mapping[str, Json]]) -> dict[str, Mapping[str, Json]]:
        """Return the fields to use for each answered requirement, preferring the accepted answer."""
        return {
            to: self.requirements[to].fields if to in self.requirements else answered[to] for to in answered
        }


def hold_changed_answers(
    declared: Mapping[str, AnswersSpec], answered: Mapping[str, Mapping[str, Json]], before: AcceptedAnswers
) -> tuple[AcceptedAnswers, tuple[str, ...]]:
    """Return the new accepted answers, and a remark for each change that is held back.

    An answer is accepted if it is the first, or if a commit changed the requirement's spec. An unanswered
    requirement keeps its answer; otherwise a provider could change an answer by first omitting it.
    """
    accepted: dict[str, AcceptedAnswer] = {}
    remarks: list[str] = []
    for to, spec in sorted(declared.items()):
        previous, received = before.requirements.get(to), answered.get(to)
        unchanged = previous is not None and previous.spec == spec
        if previous is not None and (unchanged or received is None):
            accepted[to] = previous
        elif received is not None:
            accepted[to] = AcceptedAnswer(spec, received)
        if previous is not None and unchanged and received is not None and received != previous.fields:
            remarks.append(_held_back_remark(to, spec, previous.fields, received))
    return AcceptedAnswers(accepted), tuple(remarks)


def _held_back_remark(
    to: str, spec: AnswersSpec, previous: Mapping[str, Json], received: Mapping[str, Json]
) -> str:
    assignment, _, requirement = to.rpartition(".")
    changed = ", ".join(name for name in sorted(spec.fields) if previous.get(name) != received.get(name))
    return (
        f"{assignment}: held back: {spec.by} returned a different {changed} for {requirement}; to accept "
        f"the change, set in rotations.yaml: {{{to}: {spec.generation + 1}}}"
    )
