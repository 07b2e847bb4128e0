"""References, inheritance and file paths in a module's containers and jobs."""

from __future__ import annotations

import pytest

from gitmesh.core.model.refusal import Code
from gitmesh.repo.load.module import read_module
from gitmesh.repo.yaml.document import check, read
from tests.core.definitions import (
    CONTAINER_KEYS,
    IMAGE,
    refusal_text,
    refusals_of,
    refused_once,
    with_container,
)


@pytest.mark.parametrize(
    ("lines", "code", "keys"),
    [
        ("after: [worker]", Code.CONTAINER_UNKNOWN, ("after", 0)),
        ("after: [app]", Code.CYCLE, ("after",)),
        ("mounts: {/x: http}", Code.REFERENCE_UNKNOWN, ("mounts", "/x")),
        ("mounts: {/x: /srv/x}", Code.REFERENCE_UNKNOWN, ("mounts", "/x")),
        ("mounts: {/x: data/../y}", Code.SCHEMA, ("mounts", "/x")),
        ("publish: [data]", Code.REFERENCE_UNKNOWN, ("publish", 0)),
        ("health: {http: {port: htp, path: /}}", Code.REFERENCE_UNKNOWN, ("health", "http", "port")),
        ("env-from: word", Code.REFERENCE_UNKNOWN, ("env-from",)),
        ("env-from: lists", Code.REFERENCE_UNKNOWN, ("env-from",)),
        ("env-from: data", Code.REFERENCE_UNKNOWN, ("env-from",)),
        ("when: {nobody: {env: {X: y}}}", Code.REFERENCE_UNKNOWN, ("when", "nobody")),
        ("files: {/data/x: y}\nmounts: {/data: data}", Code.SCHEMA, ("files", "/data/x")),
        ("env: {A: x}\nenv-file: {reason: r, env: {A: y}}", Code.SCHEMA, ("env-file", "env", "A")),
        ("env: {A: {file: x}, a: {file: y}}", Code.SCHEMA, ("env", "a")),
        ("env: {A: {file: x}}\nfiles: {/run/secrets/a: y}", Code.SCHEMA, ("env", "A")),
        ("files: {/x: {from: x.sh}}", Code.FILE_MISSING, ("files", "/x", "from")),
    ],
)
@pytest.mark.rule("A2")
def test_invalid_container_is_refused(lines: str, code: Code, keys: tuple[str | int, ...]) -> None:
    text = with_container(lines)
    if "/srv/x" in lines:
        value, _ = read("m", text.encode())
        assert [each.at.keys for each in check("module", "m", value)] == [(*CONTAINER_KEYS, *keys)], (
            "no host path, by its schema"
        )
        return
    refused_once(text, code, *CONTAINER_KEYS, *keys)


def test_only_referenced_source_files_are_loaded() -> None:
    text = with_container("files: {/x: {from: bin/x.sh, mode: '0555'}}")
    value, _ = read("m", text.encode())
    module, refusals = read_module("modules/app/module.yaml", value, {"bin/x.sh": b"GMCANARY", "other": b""})
    assert refusals == []
    assert module.sources == {"bin/x.sh": b"GMCANARY"}


def test_like_inherits_container_settings() -> None:
    text = with_container("""
command: [serve]
env: {A: a, B: '${db:host}'}
mounts: {/data: data}
publish: [http]
health: image
limits: {memory: 1g, nofile: 5}
tmpfs: {/cache: 1m}
when: {mail: {env: {M: '${mail:name}'}}}
""")
    text += "  worker: {like: app, command: [work], env: {B: b, C: c}, limits: {memory: 2g}}\n"
    text += "jobs:\n  nightly: {at: daily, like: worker, command: [clean], user: '5:5', files: {/etc/n: n}}\n"
    assert refusals_of(text) == []
    value, _ = read("m", text.encode())
    module, _ = read_module("m", value, {})
    worker, job = module.containers["worker"], module.jobs["nightly"]
    assert worker.command == (("work",),)
    assert list(worker.env) == ["A", "B", "C"]
    assert worker.env["B"] == ("b",)
    assert (worker.publish, worker.health) == ((), None)
    assert worker.plain == {"limits": {"memory": "2g", "nofile": 5}, "tmpfs": {"/cache": "1m"}}
    assert list(worker.when) == ["mail"]
    assert worker.image == module.containers["app"].image
    assert (job.where, job.container, job.spec.user) == ("like", "worker", "5:5")
    assert list(job.spec.mounts) == ["/data"]
    assert list(job.spec.env) == ["A", "B", "C"]


def test_inherited_mistake_is_reported_once() -> None:
    text = with_container("env: {A: '${db:nothing}'}") + "  worker: {like: app, command: [work]}\n"
    refused_once(text, Code.REFERENCE_UNKNOWN, *CONTAINER_KEYS, "env", "A")


@pytest.mark.parametrize("other", ["nobody", "worker"])
def test_like_unknown_container_or_self_is_refused(other: str) -> None:
    text = with_container("env: {A: a}") + f"  worker: {{like: {other}, {IMAGE}}}\n"
    refused_once(text, Code.CONTAINER_UNKNOWN, "containers", "worker", "like")


def test_job_in_unknown_container_is_refused() -> None:
    job = "jobs:\n  it: {at: daily, in: ap, command: [x]}\n"
    assert "did you mean `app`?" in refusal_text(
        refused_once(with_container("env: {A: a}") + job, Code.CONTAINER_UNKNOWN, "jobs", "it", "in")
    )


@pytest.mark.rule("A14")
def test_restart_on_requires_a_known_path() -> None:
    text = with_container("env: {KEY_FILE: {file: '${key:value}'}}\nmounts: {/certs: data}")
    assert refusals_of(text + "restart-on: [/certs/live/x.pem, /run/secrets/key_file]\n") == []
    refused_once(text + "restart-on: [/etc/hosts]\n", Code.REFERENCE_UNKNOWN, "restart-on", 0)


@pytest.mark.parametrize(
    "name", ["x" * 64, "mail.example." + "x" * 60, "_x", "-x", "a..b", "a b", "x/${mesh:name}"]
)
def test_c91_invalid_hostname_is_refused(name: str) -> None:
    refused_once(with_container(f"hostname: '{name}'"), Code.SCHEMA, *CONTAINER_KEYS, "hostname")


@pytest.mark.parametrize("name", ["x" * 63, "mail.example.org", "my_db", "${mesh:name}-1", "${word:value}"])
def test_valid_hostname_is_accepted(name: str) -> None:
    assert refusals_of(with_container(f"hostname: '{name}'")) == []


@pytest.mark.parametrize(
    ("one", "other", "key", "path"),
    [
        ("mounts: {/x: extra}", "mounts: {/x: data}", "mounts", "/x"),
        ("files: {/x: a}", "files: {/x: b}", "files", "/x"),
    ],
)
def test_same_path_in_two_when_blocks_is_refused(one: str, other: str, key: str, path: str) -> None:
    two = with_container(f"when: {{extra: {{{one}}}, mail: {{{other}}}}}")
    refusal = refused_once(two, Code.SCHEMA, *CONTAINER_KEYS, "when", "mail", key, path)
    assert refusal.related[0].at.keys == (*CONTAINER_KEYS, "when", "extra", key, path)
    anew = with_container(f"{one.replace('extra', 'data')}\nwhen: {{mail: {{{other}}}}}")
    assert refusals_of(anew) == [], "one may say anew what the container says"
