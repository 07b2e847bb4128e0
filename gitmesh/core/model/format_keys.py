"""The release whose formats introduced each configuration key that nodes must understand.

The loader, the `release-needed` refusal and docs/reference/format-keys.md all follow this table. Nodes ignore
container and route options that they do not know, so only the options listed here count as such.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import Enum

from msgspec import Struct

from gitmesh.core.model.format_versions import (
    FIRST_RELEASE,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    V0_6,
    V0_7,
    can_read,
    raise_release_fix,
)
from gitmesh.core.model.refusal import At, Code, Refusal


class KeyScope(Enum):
    """Where a key is written. The value is its name in the documentation."""

    MESH = "`mesh.yaml`"
    NODE = "Node"
    ASSIGNMENT = "Assignment"
    VALUES = "Values file"
    REQUIREMENT = "Requirement"
    ROUTE = "Route"
    CONTAINER = "Container"
    IMAGE = "Container, beside `image`"
    JOB = "Job"
    PROVIDES = "`provides`"
    ADAPTER = "Adapter"


KEY_RELEASES: Mapping[KeyScope, Mapping[str, str]] = {
    KeyScope.MESH: {
        "backup": V0_3,
        "backup.schedules": V0_4,
        "backup.before-release": V0_6,
        "backup.bandwidth": V0_4,
        "backup.verify-budget": V0_4,
        "backup.s3-region": V0_4,
        "backup.s3-lookup": V0_4,
        "backup.continuous": V0_6,
        "rollout.then": V0_3,
        "behind-proxy": V0_4,
        "request-log": V0_5,
        "check-images": V0_4,
        "isolation": V0_4,
        "shared-secrets": V0_4,
        "previews": V0_4,
        "overview": V0_5,
        "ask-to-deploy": V0_6,
        "poll-interval": V0_6,
        "error-excerpts": V0_6,
    },
    KeyScope.NODE: {
        "wireguard": V0_2,
        "ipv6": V0_4,
        "state": V0_4,
        "successor": V0_4,
        "interface-addresses": V0_4,
        "lost-orphans-below": V0_5,
    },
    KeyScope.ASSIGNMENT: {
        "from": V0_2,
        "fresh": V0_2,
        "restore": V0_3,
        "restore.from": V0_4,
        "restore.trust-dump": V0_5,
        "restore.logs": V0_6,
        "keys-from": V0_4,
        "stopped": V0_4,
        "values.sso.client-id": V0_4,
        "values.database.connections": V0_5,
        "connects": V0_4,
        "outbound": V0_4,
        "images": V0_4,
        "environment": V0_4,
        "shared": V0_4,
        "module": V0_4,
        "disposable": V0_4,
        "replicas": V0_5,
        "lead-only": V0_6,
    },
    KeyScope.VALUES: {"environments": V0_4},
    KeyScope.REQUIREMENT: {
        "was": V0_2,
        "owner": V0_2,
        "mesh": V0_4,
        "number": V0_5,
        "listens": V0_5,
        "exclusive": V0_6,
        "module": V0_7,
    },
    KeyScope.ROUTE: {
        "aliases": V0_3,
        "redirects": V0_3,
        "path": V0_3,
        "strip-path": V0_3,
        "paths": V0_3,
        "certificate": V0_3,
        "sign-in": V0_3,
        "groups": V0_3,
        "public-paths": V0_3,
        "private-paths": V0_3,
        "allow": V0_3,
        "sticky": V0_6,
    },
    KeyScope.CONTAINER: {
        "after": FIRST_RELEASE,
        "workdir": V0_3,
        "tty": V0_2,
        "shm": FIRST_RELEASE,
        "tmpfs": FIRST_RELEASE,
        "update": V0_4,
        "stop": FIRST_RELEASE,
        "stop.drain": V0_4,
        "limits": FIRST_RELEASE,
        "reload": FIRST_RELEASE,
        "reload.only": V0_4,
        "rollback": FIRST_RELEASE,
        "network": FIRST_RELEASE,
        "pid": FIRST_RELEASE,
        "capabilities": FIRST_RELEASE,
        "keep-capabilities": V0_4,
        "groups": V0_5,
        "files.from": V0_5,
        "privileged": FIRST_RELEASE,
        "within": FIRST_RELEASE,
    },
    KeyScope.IMAGE: {"maintained": V0_5, "sidecar": V0_5},
    KeyScope.JOB: {"image": V0_2, "after": V0_2, "at": V0_4, "when": V0_5, "entrypoint": V0_5},
    KeyScope.PROVIDES: {"edge-certificate": V0_4},
    KeyScope.ADAPTER: {"at": V0_2, "hosted": V0_5},
}

NEW_USES: Mapping[tuple[KeyScope, str], str] = {
    (KeyScope.MESH, "isolation"): "if it is `enforce`",
    (KeyScope.NODE, "state"): "if it is `retired`",
    (KeyScope.ASSIGNMENT, "from"): "if the service waits for the data",
    (KeyScope.ASSIGNMENT, "fresh"): "for a secret",
    (KeyScope.REQUIREMENT, "owner"): "if a directory omits it",
    (KeyScope.REQUIREMENT, "mesh"): "if it is `registry`",
    (KeyScope.REQUIREMENT, "number"): "if it is a range",
    (KeyScope.REQUIREMENT, "listens"): "if it is a range",
    (KeyScope.REQUIREMENT, "exclusive"): "for `redis`",
    (KeyScope.REQUIREMENT, "module"): "if it is `http-service`",
    (KeyScope.CONTAINER, "files.from"): "if it names a directory",
    (KeyScope.JOB, "at"): "if it is `release`",
    (KeyScope.JOB, "when"): "if the job has `host`",
    (KeyScope.JOB, "entrypoint"): "if the job has `like`",
    (KeyScope.ADAPTER, "at"): "if it gives `edge` a directory",
}
"""The keys that need their release only when they are used in this way."""


class KeyGate(Struct, frozen=True):
    """Checks keys against the published `formats`. `named` is the release in mesh.yaml."""

    formats: str
    named: str | None

    def allows(self, scope: KeyScope, key: str) -> bool:
        return can_read(self.formats, KEY_RELEASES[scope][key])

    def check(self, scope: KeyScope, key: str, subject: str, use: str, at: At) -> Iterator[Refusal]:
        """Refuse the `use` of a key that the formats lack."""
        if self.allows(scope, key):
            return
        release = KEY_RELEASES[scope][key]
        yield Refusal(
            Code.RELEASE_NEEDED,
            subject,
            f"{use}, which needs the formats of gitmesh {release}, but the mesh uses older formats",
            at,
            answers=(raise_release_fix(self.named, "deploy this change", release),),
        )
