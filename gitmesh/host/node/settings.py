"""What a machine chooses for itself, and no commit says: `/etc/gitmesh/settings.yaml`.

```yaml
releases: pip                       # where releases of gitmesh come from: pip as it is set up here, or a
                                    # folder of wheels (/srv/gitmesh); without it none is ever installed
metrics: /srv/textfile/gitmesh.prom # for node_exporter; `off` writes none
last-lines: off                     # reports don't say what a container wrote before it ended
```
"""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh.host.node.home import ETC, DamagedStateError

SETTINGS_FILE = f"{ETC}/settings.yaml"
PIP, OFF = "pip", "off"
_KEYS = {"releases": PIP, "metrics": OFF, "last-lines": OFF}
"""The settings, and the word that each takes."""
_PATHS = ("releases", "metrics")
"""Those that take a whole path too."""


class Settings(Struct, frozen=True):
    """A machine's own choices; None where it made none. Paths are whole, and not below a root."""

    releases: str | None = None
    metrics: str | None = None
    last_lines: str | None = None


def read_settings(root: Path) -> Settings:
    """The settings of the node whose files are below `root`. Raises `DamagedStateError`."""
    path = root / SETTINGS_FILE
    try:
        blob = path.read_bytes()
    except FileNotFoundError:
        return Settings()
    from gitmesh.repo.yaml import document  # here, since most nodes have no settings

    value, refusals = document.read(str(path), blob)
    if refusals or not isinstance(value, dict) or not value.keys() <= _KEYS.keys():
        raise _broken(path, f"expected only the optional keys {', '.join(_KEYS)}")
    for key, setting in value.items():
        if setting != _KEYS[key] and not (
            key in _PATHS and isinstance(setting, str) and setting.startswith("/")
        ):
            raise _broken(path, f"{key}: expected `{_KEYS[key]}`{' or an absolute path' * (key in _PATHS)}")
    return Settings(**{key.replace("-", "_"): setting for key, setting in value.items()})


def _broken(path: Path, why: str) -> DamagedStateError:
    return DamagedStateError(
        str(path), f"is not a valid settings file ({why})", "correct the file; it is ignored until then"
    )
