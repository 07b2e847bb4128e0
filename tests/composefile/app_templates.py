"""Instantiate public application templates, whose catalogue specifies the public services and secrets."""

from __future__ import annotations

import re
import tomllib
from base64 import b64encode
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any

_VARIABLE = re.compile(r"\$\{([^}]*)\}")
_SECRET_KINDS = ("password", "base64", "hash", "jwt", "uuid")


@dataclass(frozen=True, slots=True)
class Template:
    """A template written to `folder`, with its generated secrets and the services and ports with a domain."""

    name: str
    folder: Path
    public: frozenset[str]
    secrets: frozenset[str]
    ports: frozenset[tuple[str, str]]


def write_template(source: Path, folder: Path) -> Template:
    """Write the template in `source` to `folder`, with its `.env` and mounted files."""
    template = _toml((source / "template.toml").read_text("utf-8"))
    values = _Values(source.name)
    for name, text in template.get("variables", {}).items():
        values.known[name] = values.filled(str(text), name)
    config = template.get("config", {})
    env = config.get("env") or []
    lines = [f"{name}={value}" for name, value in env.items()] if isinstance(env, dict) else env
    code = folder / "code"
    code.mkdir(parents=True)
    (code / "compose.yaml").write_bytes((source / "compose.yml").read_bytes())
    (code / ".env").write_text("".join(f"{values.filled(str(line))}\n" for line in lines))
    for mount in config.get("mounts") or []:
        if isinstance(mount, dict) and "filePath" in mount:
            path = folder / "files" / mount["filePath"].lstrip("./")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(values.filled(mount.get("content", "")))
    public = frozenset(each["serviceName"] for each in _domains(config) if "serviceName" in each)
    ports = frozenset((each.get("serviceName", ""), str(each.get("port"))) for each in _domains(config))
    return Template(source.name, code, public, frozenset(values.secrets), ports)


def _toml(text: str) -> dict[str, Any]:
    """Parse TOML, tolerating the unescaped backslashes in two templates."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return tomllib.loads(re.sub(r"""(\\[\\"])|\\""", lambda found: found[1] or "\\\\", text))


def _domains(config: dict[str, Any]) -> list[dict[str, Any]]:
    domains = config.get("domains") or []
    return [each for each in domains if isinstance(each, dict)]


class _Values:
    """Deterministic values for the catalogue's placeholders."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.known: dict[str, str] = {}
        self.secrets: set[str] = set()
        self.count = 0

    def filled(self, text: str, variable: str = "") -> str:
        """Replace each placeholder in `text`."""
        return _VARIABLE.sub(lambda found: self._value(found[1], variable), text)

    def _value(self, what: str, variable: str) -> str:
        if what in self.known:
            return self.known[what]
        self.count += 1
        kind, _, size = what.partition(":")
        digest = sha256(f"{self.name} {self.count}".encode()).hexdigest() * 8
        length = int(size) if size.isdecimal() else 32
        match kind:
            case "domain":
                return f"{self.name}-{self.count}.example.net"
            case "email":
                return "ada@example.net"
            case "username":
                return f"user{self.count}"
            case "randomPort":
                return str(20000 + self.count)
            case "timestamp" | "timestamps" | "timestampms":
                return "1700000000"
        if kind not in _SECRET_KINDS:
            return f"${{{what}}}"
        value = {
            "base64": lambda: b64encode(bytes.fromhex(digest)[:length]).decode(),
            "hash": lambda: digest[:length],
            "uuid": lambda: re.sub(r"^(.{8})(.{4})(.{4})(.{4})(.{12}).*", r"\1-\2-\3-\4-\5", digest),
            "jwt": lambda: f"eyJ{digest[:40]}.{digest[40:90]}.{digest[90:130]}",
        }.get(kind, lambda: ("Zq" + digest)[:length])()
        self.secrets.add(value)
        return value
