"""Which of a service's servers a variable speaks of: that whose host stands in the variable with the nearest
name. `CACHE_DB_PORT` goes with `CACHE_DB_HOST`, and not with `DB_HOST`. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping

from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.common.words import HOSTS, last_word, words

_NOT_WEB = re.compile(r"(?!https?:|wss?:)[a-z][a-z0-9+:]*://")


def stem(name: str) -> frozenset[str]:
    """The words of a variable's name but the one that says what it holds."""
    return words(name) - {last_word(name), "KEY"}


class Stems:
    """Of a service's `variables`, those with the host of the server in question are `ours`."""

    def __init__(self, variables: Mapping[str, ComposeValue], ours: Iterable[str]) -> None:
        self.variables = variables
        self.ours = set(ours)
        self.theirs = [
            name
            for name, each in variables.items()
            if name not in self.ours and each.text
            if (last_word(name) in HOSTS and "://" not in each.text) or _NOT_WEB.match(each.text)
        ]

    def is_others(self, name: str) -> bool:
        """Whether a variable has another server's host, or is nearer to one that has."""
        return name in self.theirs or _nearness(name, self.theirs) > _nearness(name, self.ours)

    def is_ours(self, name: str) -> bool:
        """Whether a variable is called after one with the server's host: `APP_DB_USER` after `DB_HOST`."""
        is_called = any(stem(each) and stem(each) <= stem(name) for each in self.ours)
        return is_called and not self.is_others(name)

    def sharing(self, name: str, also: Collection[str] = ()) -> str:
        """Why a variable may count for another server too; empty where nothing tells. `also` are hosts that
        would read it whatever they are called."""
        for other in self.theirs:
            has_own = any(
                stem(each) == stem(other) and last_word(each) == last_word(name)
                for each in self.variables
                if each != name
            )
            # A whole address has its own port and login.
            is_bare = "://" not in self.variables[other].text
            if not has_own and (other in also or (is_bare and stem(name) and stem(name) <= stem(other))):
                return f"`{name}` may also apply to the server in `{other}`"
        return ""


def _nearness(name: str, hosts: Iterable[str]) -> tuple[int, int]:
    own = stem(name)
    near = (each for each in map(stem, hosts) if own & each)
    return max(((len(own & each), -len(own ^ each)) for each in near), default=(0, 0))
