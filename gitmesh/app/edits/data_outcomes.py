"""State to which time a lost service's databases and files return, and let the operator choose."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.lost_data import LostService
from gitmesh.app.errors import UsageError
from gitmesh.app.names import candidates_hint, matching_ids
from gitmesh.core.model.backup import Point
from gitmesh.text.wording import day_of, in_utc, iso_time


class DataSource(StrEnum):
    POINT = "point"
    LOG = "log"
    CURRENT = "current"


class DataOutcome(Struct, frozen=True, kw_only=True):
    """Databases or files that return to `time`, and lose at most `age` seconds of writes.

    They have `survived` if their node is not lost. If a log that is not replayed has writes until the time
    `later`, `command` restores them until `expires`, unless the server's assignment ends.
    """

    names: tuple[str, ...] = ()
    is_database: bool
    survived: bool
    source: DataSource = DataSource.CURRENT
    time: int = 0
    age: int = 0
    later: int = 0
    command: str | None = None
    expires: int = 0
    empties_unlogged: bool = False


def data_outcomes(service: LostService, now: int) -> tuple[DataOutcome, ...]:
    """Return what the service's restore does with each database, and then with its files."""
    if not service.is_restored:
        return ()
    groups: dict[DataOutcome, list[str]] = {}
    for name in sorted({*service.parts, *service.surviving}):
        groups.setdefault(_outcome_of(service, name, now), []).append(name)
    outcomes = (replace(each, names=tuple(names)) for each, names in groups.items())
    return tuple(sorted(outcomes, key=lambda each: not each.is_database))


def _outcome_of(service: LostService, name: str, now: int) -> DataOutcome:
    kept = DataOutcome(is_database=name in service.databases, survived=name in service.surviving)
    log = service.logs.get(name)
    if name not in service.parts:
        return kept
    if log and name in service.replayed:
        replayed = replace(kept, source=DataSource.LOG, time=log.time, age=max(0, now - log.time))
        return replace(replayed, empties_unlogged=bool(log.unlogged))
    assert service.point is not None
    time = service.point.time
    restored = replace(kept, source=DataSource.POINT, time=time, age=max(0, now - time))
    if log is None or not log.expires:
        return replace(restored, later=log.time if log else 0)
    return replace(restored, later=log.time, command=_replay_command(service, name), expires=log.expires)


def _replay_command(service: LostService, name: str) -> str:
    at = iso_time(service.logs[name].time)
    return f"gitmesh restore {service.target} --only {name} --at {at} --keep-images"


def later_restore_command(service: LostService) -> str:
    """Return the commands that restore what a `refused` service would have received."""
    commands = [_replay_command(service, name) for name in service.replayed]
    from_point = [name for name in service.parts if name not in service.replayed]
    if from_point or not commands:
        at = f" --at {service.point.id if service.point else 'latest'}"
        only = "".join(
            f" --only {name}" for name in from_point if commands or {*service.surviving} - {*from_point}
        )
        commands.insert(0, f"gitmesh restore {service.target}{at}{only}")
    return " && ".join(commands)


def advance_steps(services: Sequence[LostService]) -> Iterator[str]:
    """Yield the commands that replay the logs which these restores leave unused."""
    for service in services:
        for each in data_outcomes(service, 0):
            if each.command:
                yield (
                    f"{each.command}  # optional, before {day_of(each.expires)}: replaces the database "
                    "with its last saved write, whose rows may name missing files"
                )


def dump_advice(id_: str, parts: Sequence[str], point: Point | None) -> str:
    """Return what to do if the replay of a restore of `parts` fails."""
    if point is None:
        return f"if the replay of {id_} keeps failing, load your own dump: gitmesh restore {id_} FILE"
    only = "".join(f" --only {name}" for name in parts)
    command = f"gitmesh restore {id_} --at {point.id}{only}"
    return f"if the replay of {id_} keeps failing, use the dump of {in_utc(point.time)}: {command}"


class DatabaseChoice(Struct, frozen=True):
    """Which services get their latest database although their files return to a restore point.

    The operator has given their `names`, or the names of those to `rewind`. `ask` receives the others,
    without their latest database, and returns the IDs of those that get it.
    """

    names: Sequence[str] = ()
    rewind: Sequence[str] = ()
    ask: Callable[[Sequence[LostService]], set[str]] = lambda _: set()

    def check_names(self, services: Sequence[LostService]) -> None:
        """Raise `UsageError` for a mistyped name, which would let the intended database be replaced."""
        known = [each.id for each in services if each.databases]
        for name in self.names:
            if not matching_ids(name, known):
                problem = f"--latest-database: `{name}` is not an affected service with a database"
                raise UsageError(problem + candidates_hint(name, known))
        for id_ in known:
            if self.is_named(id_) and self._is_rewound(id_):
                raise UsageError(f"--latest-database and --rewind-database both name {id_}\nomit one")

    def _is_rewound(self, id_: str) -> bool:
        return any(matching_ids(name, [id_]) for name in self.rewind)

    def is_named(self, id_: str) -> bool:
        return any(matching_ids(name, [id_]) for name in self.names)

    def accepted_offers(self, services: Sequence[LostService], unchanged: Collection[str] = ()) -> set[str]:
        """Ask about each service that has the choice, unless it is named or `unchanged` since its point."""
        offered = (each for each in services if each.has_later_database and each.id not in unchanged)
        return self.ask(
            [each for each in offered if not (self.is_named(each.id) or self._is_rewound(each.id))]
        )
