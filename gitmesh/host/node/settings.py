"""Local node settings, which are not stored in git: `/etc/gitmesh/settings.yaml`.

```yaml
metrics: /srv/textfile/gitmesh.prom # for node_exporter; `off` writes none
last-lines: off                     # omit the last output of failed containers from reports
```
"""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh.host.node.home import ETC, DamagedStateError

SETTINGS_FILE = f"{ETC}/settings.yaml"
OFF = "off"
_KEYS = {"metrics": OFF, "last-lines": OFF}
"""Each setting with the keyword that it accepts."""
_PATHS = ("metrics",)
"""The settings that also accept an absolute path."""
OBSOLETE_KEY = "releases"
"""The source of automatic upgrades in earlier releases. It is ignored until `old_settings` removes it."""


class Settings(Struct, frozen=True):
    """The node's local settings; None means unset. Paths are absolute and ignore `--root`."""

    metrics: str | None = None
    last_lines: str | None = None


def read_settings(root: Path) -> Settings:
    """Read settings.yaml below `root`, if it exists. Raises `DamagedStateError`."""
    path = root / SETTINGS_FILE
    try:
        blob = path.read_bytes()
    except FileNotFoundError:
        return Settings()
    from gitmesh.repo.yaml import document  # lazy: most nodes have no settings

    value, refusals = document.read(str(path), blob)
    if isinstance(value, dict):
        value = {key: setting for key, setting in value.items() if key != OBSOLETE_KEY}
    if refusals or not isinstance(value, dict) or not value.keys() <= _KEYS.keys():
        raise _invalid_settings_error(path, f"expected only the optional keys {', '.join(_KEYS)}")
    for key, setting in value.items():
        if setting != _KEYS[key] and not (
            key in _PATHS and isinstance(setting, str) and setting.startswith("/")
        ):
            raise _invalid_settings_error(
                path, f"{key}: expected `{_KEYS[key]}`{' or an absolute path' * (key in _PATHS)}"
            )
    return Settings(**{key.replace("-", "_"): setting for key, setting in value.items()})


def _invalid_settings_error(path: Path, why: str) -> DamagedStateError:
    return DamagedStateError(
        str(path), f"is not a valid settings file ({why})", "correct the file; it is ignored until then"
    )
