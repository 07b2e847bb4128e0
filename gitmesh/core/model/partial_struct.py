"""A struct base class that excludes chosen fields from `repr` and comparison."""

from __future__ import annotations

from typing import ClassVar

from msgspec import Struct


class PartialStruct(Struct, frozen=True):
    """A struct that omits `NOT_SHOWN` fields from its repr and `NOT_COMPARED` fields from equality."""

    NOT_SHOWN: ClassVar[tuple[str, ...]] = ()
    """Fields that may hold secrets and must not appear in tracebacks or logs."""
    NOT_COMPARED: ClassVar[tuple[str, ...]] = ()

    def __repr__(self) -> str:
        shown = (name for name in self.__struct_fields__ if name not in self.NOT_SHOWN)
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in shown)})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, type(self)) and self._compared_values() == other._compared_values()

    def __ne__(self, other: object) -> bool:
        # Struct defines `__ne__`, so Python would not derive it from `__eq__`.
        return not self == other

    def __hash__(self) -> int:
        return hash(self._compared_values())

    def _compared_values(self) -> tuple[object, ...]:
        return tuple(getattr(self, name) for name in self.__struct_fields__ if name not in self.NOT_COMPARED)
