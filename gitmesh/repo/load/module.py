"""Parse a validated module file (docs/reference/configuration.md) into a `Module`."""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.definition.checker import suggest
from gitmesh.core.definition.reads import module_texts
from gitmesh.core.model.backup import WHOLE
from gitmesh.core.model.front_page import FrontPage
from gitmesh.core.model.mesh import (
    ConditionalPart,
    Container,
    EnvFile,
    FileContent,
    Job,
    Json,
    Module,
    Mount,
    ProviderKind,
    Provision,
    Provisioner,
    Requirement,
    RotationMode,
    Tree,
    Upgrade,
)
from gitmesh.core.model.reference import Ref, ReferenceSyntaxError, Text, parse, with_placeholders
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, as_fixes, fill_fix
from gitmesh.core.model.schedule import zone_of
from gitmesh.repo.load.http_shorthand import expand_http, requirement_at
from gitmesh.repo.load.like import merge_like
from gitmesh.repo.load.mesh_file import suggest_time_zone, time_zones
from gitmesh.repo.load.port_ranges import read_port_ranges

_DESKTOP_FILE = re.compile(r"/(?:\.DS_Store|\._[^/]+|Thumbs\.db|desktop\.ini|\.[^/]+\.sw[op]|[^/]+~)$")
"""What file managers and editors leave in a directory. A site would serve it to anyone."""
_FORMATS = ("text", "from", "ini", "env", "properties", "yaml", "json", "toml")
_OPTIONS = ("module", "host", "narrow", "takes", "optional", "as", "was", "seat", "max-age", "backup-live")
_PLAIN = (
    *("after", "workdir", "tty", "shm", "tmpfs", "update", "stop", "limits", "reload", "rollback"),
    *("network", "pid", "capabilities", "keep-capabilities", "groups", "privileged", "within"),
)
"""The container options that reach the node as they are written."""
_NOT_INHERITED_BY_JOBS = ("after", "reload", "rollback", "tty")
_NUMBERS = {"major": 1, "minor": 2, "patch": 3}
"""The number of version components at each upgrade level."""
_PROVISIONER = ("adapter", "at", "keys", "login", "admin")


def read_module(
    file: str, value: Mapping[str, Json], extra_files: Mapping[str, bytes]
) -> tuple[Module, list[Refusal]]:
    """Return the module, and refusals for invalid references, `like` targets and `from` files.

    `value` must match `schemas/module.json`. `extra_files` holds the module's files by relative path.
    """
    reading = _ModuleParser(At(file), value, extra_files)
    module, invalid_ranges = read_port_ranges(reading.module())
    return replace(module, texts=tuple(module_texts(module))), [*reading.refusals, *invalid_ranges]


class _ModuleParser:
    """A parser for one module that collects refusals."""

    def __init__(self, at: At, value: Mapping[str, Json], beside: Mapping[str, bytes]) -> None:
        self.at = at
        self.written = value
        self.value, self.refusals = expand_http(at, value)
        self.name: str = value["module"]
        self.beside = beside
        self.sources: dict[str, bytes] = {}

    def refuse(self, code: Code, message: str, at: At, answer: str | Fix) -> None:
        self.refusals.append(Refusal(code, f"module {self.name}", message, at, answers=as_fixes([answer])))

    def module(self) -> Module:
        """Build the module, substituting an empty text or container for each refused part."""
        document = self.value
        containers = self._parse_containers(document.get("containers", {}))
        return Module(
            name=self.name,
            at=self.at,
            seats=tuple(document.get("seats", ())),
            admin_user=document.get("admin-user"),
            front_page=FrontPage(**document.get("front-page", {})),
            requires={
                name: self._parse_requirement(name, each)
                for name, each in document.get("requires", {}).items()
            },
            containers=containers,
            jobs={
                name: self._parse_job(name, each, containers)
                for name, each in document.get("jobs", {}).items()
            },
            provides={
                name: self._parse_provision(name, each) for name, each in document.get("provides", {}).items()
            },
            unused=document.get("unused", {}),
            exceptions=document.get("exceptions", {}),
            restart_on=tuple(document.get("restart-on", ())),
            sources=self.sources,
        )

    # --- texts -----------------------------------------------------------------------------------------

    def text(self, value: Json, at: At) -> Text:
        """Parse a scalar into text with references."""
        if isinstance(value, bool):
            return ("true" if value else "false",)
        if not isinstance(value, str):
            return (str(value),)
        return self._parse_references(value, at.of_value())

    def _parse_references(self, value: str, at: At) -> Text:
        try:
            return parse(value)
        except ReferenceSyntaxError:
            self.refuse(
                Code.REFERENCE_FORM,
                "invalid reference: expected `${requirement:field}`",
                at,
                "name a requirement and a field of its contract, or write `$${` for a literal `${`",
            )
            return ()

    def tree(self, value: Json, at: At) -> Tree:
        """Parse the references in every string of a nested value."""
        if isinstance(value, str):
            return self.text(value, at)
        if isinstance(value, list):
            return [self.tree(each, at.child(number)) for number, each in enumerate(value)]
        if isinstance(value, dict):
            return {
                self._parse_literal_text(key, at.child(key)): self.tree(each, at.child(key))
                for key, each in value.items()
            }
        return value  # type: ignore[no-any-return]  # JSON's other values: None, bool, int

    def literal(self, value: Json, at: At) -> Json:
        """Return `value` with `$${` unescaped to `${`, refusing any references."""
        if isinstance(value, list):
            return [self.literal(each, at.child(number)) for number, each in enumerate(value)]
        if isinstance(value, dict):
            return {key: self.literal(each, at.child(key)) for key, each in value.items()}
        if not isinstance(value, str) or "${" not in value:
            return value
        return self._parse_literal_text(value, at.of_value())

    def _parse_literal_text(self, value: str, at: At) -> str:
        text = self._parse_references(value, at)
        if any(isinstance(each, Ref) for each in text):
            self.refuse(
                Code.REFERENCE_FORM,
                "references are not allowed here",
                at,
                "use a literal value, or write `$${` for a literal `${`",
            )
        return with_placeholders(text, "")

    # --- requirements ----------------------------------------------------------------------------------

    def _parse_requirement(self, name: str, entry: Mapping[str, Json]) -> Requirement:
        at = requirement_at(self.at, self.written, name)
        optional = entry.get("optional", False)
        if "operator" in entry:
            return Requirement(
                name,
                ProviderKind.OPERATOR,
                "value",
                at,
                optional=optional,
                was=entry.get("was"),
                schema=self.literal(entry["operator"], at.child("operator")),
                has_default="default" in entry,
                default=self.literal(entry.get("default"), at.child("default")),
            )
        if "mesh" in entry:
            return Requirement(name, ProviderKind.MESH, entry["mesh"], at)
        asked = {key: each for key, each in entry.items() if key not in _OPTIONS}
        live = entry.get("backup-live")
        backup_live = (WHOLE,) if live is True else tuple(live or ())
        if "host" in entry:
            return Requirement(
                name,
                ProviderKind.HOST,
                entry["host"],
                at,
                self.literal(asked, at),
                optional=optional,
                was=entry.get("was"),
                backup_live=backup_live,
            )
        return Requirement(
            name,
            ProviderKind.MODULE,
            entry["module"],
            at,
            {key: self.tree(each, at.child(key)) for key, each in asked.items()},
            narrow=self.literal(entry.get("narrow", {}), at.child("narrow")),
            takes=RotationMode(entry["takes"]) if "takes" in entry else None,
            optional=optional,
            as_word=entry.get("as"),
            was=entry.get("was"),
            seat=entry.get("seat"),
            max_age=entry.get("max-age"),
            backup_live=backup_live,
        )

    # --- containers ------------------------------------------------------------------------------------

    def _parse_containers(self, entries: Mapping[str, Mapping[str, Json]]) -> dict[str, Container]:
        at = self.at.child("containers")
        own = {name: self._parse_container(name, each, at.child(name)) for name, each in entries.items()}
        return {name: self._resolve_like(name, entries, own, ()) for name in entries}

    def _resolve_like(
        self,
        name: str,
        entries: Mapping[str, Mapping[str, Json]],
        own: Mapping[str, Container],
        path: tuple[str, ...],
    ) -> Container:
        """Return a container merged with its `like` chain. `path` tracks visited names to find cycles."""
        other = entries[name].get("like")
        if other is None:
            return own[name]
        at = own[name].at.child("like").of_value()
        if other not in own or other in (*path, name):
            message = f"the module has no container `{other}`"
            if other in own:
                message = f"`like` forms a cycle: {' -> '.join((*path, name, other))}"
            if not path:
                known = [each for each in own if each not in (name, other)]
                answer = suggest(other, known, "other container")
                answer = answer if answer.edits else fill_fix(answer.text, {"enum": known})
                self.refuse(Code.CONTAINER_UNKNOWN, message, at, answer)
            return own[name]
        base = self._resolve_like(other, entries, own, (*path, name))
        return merge_like(base, own[name], entries[other], entries[name])

    def _parse_container(self, name: str, entry: Mapping[str, Json], at: At) -> Container:
        """Parse a container's own settings, without resolving `like`."""
        plain = {key: self.literal(entry[key], at.child(key)) for key in _PLAIN if key in entry}
        env_file, reason = self._parse_env_file(entry, at)
        return Container(
            name=name,
            at=at,
            image=self.literal(entry.get("image", ""), at.child("image")),
            entrypoint=self._parse_text_list(entry, "entrypoint", at),
            command=self._parse_text_list(entry, "command", at),
            env=self._parse_env(entry, at),
            env_from=entry.get("env-from"),
            env_file=env_file,
            env_file_reason=reason,
            files=self._parse_files(entry, at),
            mounts=self._parse_mounts(entry, at),
            publish=tuple(entry.get("publish", ())),
            health=self.literal(entry.get("health"), at.child("health")),
            hostname=self.text(entry["hostname"], at.child("hostname")) if "hostname" in entry else None,
            user=entry.get("user"),
            reads_as=entry.get("reads-as"),
            image_paths=tuple(entry.get("image-paths", ())),
            plain=plain,
            when={
                key: self._parse_when(each, at.child("when", key))
                for key, each in entry.get("when", {}).items()
            },
            upgrade=_parse_upgrade(entry["upgrade"]) if "upgrade" in entry else None,
            versions=entry.get("versions", {}),
            maintained=entry.get("maintained", {}),
            sidecar=entry.get("sidecar", False),
        )

    def _parse_when(self, entry: Mapping[str, Json], at: At) -> ConditionalPart:
        env_file, reason = self._parse_env_file(entry, at)
        return ConditionalPart(
            env=self._parse_env(entry, at),
            env_file=env_file,
            env_file_reason=reason,
            files=self._parse_files(entry, at),
            mounts=self._parse_mounts(entry, at),
            publish=tuple(entry.get("publish", ())),
        )

    def _parse_text_list(self, entry: Mapping[str, Json], key: str, at: At) -> tuple[Text, ...]:
        return tuple(self.text(each, at.child(key, number)) for number, each in enumerate(entry.get(key, ())))

    def _parse_env(self, entry: Mapping[str, Json], at: At) -> dict[str, Text | EnvFile]:
        env: dict[str, Text | EnvFile] = {}
        for name, value in entry.get("env", {}).items():
            here = at.child("env", name)
            if isinstance(value, dict):
                prefix = self.literal(value.get("prefix", ""), here.child("prefix"))
                env[name] = EnvFile(self.text(value["file"], here.child("file")), prefix)
            else:
                env[name] = self.text(value, here)
        return env

    def _parse_env_file(self, entry: Mapping[str, Json], at: At) -> tuple[dict[str, Text], str]:
        """Return the variables and the reason of an `env-file` section."""
        given = entry.get("env-file", {})
        here = at.child("env-file", "env")
        env = {name: self.text(each, here.child(name)) for name, each in given.get("env", {}).items()}
        return env, given.get("reason", "")

    def _parse_mounts(self, entry: Mapping[str, Json], at: At) -> dict[str, Mount]:
        mounts = {}
        for path, value in entry.get("mounts", {}).items():
            given = value if isinstance(value, dict) else {"from": value}
            requirement, _, sub = given["from"].partition("/")
            mounts[path] = Mount(requirement, sub, given.get("read-only", False))
            self.literal(given["from"], at.child("mounts", path))
        return mounts

    def _parse_files(self, entry: Mapping[str, Json], at: At) -> dict[Text, FileContent]:
        files = {}
        for path, value in entry.get("files", {}).items():
            here = at.child("files", path)
            files[self._parse_references(path, here)] = self._parse_content(value, here)
        return files

    def _parse_content(self, value: Json, at: At) -> FileContent:
        if not isinstance(value, dict):
            return FileContent("text", at, self.text(value, at))
        kind = next(each for each in _FORMATS if each in value)
        here, given = at.child(kind), value[kind]
        content = FileContent(
            kind,
            at,
            owner=value.get("owner"),
            mode=value.get("mode"),
            each=value.get("each"),
            merge=value.get("merge", False),
        )
        if kind == "text":
            return replace(content, text=self.text(given, here))
        if kind == "from":
            folder = given.rstrip("/")
            if members := self._include_source_folder(folder):
                return replace(content, source=folder, members=members)
            self._include_source_file(given, here)
            return replace(content, source=given)
        return replace(content, tree=self.tree(given, here))

    def _include_source_folder(self, name: str) -> tuple[str, ...]:
        """Add the files below the module's directory `name` to `sources`, and return their paths in it."""
        below = (path for path in self.beside if path.startswith(f"{name}/"))
        found = {path: self.beside[path] for path in below if not _DESKTOP_FILE.search(path)}
        self.sources |= found
        return tuple(sorted(path.removeprefix(f"{name}/") for path in found))

    def _include_source_file(self, name: str, at: At) -> None:
        """Add the module's file `name` to `sources`, or record a refusal if it does not exist."""
        if name in self.beside:
            self.sources[name] = self.beside[name]
            return
        folder = self.at.file.rpartition("/")[0]
        self.refuse(
            Code.FILE_MISSING,
            f"{folder}/{name} does not exist",
            at.of_value(),
            suggest(name, self.beside, "module file"),
        )
        self.refusals[-1] = replace(self.refusals[-1], missing=(f"{folder}/{name}",))

    # --- jobs and provisions ---------------------------------------------------------------------------

    def _parse_job(self, name: str, entry: Mapping[str, Json], containers: Mapping[str, Container]) -> Job:
        at = self.at.child("jobs", name)
        where = next((each for each in ("in", "host") if each in entry), "like")
        container = None if where == "host" else entry.get(where)
        if "image" in entry and not containers:
            message = (
                "a job's image is pulled with the module's containers, but this module has no containers"
            )
            self.refuse(
                Code.CONTAINER_UNKNOWN,
                message,
                at.child("image"),
                Fix("move the job to a module that has a container"),
            )
        if (zone := zone_of(entry["at"])) and zone not in time_zones():
            self.refuse(
                Code.SCHEMA, f"unknown time zone `{zone}`", at.child("at").of_value(), suggest_time_zone(zone)
            )
        spec = self._parse_container(name, entry, at)
        other = containers.get(container or "")
        if other is not None and where == "like":
            spec = merge_like(other, spec, self.value["containers"][container], entry)
            spec = replace(
                spec,
                plain={k: v for k, v in spec.plain.items() if k in entry or k not in _NOT_INHERITED_BY_JOBS},
            )
        elif other is not None:
            user, reads_as = (spec.user, None) if spec.user else (other.user, other.reads_as)
            spec = replace(spec, image=other.image, user=user, reads_as=reads_as)
        elif where == "host":
            program = self._parse_text_list(entry, "host", at)
            spec = replace(spec, command=program, written={("command",): at.child("host")})
        return Job(name=name, at=at, schedule=entry["at"], where=where, container=container, spec=spec)

    def _parse_provision(self, contract: str, entry: Mapping[str, Json]) -> Provision:
        at = self.at.child("provides", contract)
        given = entry.get("provisioner")
        return Provision(
            contract=contract,
            at=at,
            accepts=self.literal(entry.get("accepts", {}), at.child("accepts")),
            serves={
                name: self.text(each, at.child("serves", name))
                for name, each in entry.get("serves", {}).items()
            },
            answers=tuple(entry.get("answers", ())),
            provisioner=None if given is None else self._parse_provisioner(given, at.child("provisioner")),
        )

    def _parse_provisioner(self, entry: Mapping[str, Json], at: At) -> Provisioner:
        given = self.literal(entry, at)
        return Provisioner(
            adapter=given["adapter"],
            at=given.get("at"),
            keys=given.get("keys"),
            login=given.get("login"),
            admin=given.get("admin"),
            options={key: each for key, each in given.items() if key not in _PROVISIONER},
        )


def _parse_upgrade(entry: Mapping[str, Json]) -> Upgrade:
    number = next(each for each in _NUMBERS if each in entry)
    return Upgrade(
        _NUMBERS[number], entry[number] == "manual", entry.get("version"), entry[number] == "confirmed"
    )
