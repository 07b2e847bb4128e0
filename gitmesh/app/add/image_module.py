"""Write the module that runs an image as a twelve-factor application."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.app.add.image_request import BackingService
from gitmesh.app.add.image_settings import ImageSettings
from gitmesh.catalogue.bundled import module_path, release_files
from gitmesh.composefile.common.words import to_module_name
from gitmesh.composefile.emit.update_order import why_stop_first
from gitmesh.core.model.declaration import START_FIRST
from gitmesh.core.model.format_keys import KeyGate, KeyScope
from gitmesh.core.model.format_versions import V0_2, V0_4, can_read
from gitmesh.core.model.mesh import ANYBODY, Json
from gitmesh.core.model.schedule import RELEASE
from gitmesh.repo.load.http_shorthand import PORT, ROUTE
from gitmesh.repo.yaml.document import read

_DEFAULT_STARTUP_SECONDS = 120
_RELAY_CERTIFICATE = "/etc/ssl/certs/2162829d.0"
"""Where OpenSSL and Go find the mail relay's certificate, as the contract `smtp` describes."""
_REDIS = "redis"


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
        requires={"queue-key": {"module": "secret"}, "queue": {"host": "volume"}},
        # redis-cli would send an omitted user as an empty name.
        secrets={"REDIS_URL": "redis://default:${queue-key:value}@redis:6379"},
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


def module_document(name: str, image: str, settings: ImageSettings, gate: KeyGate) -> dict[str, Json]:
    """Return the module for the pinned `image`. It leaves out the optional keys that `gate` would refuse."""
    wirings = [_WIRING[each] for each in settings.backing]
    requires = {key: value for each in wirings for key, value in each.requires.items()}
    mounts = _name_directories(settings.volumes)
    requires |= {each: {"host": "directory"} for each in mounts.values()}
    after = {"after": [_REDIS]} if BackingService.REDIS in settings.backing else {}

    main = "web" if settings.port else "app"
    containers = {main: _application(image, settings, wirings, mounts, gate) | after}
    if settings.worker:
        containers["worker"] = {"like": main, **_escaped_commands(settings.worker)}
    if after:
        containers[_REDIS] = _private_redis(gate)
    release = {"at": _release_event(settings), "like": main, **_escaped_commands(settings.release), **after}
    jobs = {"release": release} if settings.release else {}

    parts = _without_empty({"requires": requires, "containers": containers, "jobs": jobs})
    if settings.port and not why_stop_first(parts, main, gate.formats):
        containers[main]["update"] = START_FIRST
    return {"module": name, **parts}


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


def _application(
    image: str, settings: ImageSettings, wirings: Sequence[Wiring], mounts: Mapping[str, str], gate: KeyGate
) -> dict[str, Json]:
    env = {"PORT": f"${{{PORT}:listens}}"} if settings.port else {}
    env |= {key: value for each in wirings for key, value in each.env.items()}
    secrets = {key: value for each in wirings for key, value in each.secrets.items()}
    env_file = {"reason": "The application reads its settings from variables.", "env": secrets}
    # Secret files would belong to root, because a name has no known ID.
    has_named_user = settings.user and not settings.user.replace(":", "").isdecimal()
    container = {
        "image": image,
        "user": settings.user,
        "reads-as": ANYBODY if has_named_user and can_read(gate.formats, V0_2) else None,
        "http": f"{settings.port}{settings.health_path}" if settings.health_path else settings.port,
        "health": _explicit_health(settings),
        "env": env,
        "env-file": env_file if secrets else None,
        "files": {path: text for each in wirings for path, text in each.files.items()},
        "mounts": mounts,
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


def _private_redis(gate: KeyGate) -> dict[str, Json]:
    """Return a Redis container with the bundled module's image. The shared server restricts key names."""
    main = module_path(_REDIS)
    bundled = read(main, release_files()[main])[0]["containers"][_REDIS]
    container = {
        "image": bundled["image"],
        "versions": can_read(gate.formats, V0_4) and bundled["versions"],
        "sidecar": gate.allows(KeyScope.IMAGE, "sidecar"),
        "user": bundled["user"],
        "command": ["redis-server", "/etc/redis.conf"],
        "files": {"/etc/redis.conf": "requirepass ${queue-key:value}\nappendonly yes\n"},
        "mounts": {"/data": "queue"},
        "health": {"tcp": 6379},
    }
    return _without_empty(container)


def _name_directories(paths: Sequence[str]) -> dict[str, str]:
    """Map each path to a requirement name. A single directory is `data`."""
    taken = {PORT, ROUTE, "consumer", *(name for each in _WIRING.values() for name in each.requires)}
    names = {}
    for path in paths:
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
