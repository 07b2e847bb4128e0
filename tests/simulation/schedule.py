"""Turn a seed into a schedule: a list of steps, each of which is a JSON object with the key `do`.

| `do` | Other keys |
|---|---|
| `deploy` | `before_push`: the steps that run between its fetch and its first push |
| `pull` | `node`, `before_push`, and `kill`: how many starts, stops and pushes it survives |
| `merge` | `edits`: a list of operations, each with its arguments. `unchecked` bypasses the required check. |
| `revert` | `back`: which of the last commits. If its comment advises a command, that command is used. |
| `command` | `run`: an operation, `before_push`, `during`: the steps in its wait, `git`: fates, `no_ssh` |
| `status`, `history` | |
| `wait` | `seconds` |
| `power-off`, `power-on`, `reboot` | `node` |
| `git-faults` | `actor`, and `fates`: a letter for each next call. `F` fails, and `L` loses the reply. |
| `forge-down`, `forge-up` | |

Any change here changes what a seed means, so failures are stored as schedules.
"""

from __future__ import annotations

import random
from itertools import count

from tests.simulation.machines.machines import OPERATOR
from tests.simulation.operations import OPERATIONS, Operation
from tests.simulation.oracle.truth import (
    BAD_JOB,
    CONTROLLER,
    CRASHES,
    ERRORS,
    INCOMPATIBLE,
    NO_CERTIFICATE,
    NODES,
    SLOW_JOB,
    SLOW_START,
)

Step = dict
LENGTH = 50
_FAULT_SHARES = {"git": 0.4, "power": 0.3, "kill": 0.3, "forge": 0.2, "ssh": 0.2}
"""The share of seeds that enable each kind of fault."""
_CASTS = (
    ["shop"],
    ["shop"],
    ["wiki"],
    ["wiki", "finder"],
    ["shop", "wiki"],
    ["shop", "wiki", "finder", "blog"],
)
_GUESTS = {
    5: ("edit-template", ["monitor"]),
    6: ("release-api", ["api"]),
    7: ("release-api", ["api", "front"]),
}
"""By a seed's tens digit, an operation that adds its own services, and the cast of that seed."""


class Dice:
    """Draws the arguments of operations. `risk` is the share of values that break a service."""

    def __init__(self, source: random.Random, services: list[str], risk: float) -> None:
        self._source, self._services, self._risk = source, services, risk
        self._numbers = count(1)

    def with_arguments(self, operation: Operation) -> list:
        return [operation.name, *(getattr(self, each)() for each in operation.arguments)]

    def service(self) -> str:
        return self._source.choice(self._services)

    def site(self) -> str:
        return self._service_among("shop", "blog")

    def replicable(self) -> str:
        return "blog" if self.service() == "blog" else "shop"

    def licensed(self) -> str:
        return self._service_among("shop", "finder")

    def _service_among(self, *suitable: str) -> str:
        return service if (service := self.service()) in suitable else "wiki"

    def provider(self) -> str:
        return self._source.choice(["finder", "finder", "seeker"])

    def node(self) -> str:
        return self._source.choice(NODES)

    def nodes(self) -> list[str]:
        return self._source.sample(NODES, self._source.randint(0, 2))

    def name(self) -> str:
        return f"n{next(self._numbers)}"

    def title(self) -> str:
        return self._value("t", CRASHES, CRASHES, ERRORS, f"{CRASHES}-on-{self.node()}")

    def api(self) -> str:
        return self._value("api-", CRASHES, CRASHES, ERRORS)

    def template(self) -> str:
        return self._value("template-", CRASHES)

    def secret(self) -> str:
        return self._value("licence-", CRASHES, ERRORS, ERRORS)

    def host(self) -> str:
        return f"{self._value('www', NO_CERTIFICATE)}.example.org"

    def good_version(self) -> str:
        return f"1.{next(self._numbers)}"

    def version(self) -> str:
        return self._value("1.", CRASHES, ERRORS, ERRORS, BAD_JOB, SLOW_JOB, SLOW_START)

    def api_version(self) -> str:
        return self._value("1.", ERRORS, INCOMPATIBLE, INCOMPATIBLE)

    def _value(self, prefix: str, *faults: str) -> str:
        fault = f"-{self._source.choice(faults)}" if self._source.random() < self._risk else ""
        return f"{prefix}{next(self._numbers)}{fault}"


class _Generator:
    """Enables only some operations, services and faults, because a few collide more often than all."""

    def __init__(self, seed: int) -> None:
        source = self._source = random.Random(seed)
        self._guest, cast = _GUESTS.get(seed // 10 % 10) or ("", source.choice(_CASTS))
        self._dice = Dice(source, cast, risk=source.choice([0.1, 0.4, 0.6]))
        common = [each for each in OPERATIONS.values() if each.weight]
        self._weights = {each.name: each.weight for each in common if source.random() < 0.3}
        self._weights[source.choice(["set-title", "set-image"])] = 4
        # Any run of consecutive seeds that is long enough favours each operation once, even the rare ones.
        self._favourite = common[seed % len(common)]
        self._weights[self._favourite.name] = 4
        self._weights |= {self._guest: 8, "rollback": 3} if self._guest else {}
        self._calm = source.choice([5, 5, 12])
        """The weight of the timers. In a calm mesh, more changes get through a whole rollout."""
        self._faults = {name: source.random() < share for name, share in _FAULT_SHARES.items()}

    def draw_steps(self, *, is_nested: bool = False) -> list[Step]:
        faults = self._faults
        weights = {
            self._deploy: 5,
            self._pull: 8,
            self._timers: self._calm,
            self._merge: 6,
            self._revert: 0.5,
            self._regret: 0 if is_nested else 1.5,
            self._wait: 1,
            self._command: 0.5 if is_nested else 4,
            self._look: 1.5,
            self._git_faults: 1.5 * faults["git"],
            self._power: 2 * faults["power"],
            self._forge: faults["forge"],
        }
        (draw,) = self._source.choices(list(weights), list(weights.values()))
        drawn = draw(is_nested)
        return drawn if isinstance(drawn, list) else [drawn]

    def draw_past(self) -> list[Step]:
        """Add a guest's services, or sometimes replicas: few histories would add one and then release."""
        if self._guest:
            return [{"do": "command", "run": self._dice.with_arguments(OPERATIONS[self._guest])}]
        if self._dice.service() == "shop" and self._chance(0.6):
            return [{"do": "command", "run": self._dice.with_arguments(OPERATIONS["set-replicas"])}]
        return []

    def add_favourite(self, steps: list[Step]) -> None:
        """Run the favoured operation twice, so that one which toggles does both of its commands."""
        for _ in range(2):
            step = {"do": "command", "run": self._dice.with_arguments(self._favourite)}
            steps.insert(self._source.randint(0, len(steps)), step)

    def _chance(self, probability: float) -> bool:
        return self._source.random() < probability

    def _operation(self, *, must_edit: bool) -> list:
        allowed = [name for name in self._weights if OPERATIONS[name].is_edit or not must_edit]
        (chosen,) = self._source.choices(allowed, [self._weights[name] for name in allowed])
        return self._dice.with_arguments(OPERATIONS[chosen])

    def _with_race(self, step: Step, is_nested: bool, probability: float) -> Step:
        if not is_nested and self._chance(probability):
            step["before_push"] = (
                [self._merge(True)] if self._chance(0.5) else self.draw_steps(is_nested=True)
            )
        return step

    def _deploy(self, is_nested: bool) -> Step:
        return self._with_race({"do": "deploy"}, is_nested, 0.15)

    def _pull(self, is_nested: bool, node: str = "") -> Step:
        step = {"do": "pull", "node": node or self._dice.node()}
        if self._faults["kill"] and self._chance(0.3):
            step["kill"] = self._source.randint(0, 3)
        return self._with_race(step, is_nested, 0.1)

    def _timers(self, is_nested: bool) -> list[Step]:
        """Let every timer fire once, in any order. Without that, few changes would get far."""
        steps = [self._deploy(is_nested), *(self._pull(is_nested, node) for node in NODES)]
        return self._source.sample(steps, len(steps))

    def _merge(self, _is_nested: bool) -> Step:
        edits = [self._operation(must_edit=True) for _ in range(self._source.choice([1, 1, 1, 2, 2, 3]))]
        may_be_refused = "break-or-repair-main" in self._weights
        return {"do": "merge", "edits": edits} | ({"unchecked": True} if may_be_refused else {})

    def _revert(self, _is_nested: bool) -> Step:
        return {"do": "revert", "back": self._source.choice([1, 1, 2])}

    def _regret(self, is_nested: bool) -> list[Step]:
        """Revert a change after it has had time to arrive."""
        timers = [each for _ in range(self._source.randint(1, 3)) for each in self._timers(is_nested)]
        return [self._merge(is_nested), *timers, {"do": "revert", "back": 1}]

    def _command(self, is_nested: bool) -> Step:
        step = {"do": "command", "run": self._operation(must_edit=False)}
        if not is_nested and self._chance(0.5):
            step["during"] = [
                each for _ in range(self._source.randint(1, 4)) for each in self.draw_steps(is_nested=True)
            ]
        if self._faults["git"] and self._chance(0.7):
            step["git"] = self._fates()
        if self._faults["ssh"] and self._chance(0.5):
            step["no_ssh"] = True
        return self._with_race(step, is_nested, 0.2)

    def _look(self, _is_nested: bool) -> Step:
        return {"do": self._source.choice(["status", "status", "status", "history"])}

    def _wait(self, _is_nested: bool) -> Step:
        return {"do": "wait", "seconds": self._source.choice([30, 70, 70, 300, 4000, 90_000])}

    def _git_faults(self, _is_nested: bool) -> Step:
        actor = self._source.choice([*NODES, CONTROLLER, CONTROLLER, OPERATOR])
        return {"do": "git-faults", "actor": actor, "fates": self._fates()}

    def _fates(self) -> str:
        """A git host fails at random, for a while, or on one of two servers that take turns."""
        source = self._source
        at_random = "".join(source.choices(".FL", [5, 3, 2], k=source.randint(1, 12)))
        pattern = source.choice(
            [at_random, at_random, "F" * source.randint(1, 6), *[".F" * source.randint(1, 4)] * 2]
        )
        return "." * source.randint(0, 3) + pattern

    def _power(self, _is_nested: bool) -> Step:
        return {"do": self._source.choice(["power-off", "power-on", "reboot"]), "node": self._dice.node()}

    def _forge(self, _is_nested: bool) -> Step:
        return {"do": self._source.choice(["forge-down", "forge-up"])}


def generate_schedule(seed: int) -> list[Step]:
    generator = _Generator(seed)
    steps = generator.draw_past()
    while len(steps) < LENGTH:
        steps += generator.draw_steps()
    generator.add_favourite(steps)
    return steps
