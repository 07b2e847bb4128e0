"""Choose between the complete cases of `./dev soak` and the representative ones of other runs."""

import os

IS_EXHAUSTIVE = os.environ.get("GITMESH_EXHAUSTIVE") == "1"


def cases(*usual, soak):
    """Return the parameters of a test. The `usual` ones must reach all of the test's assertions."""
    return [*usual, *soak] if IS_EXHAUSTIVE else list(usual)


def keys_of(table, *usual):
    """Return the `usual` keys of a table of cases, or all of its keys under `./dev soak`."""
    return list(table if IS_EXHAUSTIVE else usual)
