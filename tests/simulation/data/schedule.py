"""Turn a seed into a schedule of data operations, most of which begin while another is unfinished.

| `do` | Other keys |
|---|---|
| `command` | `run`: an operation, `during`: the steps in its wait, `detach`: press Ctrl-C after those |
| `deploy`, `round`, `settle` | A round is a deployment and the pulls that it causes. `settle` repeats it. |
| `pull` | `node` |
| `wait` | `minutes` |
| `next-day` | |
| `mark` | It remembers the present second for `restore-second`. |
| `back-up` | `service` |
| `storage-down`, `storage-up` | |
| `lose` | `node`, and `cut_off` if its applications still reach the other nodes' servers |
| `repair` | |
| `lose-cluster` | `service`, whose server's directory is deleted. Only stored schedules have this step. |

Any change here changes what a seed means, so failures are stored as schedules.
"""

from __future__ import annotations

import random

from tests.simulation.data.applications import SERVICES
from tests.world import NODES
from tests.years.operated_mesh import VAULT

_OPERATIONS = {
    "move": 3,
    "move-server": 6,
    "move-database": 8,
    "upgrade": 2,
    "revert-move": 2,
    "restore-second": 3,
    "restore-point": 2,
    "purge": 3,
    "stop-or-resume": 1,
    "switch-log": 0.5,
    "remove-node": 0.5,
}
_MOVES = ("move", "move-server", "move-database")
_STEPS = {"pull": 8, "deploy": 2, "round": 5, "mark": 3, "wait": 1, "back-up": 1, "next-day": 0.2}


class _Generator:
    """Follows where the data probably is, so that most operations apply and most losses matter.

    A history is short, because it is expensive. Moves often go back, losses prefer the ends of the last move,
    and restores prefer a second inside a transfer.
    """

    def __init__(self, seed: int) -> None:
        self._source = random.Random(seed)
        self._focus = self._source.choice(SERVICES)
        self._nodes = list(NODES)
        self._places = {"notes": "sparta", "orders": "delphi"}
        self._servers = dict.fromkeys(SERVICES, "athens")
        self._recent = ["athens"]
        self._way_back: list[str] = []
        self._marks = self._mark_in_transfer = 0

    def _chance(self, share: float) -> bool:
        return self._source.random() < share

    def schedule(self) -> list[dict]:
        source, steps = self._source, [self._step("mark")]
        count = source.randint(2, 3)
        loss = source.randrange(count) if self._chance(0.65) else None
        for number in range(count):
            steps += [self._command(), *self._steps(source.randint(0, 3))]
            if self._chance(0.4):
                steps.append({"do": "settle"})
            if self._chance(0.25 if number == loss else 0.05):
                steps += [{"do": "storage-down"}, {"do": "wait", "minutes": source.choice([3, 4, 7])}]
                steps += [{"do": "storage-up"}] * (number != loss)
            if number == loss:
                steps += self._loss()
        if self._chance(0.7):
            steps += [{"do": "settle"}] * self._chance(0.7) + [self._command("restore-second")]
        return steps

    def _loss(self) -> list[dict]:
        node = self._source.choice([*self._recent * 2, *self._nodes])
        steps = [{"do": "lose", "node": node} | ({"cut_off": True} if self._chance(0.4) else {})]
        if self._chance(0.2):  # the operator has not understood yet
            steps.append(self._command())
        if node != VAULT:
            self._nodes.remove(node)
            self._recent, self._way_back = self._nodes[:], []
        return [*steps, *self._steps(self._source.randint(0, 2)), {"do": "repair"}, self._step("mark")]

    def _command(self, name: str = "") -> dict:
        if not name and self._way_back and self._chance(0.4):
            run = self._move(*self._way_back)
        else:
            run = self._operation(name or self._draw(_OPERATIONS, 1)[0])
        during = []
        if run[0] in (*_MOVES, "upgrade") and self._chance(0.7):
            during = [{"do": "deploy"}, *self._steps(self._source.randint(0, 2)), self._step("mark")]
            self._mark_in_transfer = self._marks
        during += self._steps(self._source.randint(0, 4))
        step = {"do": "command", "run": run, "during": [each for each in during if each["do"] != "back-up"]}
        return step | ({"detach": True} if self._chance(0.55) else {})

    def _operation(self, name: str) -> list:
        source = self._source
        service = self._focus if self._chance(0.8) else source.choice(SERVICES)
        if name in _MOVES:
            old = (self._places if name == "move" else self._servers)[service]
            return self._move(name, service, source.choice([each for each in self._nodes if each != old]))
        is_inside = self._mark_in_transfer and self._chance(0.6)
        back = self._marks - self._mark_in_transfer + 1 if is_inside else source.randint(1, 3)
        arguments = {
            "restore-second": [service, back],
            "restore-point": [service, source.randint(1, 2)],
            "stop-or-resume": [service],
            "remove-node": [source.choice(NODES[1:]), VAULT],
        }
        return [name, *arguments.get(name, [])]

    def _move(self, name: str, service: str, new: str) -> list[str]:
        places = self._places if name == "move" else self._servers
        old = places[service]
        moved = [each for each in places if places[each] == old] if name == "move-server" else [service]
        places |= dict.fromkeys(moved, new)
        self._recent = [each for each in (old, new) if each in self._nodes]
        self._way_back = [name, service, old] if old in self._nodes else []
        return [name, service, new]

    def _draw(self, weights: dict[str, float], count: int) -> list[str]:
        return self._source.choices(list(weights), list(weights.values()), k=count)

    def _steps(self, count: int) -> list[dict]:
        return [self._step(each) for each in self._draw(_STEPS, count)]

    def _step(self, name: str) -> dict:
        self._marks += name == "mark"
        details = {
            "pull": {"node": self._source.choice(self._nodes)},
            "wait": {"minutes": self._source.randint(1, 2)},
            "back-up": {"service": self._focus},
        }
        return {"do": name} | details.get(name, {})


def generate_schedule(seed: int) -> list[dict]:
    return _Generator(seed).schedule()
