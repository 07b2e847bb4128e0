"""Classify every configuration key as routine or as a risk, by the direction of its change (G2).

A table maps each key to its rules, or to the table of the keys below it. `*` stands for any entry, and
`WHOLE` for the section itself. Keys have their names in the model, which also has a few derived fields.
`tests/core/plan/test_key_rules.py` checks that every key of the schemas is here, and that every rule works.

Removing a safeguard is a risk, and so is letting more people or hosts read a credential or private output.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf
from operator import gt, ne

from msgspec import Struct

from gitmesh.core.model.backup import BackupSettings
from gitmesh.core.model.format_versions import can_read
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.schedule import fixed_interval, seconds
from gitmesh.core.plan.risks import RiskKind

Direction = Callable[[Json, Json], object]
"""Returns a true value if the change from the old to the new value is the risky one. None means not set."""


class KeyRule(Struct, frozen=True):
    """A change in `direction` is a risk of `kind`. Without a direction, another finder reports that kind.

    `detail` is a template, which may use the `key`, its last `name`, and its `old` and `new` values.
    `unless` has the kinds that already state the change, if the same subject has such a risk.
    If it `is_entry`, the risk's subject is the last name of the key.
    """

    kind: RiskKind
    direction: Direction | None = None
    reason: str = ""
    detail: str = "{key}"
    unless: tuple[RiskKind, ...] = ()
    is_text: bool = False
    is_entry: bool = False


Rules = tuple[KeyRule, ...]
Table = Mapping[str, "Rules | Table"]

WHOLE = ""
UNWRITTEN = frozenset({"plain", "spec", "asks", "options", "schema"})
"""The levels of the model that the files do not have, below their top level."""
ROUTINE: Rules = ()
"""No risk in either direction. Its effects on data, addresses and secrets are still judged."""


def _set(_old: Json, new: Json) -> bool:
    return bool(new)


def _unset(old: Json, new: Json) -> bool:
    return bool(old) and not new


def _added(old: Json, new: Json) -> bool:
    return bool({*(new or ())} - {*(old or ())})


def _widened(old: Json, new: Json) -> bool:
    """Return whether a list gains an entry, or becomes empty and so stops restricting anything."""
    return _added(old, new) or not new


def _shortened(old: Json, new: Json) -> bool:
    return seconds(new) < seconds(old)


def _lowered(old: Json, new: Json) -> bool:
    return not can_read(new or "", old or "")


def _relaxes_upgrade(old: Json, new: Json) -> bool:
    """Return whether fewer version changes count as upgrades, or an upgrade needs less from the operator."""
    (old_numbers, old_effort), (new_numbers, new_effort) = (
        (e["numbers"], (e["manual"], e["confirmed"])) if e else (0, ()) for e in (old, new)
    )
    return bool(new_numbers < old_numbers or new_effort < old_effort)


def _keys(names: str, rules: Rules = ROUTINE) -> dict[str, Rules]:
    return dict.fromkeys(names.split(), rules)


def _judged(kind: RiskKind) -> Rules:
    return (KeyRule(kind),)


def _risk(
    kind: RiskKind, direction: Direction, reason: str, *unless: RiskKind, detail: str = "{key}"
) -> Rules:
    return (KeyRule(kind, direction, reason, detail, unless),)


def _entries(kind: RiskKind, detail: str = "") -> Table:
    """Return the table of a list or map in which each new or changed entry is the subject of a risk."""
    return {"*": (KeyRule(kind, lambda _, new: new is not None, detail=detail, is_entry=True),)}


_DATA, _SECURITY, _READERS, _AVAILABILITY = (
    RiskKind.DATA_SAFEGUARD,
    RiskKind.SECURITY_SAFEGUARD,
    RiskKind.READERS_ADDED,
    RiskKind.AVAILABILITY_SAFEGUARD,
)
_ONCE = "{name}"
"""The detail for a setting that several containers can inherit, so that one edit is one risk."""
_ENROLMENT = (RiskKind.NODE_JOINS, RiskKind.NODE_KEYS, RiskKind.NODE_REVOKED)
_NODE_KEY = _risk(_READERS, _set, "the holder of that key will have the node's access", *_ENROLMENT)
_MAX_AGE = (
    *_risk(
        _SECURITY,
        lambda old, new: old and (not new or _shortened(new, old)),
        "a leaked secret will stay valid for longer",
    ),
    KeyRule(RiskKind.MAX_AGE),
)
_BACKUP_SCHEDULE = _risk(  # a complex calendar has no known interval
    _DATA,
    lambda old, new: (fixed_interval(new) or inf) > (fixed_interval(old) or 0),
    "backups may run less often",
)
_VALUE_TYPE = _keys(
    "title description type enum const default examples format pattern minLength maxLength minimum maximum "
    "items minItems maxItems uniqueItems properties required additionalProperties propertyNames "
    "minProperties maxProperties"
)

MESH: Table = {
    **_keys("domain timezone seats choose poll-interval rotations deploy.keep"),
    **_keys("vault next-vault contract-files"),  # derived from the trust root and the contracts
    **_keys("mesh id deploy.branch", _risk(_AVAILABILITY, ne, "nodes may get no more updates")),
    **_keys("origin mailbox", _judged(RiskKind.SOURCE_CHANGED)),
    "gitmesh": _risk(_AVAILABILITY, _lowered, "newer defaults will end, and changes may need an upgrade"),
    "forge": {
        WHOLE: _risk(_READERS, lambda old, _: not old, "commands will send their users' tokens there"),
        "kind": ROUTINE,
        "url": _risk(_READERS, _set, "commands will send their users' tokens there"),
        "host-keys": _risk(_SECURITY, _widened, "nodes will accept another server"),
    },
    "registries": {
        "*": {
            WHOLE: _risk(
                _READERS,
                lambda old, new: new and new["credential"] not in (None, old and old["credential"]),
                "that registry and the nodes that use it will receive a supplied secret",
            ),
            "mirror": _judged(RiskKind.SOURCE_CHANGED),
            **_keys("credential assignment"),  # see WHOLE, which also covers a new registry
        }
    },
    "backup": {
        WHOLE: (
            KeyRule(RiskKind.BACKUPS_OFF, _unset, detail=""),
            KeyRule(
                _READERS,
                lambda old, _: not old,
                "that server will receive encrypted copies of all data",
                detail="backup.url to {new[url]}",
                is_text=True,
            ),
        ),
        **_keys("bandwidth s3-region s3-lookup"),
        "verify-budget": _risk(
            _DATA,
            lambda *both: gt(*(BackupSettings("", verify_budget=each).verify_bytes for each in both)),
            "damaged backups may be noticed later",
        ),
        "url": (KeyRule(RiskKind.BACKUPS_MOVED, _set, detail="{new}", is_text=True),),
        "host-key": _risk(_SECURITY, _set, "nodes will accept another server"),
        "schedule": _BACKUP_SCHEDULE,
        "schedules": {"*": _BACKUP_SCHEDULE},
        "keep": _keys("daily weekly monthly", (KeyRule(RiskKind.BACKUPS_REDUCED, gt, detail=""),)),
        "continuous": (
            KeyRule(
                RiskKind.BACKUPS_REDUCED, lambda old, new: old and new and _shortened(old, new), detail=""
            ),
            KeyRule(RiskKind.CONTINUOUS_OFF),
        ),
        "exclude": _entries(RiskKind.BACKUPS_OFF),
        "append-only": _risk(_DATA, _unset, "nodes will delete old restore points"),
        "before-release": _risk(
            _DATA, lambda old, new: _added(new, old), "release jobs will run without a restore point"
        ),
        "max-pause": _risk(_DATA, _shortened, "more restore points may be inconsistent"),
    },
    "isolation": (
        KeyRule(RiskKind.ISOLATION_ON, lambda _, new: new == "enforce", detail=""),
        KeyRule(RiskKind.ISOLATION_OFF, lambda old, _: old == "enforce", detail=""),
    ),
    "shared-secrets": _entries(RiskKind.ENVIRONMENT_CROSSED, "every environment"),
    "check-images": _risk(_SECURITY, lambda _, new: new is False, "newer images will not be reported"),
    "overview.free-text": (KeyRule(RiskKind.OVERVIEW_TEXT, _set, detail=""),),
    "ask-to-deploy": _risk(_AVAILABILITY, _unset, "commands will deploy without asking"),
    "error-excerpts": _risk(_READERS, _set, "all readers of the mailbox will see the output of failed runs"),
    "request-log": _risk(_READERS, _set, "visitors' requests will be readable on the proxy's node"),
    "behind-proxy": _risk(
        _SECURITY,
        _widened,
        "other addresses can reach the proxy directly",
    ),
    "previews": {
        **_keys("limit memory lifetime"),
        "ci": {
            "account": _judged(RiskKind.UNREVIEWED_PUSHES),
            "services": _risk(_READERS, _added, "unreviewed code will get another service's secrets"),
        },
    },
    "rollout": {
        WHOLE: _risk(_AVAILABILITY, _unset, "changes will reach all nodes at once"),
        "labels": _risk(
            _AVAILABILITY, lambda old, new: new[: len(old)] != old, "changes will reach some nodes earlier"
        ),
        "healthy": _risk(_AVAILABILITY, _shortened, "a failing change will have less time to show"),
        "skip": _risk(_AVAILABILITY, _added, "that module's changes will reach all nodes at once"),
    },
    "allow.drop": _risk(
        _AVAILABILITY, _added, "a removal of many services will not be refused", RiskKind.REMOVED
    ),
    "notify": {
        "*": (
            *_risk(_READERS, _set, "another receiver will get the alerts"),
            *_risk(_AVAILABILITY, _unset, "that receiver will get no more alerts"),
        )
    },
    "abandon": _entries(RiskKind.ROTATION_ABANDONED),
    "cut-off": _entries(RiskKind.ROTATION_FORCED),
    "purges": _judged(RiskKind.PURGED),
    "reveals": _entries(RiskKind.REVEALED, "{new}"),
    "catalogues": {
        "*": {
            **_keys("tag only sha256"),
            "commit": _judged(RiskKind.TAG_MOVED),
            "from": _risk(_SECURITY, ne, "its updates will come from another repository"),
        }
    },
}

NODE: Table = {
    **_keys("was public root ports.from ports.to successor"),
    "ports.reserved": _risk(
        _AVAILABILITY, lambda old, new: _added(new, old), "a service may get a port that is in use"
    ),
    "labels": _judged(_AVAILABILITY),
    "rollout-label": _risk(  # the first of its labels that names a stage, as `key_risks` derives it
        _AVAILABILITY, ne, "updates will reach it in another stage", *_ENROLMENT, detail="its rollout label"
    ),
    "machine": _keys("arch cpus memory"),
    "address": (KeyRule(RiskKind.NODE_ADDRESS, ne, detail="{new}", unless=(RiskKind.NODE_REVOKED,)),),
    "interface-addresses": _risk(
        _SECURITY, _added, "isolation will treat another address as this node", *_ENROLMENT
    ),
    "ipv6": _risk(_SECURITY, _set, "its public ports will also be open on IPv6", *_ENROLMENT),
    "keys": {
        **_keys("sign seal", _judged(RiskKind.NODE_KEYS)),
        **_keys("git wireguard", _NODE_KEY),
        "epoch": ROUTINE,
        "forge": _risk(
            _READERS,
            lambda old, new: _added((old or {}).items(), (new or {}).items()),
            "the holder of that key will have access to the repository",
            *_ENROLMENT,
        ),
    },
    "enrol": _judged(RiskKind.NODE_JOINS),
    "state": _judged(RiskKind.NODE_REVOKED),
    "retired": _risk(_SECURITY, _set, "its secrets will no longer count as exposed", *_ENROLMENT),
    "pause": {
        WHOLE: (KeyRule(RiskKind.NODE_PAUSED, _set, detail="{new[until]}"),),
        **_keys("reason until ends"),
    },
    "lost-orphans-below": _risk(_DATA, _set, "the data kept on this node will be forgotten", *_ENROLMENT),
    "wireguard": _risk(_READERS, _unset, "gitmesh will no longer encrypt its traffic", *_ENROLMENT),
    "wireguard.endpoint": _risk(
        _AVAILABILITY, lambda old, _: old, "other nodes may not reach it", *_ENROLMENT
    ),
}

SERVICE: Table = {
    **_keys("pins auto-use without as values"),
    "uses": _judged(RiskKind.CREDENTIAL_SHARED),
    **_keys("node spread automatic"),  # derived from the file's path and from `auto-use`
    "module": _judged(RiskKind.IMAGE_SOURCE),
    "images": _judged(RiskKind.MAJOR_VERSION),
    "environment": (KeyRule(RiskKind.ENVIRONMENT_CHANGED, ne, detail="{old} → {new}"),),
    "shared": (KeyRule(RiskKind.ENVIRONMENT_CROSSED, _set, detail="every environment"),),
    "disposable": _keys("of expires"),  # a deployed service cannot become disposable
    "stopped": (KeyRule(RiskKind.STOPPED, _set, detail=""),),
    "replicas": _judged(RiskKind.REPLICA_ADDED),
    "lead-only": _judged(RiskKind.RUNS_TWICE),
    "place": _judged(RiskKind.HOST_WRITE),
    "holds": _judged(RiskKind.SEAT_MOVED),
    **_keys("connects outbound", _judged(RiskKind.CONNECTS)),
    "grants": _judged(RiskKind.GRANTED),
    "fresh": _judged(RiskKind.STARTS_EMPTY),
    "moved": _risk(
        _DATA,
        lambda old, new: old is not True and (new is True or _added(old, new)),
        "it will start without waiting for its data",
        RiskKind.DATA_MOVED,
        RiskKind.DATA_UPGRADED,
    ),
    "keys-from": _judged(RiskKind.KEY_SHARED),
    "restore": {  # only a higher `request` acts on the other keys
        "request": _judged(RiskKind.RESTORED),
        **_keys("point generation from trust-dump taken only"),
        "logs": {"*": _keys("server generation until snapshot database")},
    },
    "from": {
        WHOLE: _judged(RiskKind.DATA_MOVED),
        "*": _keys(
            "node engine container database user password-in stop",
            _risk(_DATA, _set, "the import will read or stop something else"),
        ),
    },
    # The effects that several keys can have, as `key_risks` derives them.
    "moves-secrets": (
        KeyRule(
            _READERS,
            _set,
            "another node will receive its secrets",
            detail="node",
            unless=(RiskKind.DATA_MOVED,),
        ),
    ),
    "public-site": (
        KeyRule(
            RiskKind.ACCESS_WIDENED,
            _set,
            detail="every visitor",
            unless=(RiskKind.SIGN_IN_OFF, RiskKind.ACCESS_WIDENED),
        ),
    ),
    "plain-passwords": _risk(_READERS, _set, "the server and its logs will see the passwords"),
    "opened-files": _risk(_READERS, _set, "more users can read a secret", detail="the content of {new}"),
    "secret-lengths": {
        "*": _risk(
            _SECURITY,
            lambda old, new: old and new and new < old,
            "its next value will be easier to guess",
            detail="the length of {name}",
        )
    },
    "writable": {
        "*": {
            "*": _risk(
                _DATA,
                lambda old, new: old is False and new,
                "the container can change that data",
                RiskKind.HOST_WRITE,
                detail="the read-only mount of {name}",
            )
        }
    },
    "modes": {
        "*": {
            "*": _risk(
                _READERS,
                lambda old, new: old and new and int(new, 8) & ~int(old, 8) & 0o077,
                "more users will have access to it",
                detail="mode of {name}",
            )
        }
    },
    "limits": {
        "*": {
            "*": _risk(
                _AVAILABILITY,
                lambda old, new: old and new == 0,
                "it can use up what other services need",
                detail=_ONCE,
            )
        }
    },
}

_CONTENT: Table = {
    **_keys("env env-file env-file-reason publish"),
    "files": {"*": {**_keys("format text source tree members owner each merge"), "mode": _judged(_READERS)}},
    "mounts": {"*": {**_keys("requirement sub"), "read-only": _judged(_DATA)}},
}
_RUN: Table = {
    **_CONTENT,
    **_keys("name written entrypoint command env-from hostname image-paths maintained"),
    "image": _judged(RiskKind.IMAGE_SOURCE),
    "user": _judged(RiskKind.ROOT_USER),
    "reads-as": _judged(_READERS),
    "when": {"*": _CONTENT},
    "sidecar": _risk(_READERS, _unset, "that container will get the service's variables and their secrets"),
    "health": {
        WHOLE: _risk(
            _AVAILABILITY,
            lambda old, new: old and (not new or ("tcp" in new and "tcp" not in old)),
            "a broken release may count as healthy",
        ),
        **_keys("tcp command within every"),
        "http": _keys("port path https"),
    },
    "versions": {
        WHOLE: _risk(_DATA, _unset, "`image update` may choose an unsupported version", detail=_ONCE),
        **_keys("from to"),
    },
    "upgrade": {
        WHOLE: _risk(_DATA, _relaxes_upgrade, "a version that cannot read the data may not be refused"),
        **_keys("numbers manual confirmed version"),
    },
    "plain": {
        **_keys("workdir after tmpfs tty shm within"),
        "groups": _judged(_SECURITY),
        "stop": _keys("signal within drain"),
        "reload": _keys("signal command only"),
        "limits": {**_keys("memory cpus", _judged(_AVAILABILITY)), "nofile": ROUTINE},
        "update": _risk(_AVAILABILITY, lambda old, _: old == "start-first", "each release will interrupt it"),
        "rollback": (
            *_risk(
                _AVAILABILITY,
                lambda _, new: new == "never",
                "a failed update will not be rolled back",
                detail=_ONCE,
            ),
            *_risk(
                _DATA,
                lambda old, new: old == "never" or new == "always",
                "an earlier version may be started on migrated data",
                detail=_ONCE,
            ),
        ),
        **_keys("network pid", _judged(RiskKind.HOST_NAMESPACE)),
        **_keys("capabilities keep-capabilities", _judged(RiskKind.CAPABILITIES)),
        "privileged": _judged(RiskKind.PRIVILEGED),
    },
}

MODULE: Table = {
    **_keys("module about admin-user seats restart-on derived-from"),
    "front-page": {
        **_keys("path"),
        "status": _risk(_AVAILABILITY, lambda _, new: bool(new), "that server error will count as an answer"),
    },
    "exceptions": _judged(RiskKind.EXCEPTION_ADDED),
    "unused": {"*": _risk(_AVAILABILITY, _added, "a hard-coded value will not be refused")},
    "requires": {
        "*": {
            **_keys("name kind contract optional as-word was made-as seat schema has-default default"),
            "narrow": _judged(RiskKind.SECRET_OUTDATED),
            "max-age": _MAX_AGE,
            "takes": _risk(
                _DATA,
                lambda old, new: old in ("never", "first-start") and new not in ("never", "first-start"),
                "a key that its data may need can be rotated",
            ),
            "backup-live": _risk(_DATA, _added, "backups will copy data while it is being written"),
            "asks": {
                **_keys("owner listens number protocol"),
                "*": ROUTINE,  # a contract's parameters. `service_risks` judges those of a route.
                "mode": _judged(_READERS),
                "allow": _judged(RiskKind.HOST_WRITE),
                "reach": _risk(
                    _READERS,
                    lambda old, _: old == "local",
                    "other nodes can reach that port",
                    RiskKind.PUBLIC_PORT,
                ),
            },
        }
    },
    "containers": {"*": _RUN},
    "jobs": {"*": {**_keys("name schedule container"), "where": _judged(RiskKind.HOST_JOB), "spec": _RUN}},
    "provides": {
        "*": {
            **_keys("contract accepts"),
            "serves": _judged(RiskKind.FIELD_CHANGED),
            "answers": _judged(RiskKind.ANSWER_OUTDATED),
            "provisioner": {
                **_keys("adapter at login admin", _judged(RiskKind.PROVISIONING_CHANGED)),
                "keys": _risk(_SECURITY, _set, "the provider will manage access in another directory"),
                "options": {
                    **_keys("in command first"),
                    "hosted": _judged(RiskKind.PROVISIONING_CHANGED),
                    "rotation": _judged(RiskKind.LOGIN_RENAMED),
                },
            },
        }
    },
}

CONTRACT: Table = {
    **_keys("contract about"),
    "unique": _risk(
        _SECURITY, lambda old, new: old and _widened(old, new), "two consumers can claim one value"
    ),
    "automatic": _risk(_DATA, _set, "`auto-use` can remove a consumer from its provider"),
    "tls": _risk(_READERS, _set, "consumers may connect to providers at public addresses"),
    "asks": {
        "*": {
            **_keys("has-default from-operator"),
            "default": _judged(RiskKind.FIELD_CHANGED),
            "schema": _VALUE_TYPE,
        }
    },
    "fields": {
        "*": {
            **_VALUE_TYPE,
            **_keys("form lines"),
            "secret": _risk(_READERS, _unset, "its value can appear in declarations and command lines"),
            "hashed": _risk(_READERS, _unset, "its readers may get a secret instead of its hash"),
            "derived": _judged(RiskKind.LOGINS_SENT),
        }
    },
    "credential": {
        **_keys("login by check", _judged(RiskKind.PROVISIONING_CHANGED)),
        "secret": ROUTINE,
        "max-age": _MAX_AGE,
        "rotation": (
            *_risk(_SECURITY, lambda _, new: new == "never", "a leaked credential cannot be replaced"),
            KeyRule(RiskKind.LOGIN_RENAMED),
        ),
    },
}
