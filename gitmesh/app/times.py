"""The one grammar for the times that an operator types."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from msgspec import Struct

DAY, HOUR, MINUTE = 86400, 3600, 60
_UNITS = {"s": 1, "m": MINUTE, "h": HOUR, "d": DAY, "w": 7 * DAY}
_AGO = re.compile(r"(\d+) ?(s|sec(?:ond)?s?|m|min(?:ute)?s?|h|hours?|d|days?|w|weeks?) ago", re.ASCII)
_DATE = r"(?P<date>\d{4}-\d\d-\d\d|\d{8}|\d{4}-?W\d\d(?:-?\d)?)"
_SEPARATOR = r"(?!\+\d\d(?::?\d\d)?$)(?:,\ |\D)"  # a date followed by +01:00 has no time of day
_CLOCK = r"""
    (?P<hour>\d\d|\d(?=[:.]))
    (?: (?P<mark>[:.]?) (?P<minute>\d\d) (?: (?P=mark) (?P<second>\d\d) (?P<fraction>[.,]\d+)? )?
      | (?!\ ?-) )  # 15-19 may be a time, or an hour and its offset
    (?: \ ? (?!-(?:1[3-9]|2\d)$) (?P<offset>[+-]\d\d(?::?[0-5]\d){0,2}) )?  # no zone is that far west
"""
_UTC = r"(?P<utc>(?i:\ ?Z)?(?i:\ ?(?:UTC|GMT))?)"
_DATED = re.compile(f"{_DATE}(?:{_SEPARATOR}{_CLOCK})?{_UTC}", re.ASCII | re.VERBOSE)
_TODAY = re.compile(rf"(?=\d\d?:){_CLOCK}{_UTC}", re.ASCII | re.VERBOSE)  # 04.01 may be a date


class TypedTime(Struct, frozen=True):
    """A period of `seconds`, such as a day or a minute. A time with a fraction has no length."""

    start: datetime
    seconds: int
    has_date: bool = True
    has_zone: bool = True

    @property
    def first_second(self) -> int:
        return int(self.start.timestamp())

    @property
    def last_second(self) -> int:
        """Return the last whole second. A pasted timestamp may be that of the damage, so its own is not."""
        return self.first_second + self.seconds - 1

    def __str__(self) -> str:
        """Return a time of day in a form that every release reads alike, whatever its clock and zone."""
        return self.start.isoformat(timespec={0: "microseconds", 1: "seconds"}.get(self.seconds, "minutes"))


def read_time(text: str, now: float, zone: tzinfo | None = UTC) -> TypedTime | None:
    """Return None if `text` is ambiguous or no time. `zone` is the default, and None means this machine's."""
    text = " ".join(text.split())
    with suppress(ValueError, OverflowError, OSError):  # such as the 30th of February
        if ago := _AGO.fullmatch(text):
            age = timedelta(seconds=int(ago[1]) * _UNITS[ago[2][0]])
            return TypedTime(datetime.fromtimestamp(int(now), UTC) - age, 1)
        if found := _DATED.fullmatch(text) or _TODAY.fullmatch(text):
            return _from_fields(found.groupdict(""), now, zone)
    return None


def _from_fields(fields: dict[str, str], now: float, zone: tzinfo | None) -> TypedTime:
    offset = fields["offset"] or ("Z" if fields["utc"] else "")
    digits = ":".join(fields[each].zfill(2) for each in ("hour", "minute", "second"))
    if digits.startswith("24"):  # since Python 3.14, this would be read as the start of the same day
        raise ValueError(digits)
    clock = time.fromisoformat(digits + fields["fraction"] + offset)
    zone, typed_day = clock.tzinfo or zone, fields.get("date")
    day = date.fromisoformat(typed_day) if typed_day else datetime.fromtimestamp(now, zone).date()
    lengths = {"fraction": 0, "second": 1, "minute": MINUTE, "hour": MINUTE}  # 15 means 15:00
    seconds = next((length for name, length in lengths.items() if fields[name]), DAY)
    start = datetime.combine(day, clock, zone).astimezone(UTC)
    return TypedTime(start, seconds, has_date=bool(typed_day), has_zone=bool(offset))
