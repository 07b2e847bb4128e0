"""Match variables to servers by name: `CACHE_DB_PORT` belongs to `CACHE_DB_HOST`, not `DB_HOST`. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping

from gitmesh.composefile.common.value import ComposeValue
from gitmesh.credentials.words import HOSTS, last_word, words

_NOT_WEB = re.compile(r"(?!https?:|wss?:)[a-z][a-z0-9+:]*://")


def stem(name: str) -> frozenset[str]:
    """Return the words of a variable's name without the last word and `KEY`."""
    return words(name) - {last_word(name), "KEY"}


class Stems:
    """A service's variables. `ours` hold the host of one server, and `theirs` the hosts of other servers."""

    def __init__(self, variables: Mapping[str, ComposeValue], ours: Iterable[str]) -> None:
        self.variables = variables
        self.ours = set(ours)
        self.theirs = [
            name
            for name, each in variables.items()
            if name not in self.ours and each.text
            if (last_word(name) in HOSTS and "://" not in each.text) or _NOT_WEB.match(each.text)
        ]

    def is_for_other_server(self, name: str) -> bool:
        """Return whether a variable holds another server's host or is named more like one that does."""
        return name in self.theirs or _name_similarity(name, self.theirs) > _name_similarity(name, self.ours)

    def is_for_server(self, name: str) -> bool:
        """Return whether `name` matches this server's host variable, as `APP_DB_USER` does `DB_HOST`."""
        is_called = any(stem(each) and stem(each) <= stem(name) for each in self.ours)
        return is_called and not self.is_for_other_server(name)

    def why_shared(self, name: str, also: Collection[str] = ()) -> str:
        """Return why a variable may also apply to another server, or an empty string.

        `also` lists host variables to which it applies regardless of their names.
        """
        for other in self.theirs:
            has_own = any(
                stem(each) == stem(other) and last_word(each) == last_word(name)
                for each in self.variables
                if each != name
            )
            # A URL has its own port and login.
            is_bare = "://" not in self.variables[other].text
            if not has_own and (other in also or (is_bare and stem(name) and stem(name) <= stem(other))):
                return f"`{name}` may also apply to the server in `{other}`"
        return ""


def _name_similarity(name: str, hosts: Iterable[str]) -> tuple[int, int]:
    """Return a sort key for how closely `name` matches the most similar variable in `hosts`."""
    own = stem(name)
    near = (each for each in map(stem, hosts) if own & each)
    return max(((len(own & each), -len(own ^ each)) for each in near), default=(0, 0))
