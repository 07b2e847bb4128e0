"""Write the module that runs an image as a twelve-factor application, and read its settings back."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.add.image_mapping import MappedValue, ReadableFields, slip_warnings, written_mappings
from gitmesh.app.add.image_request import DATABASES, NONE, BackingService
from gitmesh.app.add.image_settings import ImageSettings
from gitmesh.app.checks.credential_forms import find_credentials
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import missing_contracts
from gitmesh.catalogue.bundled import module_path, release_files
from gitmesh.composefile.emit.module_yaml import UnwritableModuleError, format_document
from gitmesh.composefile.emit.update_order import why_stop_first
from gitmesh.core.model.declaration import START_FIRST
from gitmesh.core.model.exclusive_database import EXCLUSIVE
from gitmesh.core.model.http_service import HTTP_SERVICE, SERVICE_ASK
from gitmesh.core.model.mesh import ANYBODY, Json
from gitmesh.core.model.reference import parse, references
from gitmesh.core.model.schedule import RELEASE
from gitmesh.credentials.words import to_module_name
from gitmesh.repo.load.http_shorthand import PORT, ROUTE
from gitmesh.repo.yaml.document import read

_DEFAULT_STARTUP_SECONDS = 120
_RELAY_CERTIFICATE = "/etc/ssl/certs/2162829d.0"
"""Where OpenSSL and Go find the mail relay's certificate, as the contract `smtp` describes."""
_REDIS = "redis"
_DATABASE = "database"


class Wiring(Struct, frozen=True, kw_only=True):
    """A backing service's requirements, and the variables and files through which clients find it."""

    requires: Mapping[str, Json]
    env: Mapping[str, str] = {}
    secrets: Mapping[str, str] = {}
    files: Mapping[str, str] = {}


# Contracts encode their own URLs. In the others, generated logins and passwords need no encoding.
_WIRING = {
    BackingService.POSTGRES: Wiring(
        requires={"database": {"module": "postgres-database"}}, secrets={"DATABASE_URL": "${database:url}"}
    ),
    BackingService.MARIADB: Wiring(
        requires={"database": {"module": "mariadb-database"}}, secrets={"DATABASE_URL": "${database:url}"}
    ),
    BackingService.REDIS: Wiring(
        requires={"queue-key": {"module": "secret"}, "queue": {"host": "directory"}},
        # redis-cli would send an omitted user as an empty name.
        secrets={"REDIS_URL": "redis://default:${queue-key:value}@redis:6379"},
    ),
    # Its name differs from the private Redis's `queue`, whose record is that of a directory.
    BackingService.QUEUE: Wiring(
        requires={"broker": {"module": _REDIS, EXCLUSIVE: True}},
        secrets={"REDIS_URL": "${broker:url}", "CELERY_BROKER_URL": "${broker:url}"},
    ),
    BackingService.BUCKET: Wiring(
        requires={"objects": {"module": "bucket"}},
        env={
            "AWS_ENDPOINT_URL": "http://${objects:host}:${objects:port}",
            "AWS_REGION": "${objects:region}",
            "AWS_DEFAULT_REGION": "${objects:region}",
            "AWS_S3_BUCKET": "${objects:bucket}",
            "AWS_S3_FORCE_PATH_STYLE": "true",
            "AWS_ACCESS_KEY_ID": "${objects:access-key}",
        },
        secrets={"AWS_SECRET_ACCESS_KEY": "${objects:secret-key}"},
    ),
    BackingService.MAIL: Wiring(
        requires={"smtp": {"module": "smtp", "trusts-certificate": True}},
        env={
            "SMTP_HOST": "${smtp:host}",
            "SMTP_PORT": "${smtp:port}",
            "SMTP_SECURE": "true",
            "SMTP_FROM": "${smtp:from}",
            "SMTP_USER": "${smtp:user}",
            "NODE_EXTRA_CA_CERTS": _RELAY_CERTIFICATE,
        },
        secrets={
            "SMTP_PASSWORD": "${smtp:password}",
            "SMTP_URL": "smtps://${smtp:user}:${smtp:password}@${smtp:host}:${smtp:port}",
        },
        files={_RELAY_CERTIFICATE: "${smtp:certificate}"},
    ),
}
_OPTIONAL_ROUTE = {"module": "route", "upstream": f"${{{PORT}:address}}", "optional": True}
_RESERVED_NAMES = {PORT, ROUTE, "consumer", *(name for each in _WIRING.values() for name in each.requires)}


def module_document(name: str, image: str, settings: ImageSettings) -> dict[str, Json]:
    """Return the module for the pinned `image`."""
    wirings = _wirings(settings)
    requires = {key: value for each in wirings for key, value in each.requires.items()}
    if settings.has_disposable_queue and BackingService.REDIS in settings.backing:
        requires["queue"] = {"host": "volume"}
    mounts = _name_directories(settings.volumes, settings.directories, requires)
    requires |= {each: {"host": "directory"} for each in mounts.values()}
    after = {"after": [_REDIS]} if BackingService.REDIS in settings.backing else {}

    main = "web" if settings.port else "app"
    containers = {main: _application(image, settings, wirings, mounts) | after}
    for name_of_worker, start in _named_workers(settings).items():
        containers[name_of_worker] = {"like": main, **_escaped_commands(start)}
    if after:
        containers[_REDIS] = _private_redis()
    release = {"at": _release_event(settings), "like": main, **_escaped_commands(settings.release), **after}
    jobs = {"release": release} if settings.release else {}

    parts = _without_empty({"requires": requires, "containers": containers, "jobs": jobs})
    if settings.port and not why_stop_first(parts, main):
        containers[main]["update"] = START_FIRST
    return {"module": name, **parts}


def _wirings(settings: ImageSettings) -> list[Wiring]:
    wirings = [_WIRING[each] for each in settings.backing]
    for server in (each for each in DATABASES if each in settings.backing):
        for name in settings.databases:
            requires = {f"{name}-{_DATABASE}": _WIRING[server].requires[_DATABASE] | {"as": name}}
            url = {f"{name.upper()}_DATABASE_URL": f"${{{name}-{_DATABASE}:url}}"}
            wirings.append(Wiring(requires=requires, secrets=url))
    taken = {*_RESERVED_NAMES, _REDIS, *settings.directories.values()}
    for service in settings.services:
        name = f"{service}-service" if service in taken or service.endswith(f"-{_DATABASE}") else service
        requirement = {"module": HTTP_SERVICE} | ({} if name == service else {SERVICE_ASK: service})
        variable = f"{name.upper().replace('-', '_')}_URL"
        wirings.append(Wiring(requires={name: requirement}, env={variable: f"${{{name}:url}}"}))
    if settings.port and not settings.has_route:
        wirings.append(Wiring(requires={ROUTE: _OPTIONAL_ROUTE}))
    return wirings


def refuse_unmapping(settings: ImageSettings, texts: Mapping[str, str]) -> None:
    """Raise UsageError for `--map NAME=none` if the port or a backing service would still set NAME."""
    for name, usual in _variables(replace(settings, mapped={})).items():
        if texts.get(name) == NONE:
            raise UsageError(
                f"--map {name}={NONE} cannot remove a variable that --with or --port sets\n"
                f"to remove it, edit the module; for its usual value, pass --map {name}='{usual.text}'"
            )


def with_mappings(
    settings: ImageSettings, texts: Mapping[str, str], checkout: Checkout, document: Mapping[str, Json]
) -> ImageSettings:
    """Return `settings` with variables that read the requirements of `document`. Raises UsageError."""
    refuse_unmapping(settings, texts)
    kept = {name: each for name, each in settings.mapped.items() if name not in texts}
    if not (kept or texts):
        return settings
    fields = ReadableFields.of(checkout, document)
    for name, each in kept.items():
        try:
            fields.value_of(name, each.text)
        except UsageError as error:  # the options remove its requirement
            error.message += f"\nmap the variable again, or remove it with --map {name}={NONE}"
            raise
    added = {name: fields.value_of(name, text) for name, text in texts.items() if text != NONE}
    return replace(settings, mapped=kept | added)


def module_files(checkout: Checkout, document: dict[str, Json]) -> dict[str, bytes]:
    """Return the module's file, and the contracts that the mesh lacks for it. Raises CommandError."""
    try:
        files = {module_path(document["module"]): format_document(document)}
    except UnwritableModuleError as error:
        raise CommandError(str(error)) from None
    redis = checkout.mesh.contracts.get(_REDIS)
    if redis and EXCLUSIVE not in redis.asks and _has_backing(document, BackingService.QUEUE):
        raise RefusedError(
            "--with queue needs a newer `redis` contract\nupdate it and commit:",
            f"gitmesh catalogue update {_REDIS}",
        )
    wanted = (each["module"] for each in document.get("requires", {}).values() if "module" in each)
    return files | missing_contracts(checkout, (f"contracts/{each}.yaml" for each in wanted))


def written_settings(document: Mapping[str, Json], container: str) -> ImageSettings:
    """Return the settings of a valid module. They reproduce it, unless the operator has edited it."""
    containers, jobs = document["containers"], document.get("jobs") or {}
    application, requires = containers[container], document.get("requires") or {}
    port, slash, path = str(application.get("http", "")).partition("/")
    health = application["health"] if isinstance(application.get("health"), dict) else {}
    within = re.fullmatch(r"([0-9]+)s", str(health.get("within", "")))
    mounts = application.get("mounts") or {}
    releases = (each for name, each in jobs.items() if name == "release" or each.get("at") == RELEASE)
    settings = ImageSettings(
        port=int(port) if port.isdecimal() else None,
        health_path=slash + path or None,
        health_command=_written_commands(health).get("command", []),
        startup_seconds=int(within[1]) if within else 0,
        user=str(application["user"]) if "user" in application else None,
        volumes=[*mounts, *application.get("tmpfs", ())],
        temporary=list(application.get("tmpfs", ())),
        directories={path: name for path, name in mounts.items() if isinstance(name, str)},
        discarded=list(application.get("image-paths", ())),
        backing=[each for each in BackingService if _has_backing(document, each)],
        has_disposable_queue=_REDIS in containers and requires.get("queue", {}).get("host") == "volume",
        databases=_further_databases(document),
        services=[
            service if name == f"{service}-service" else name
            for name, service in called_services(document).items()
        ],
        has_route=not requires.get(ROUTE, {}).get("optional"),
        release=_written_commands(next(releases, {})),
        workers=[_written_commands(each) for each in containers.values() if each.get("like") == container],
    )
    usual = _variables(settings)
    mapped = {name: each for name, each in written_mappings(application).items() if usual.get(name) != each}
    return replace(settings, mapped=mapped)


def called_services(document: Mapping[str, Json]) -> dict[str, str]:
    """Return the service that each requirement calls. After a rename, the requirement keeps the old name."""
    requires = (document.get("requires") or {}).items()
    return {
        name: each.get(SERVICE_ASK, name) for name, each in requires if each.get("module") == HTTP_SERVICE
    }


def _further_databases(document: Mapping[str, Json]) -> list[str]:
    requires = document.get("requires") or {}
    return [each["as"] for name, each in requires.items() if name == f"{each.get('as')}-{_DATABASE}"]


def with_kept_parts(document: dict[str, Json], written: Mapping[str, Json]) -> dict[str, Json]:
    """Return `document` with the parts of the `written` module that `image` and `move` maintain."""
    containers = dict(document["containers"])
    if _REDIS in containers and _REDIS in written["containers"]:
        containers[_REDIS] = written["containers"][_REDIS]
    requires = dict(document.get("requires") or {})
    for name, service in called_services(written).items():
        if name in requires and service != name:
            requires[name] = requires[name] | {SERVICE_ASK: service}
    kept = {"requires": requires, "containers": containers, "exceptions": written.get("exceptions")}
    return document | _without_empty(kept)


def _has_backing(document: Mapping[str, Json], backing: BackingService) -> bool:
    if backing is BackingService.REDIS:
        return _REDIS in document["containers"]
    (wanted,) = _WIRING[backing].requires.values()
    keys, requires = ("module", EXCLUSIVE), (document.get("requires") or {}).values()
    return any(all(each.get(key) == wanted.get(key) for key in keys) for each in requires)


def _written_commands(part: Mapping[str, Json]) -> dict[str, list[str]]:
    keys = (key for key in ("entrypoint", "command") if isinstance(part.get(key), list))
    return {key: [str(each).replace("$${", "${") for each in part[key]] for key in keys}


def _named_workers(settings: ImageSettings) -> dict[str, Mapping[str, Sequence[str]]]:
    numbered = enumerate(settings.workers, 1)
    return {"worker" if number == 1 else f"worker-{number}": start for number, start in numbered}


def command_notes(settings: ImageSettings) -> Iterator[str]:
    """Yield each whole command line, because only the operator knows whether the entrypoint belongs in it."""
    for name, start in {"release": settings.release, **_named_workers(settings)}.items():
        if start:
            words = (*start.get("entrypoint", settings.entrypoint), *start.get("command", ()))
            yield f"{name} runs: {shlex.join(hide_credentials(each, settings) for each in words)}"


def mapping_notes(mapped: Mapping[str, MappedValue]) -> Iterator[str]:
    """Yield what each variable reads. Its literal parts are left out, because they may hold a credential."""
    for name, each in mapped.items():
        read = ", ".join(map(str, references(parse(each.text))))
        how = ", as a file" if each.is_file else ", through the env-file" if each.is_in_env_file else ""
        yield f"{name} gets {read}{how}"
        yield from slip_warnings(name, each.text)


def hide_credentials(text: str, settings: ImageSettings) -> str:
    """Return `text` without the credentials that the release command, a worker or a variable has."""
    starts = (settings.release, *settings.workers)
    lines = [("", " ".join((*each.get("entrypoint", ()), *each.get("command", ())))) for each in starts]
    lines += ((name, each.text) for name, each in settings.mapped.items())
    for name, line in lines:
        for credential in find_credentials(name, line):
            text = text.replace(credential.value, "********")
    return text


def describe_module(document: Mapping[str, Json], settings: ImageSettings) -> Iterator[str]:
    """Yield the decisions that the operator should know before confirming."""
    application = next(iter(document["containers"].values()))
    check = settings.health_path or ("the image's command" if settings.health_command else "the port only")
    facts = (
        f"port {settings.port}" if settings.port else "no site",
        f"health check: {check}" if settings.port or settings.health_command else "no health check",
        f"user {settings.user or 'root'}",
        f"{application.get('update', 'stop-first')} updates",
    )
    yield f"{module_path(document['module'])}: {'; '.join(facts)}"
    if settings.volumes:
        yield f"it keeps {', '.join(settings.volumes)}; other files are lost at each restart"
    else:
        yield "it has no --volume, so the files that it writes are lost at each restart"
    yield from mapping_notes(settings.mapped)
    yield from command_notes(settings)
    if settings.release:
        yield from _release_notes(settings)


def _release_event(settings: ImageSettings) -> str:
    """Return when the release command runs.

    Without a database server, it migrates files such as SQLite's. A release job cannot write to those,
    because the old version is still using them.
    """
    return "init" if settings.volumes and not settings.has_database else RELEASE


def _release_notes(settings: ImageSettings) -> Iterator[str]:
    if _release_event(settings) != RELEASE:
        yield (
            "the release command can write to those directories, so it runs before each start; "
            "if it fails, the service stays down"
        )
    elif settings.volumes:
        yield "warning: the release command can only read those directories"
    elif not settings.has_database:
        yield (
            "the release command's files are discarded; "
            "for a database, pass --with postgres, or --volume with SQLite's directory"
        )


def _variables(settings: ImageSettings) -> dict[str, MappedValue]:
    """Return the application's variables. A mapping replaces a usual one of the same name."""
    variables = {"PORT": MappedValue(f"${{{PORT}:listens}}")} if settings.port else {}
    for wiring in _wirings(settings):
        variables |= {name: MappedValue(text) for name, text in wiring.env.items()}
        variables |= {name: MappedValue(text, is_in_env_file=True) for name, text in wiring.secrets.items()}
    return variables | dict(settings.mapped)


def _application(
    image: str, settings: ImageSettings, wirings: Sequence[Wiring], mounts: Mapping[str, str]
) -> dict[str, Json]:
    env: dict[str, Json] = {}
    secrets: dict[str, Json] = {}
    for name, each in _variables(settings).items():
        section = secrets if each.is_in_env_file else env
        section[name] = {"file": each.text} if each.is_file else each.text
    env_file = {"reason": "The application reads its settings from variables.", "env": secrets}
    # Secret files would belong to root, because a name has no known ID.
    has_named_user = settings.user and not settings.user.replace(":", "").isdecimal()
    container = {
        "image": image,
        "user": settings.user,
        "reads-as": ANYBODY if has_named_user else None,
        "http": f"{settings.port}{settings.health_path}" if settings.health_path else settings.port,
        "health": _explicit_health(settings),
        "env": env,
        "env-file": env_file if secrets else None,
        "files": {path: text for each in wirings for path, text in each.files.items()},
        "mounts": mounts,
        "image-paths": list(settings.discarded),
    }
    return _without_empty(container)


def _explicit_health(settings: ImageSettings) -> dict[str, Json]:
    """Return `health`, or {} if the `http` shorthand says it all."""
    is_slow = settings.startup_seconds > _DEFAULT_STARTUP_SECONDS
    within = {"within": f"{settings.startup_seconds}s"} if is_slow else {}
    if settings.health_command:
        return _escaped_commands({"command": settings.health_command}) | within
    if not (settings.port and within):
        return {}
    check = {"http": {"port": PORT, "path": settings.health_path}} if settings.health_path else {"tcp": PORT}
    return check | within


def _private_redis() -> dict[str, Json]:
    """Return a Redis container with the bundled module's image. The shared server restricts key names."""
    main = module_path(_REDIS)
    bundled = read(main, release_files()[main])[0]["containers"][_REDIS]
    return {
        "image": bundled["image"],
        "versions": bundled["versions"],
        "sidecar": True,
        "user": bundled["user"],
        "command": ["redis-server", "/etc/redis.conf"],
        "files": {"/etc/redis.conf": "requirepass ${queue-key:value}\nappendonly yes\n"},
        "mounts": {"/data": "queue"},
        "health": {"tcp": 6379},
    }


def _name_directories(
    paths: Sequence[str], existing: Mapping[str, str], others: Iterable[str]
) -> dict[str, str]:
    """Map each path to a requirement name, and keep the `existing` names. A single directory is `data`."""
    taken = {*_RESERVED_NAMES, *existing.values(), *others}
    names = dict(existing)
    for path in (each for each in paths if each not in existing):
        name = stem = to_module_name(PurePosixPath(path).name) if paths[1:] else "data"
        number = 1
        while name in taken:
            number += 1
            name = f"{stem}-{number}"
        taken.add(name)
        names[path] = name
    return names


def _escaped_commands(settings: Mapping[str, Sequence[str]]) -> dict[str, Json]:
    return {key: [each.replace("${", "$${") for each in words] for key, words in settings.items()}


def _without_empty(settings: Mapping[str, Json]) -> dict[str, Json]:
    return {key: value for key, value in settings.items() if value}
