"""The places in a module that allow each kind of reference."""

from __future__ import annotations

import pytest

from gitmesh.core.model.refusal import Code
from gitmesh.repo.load.module import read_module
from gitmesh.repo.yaml.document import read
from tests.core.definitions import (
    CONTAINER_KEYS,
    HEAD,
    refusal_text,
    refusals_of,
    refused_once,
    with_container,
)


@pytest.mark.parametrize(
    ("text", "may"),
    [
        ("${wep:host}", "did you mean `web`?"),
        ("${db:hots}", "did you mean `host`?"),
        ("${web:uri}", "`url`, `proxy`, `upstream`, `scheme`, `name`"),
        ("${http:number}", "`port`, `listens`, `host`, `address`"),
        ("${data:owner}", "`location`"),
        ("${word:text}", "`value`"),
    ],
)
@pytest.mark.rule("A4")
def test_unknown_reference_is_refused_with_suggestion(text: str, may: str) -> None:
    refusal = refused_once(
        with_container(f"env: {{X: '{text}'}}"), Code.REFERENCE_UNKNOWN, *CONTAINER_KEYS, "env", "X"
    )
    assert may in refusal_text(refusal)


@pytest.mark.parametrize("text", ["${HOME}", "${db}", "${db:host:dns}", "${DB:-x}", "${"])
@pytest.mark.rule("A4")
def test_malformed_reference_is_refused(text: str) -> None:
    refused_once(with_container(f"env: {{X: '{text}'}}"), Code.REFERENCE_FORM, *CONTAINER_KEYS, "env", "X")


@pytest.mark.parametrize(
    ("lines", "keys"),
    [
        ("user: app\nhealth: {command: [check, '${db:host}']}", ("health", "command", 1)),
        ("reload: {command: [reload, '${db:host}']}", ("reload", "command", 1)),
        ("mounts: {/x: 'data/${db:host}'}", ("mounts", "/x")),
        ("files: {'/etc/${db:host}': x}", ("files", "/etc/${db:host}")),
        ("files: {/etc/x: {yaml: {a: {'${db:host}': b}}}}", ("files", "/etc/x", "yaml", "a", "${db:host}")),
    ],
)
@pytest.mark.rule("A4")
def test_reference_in_literal_field_is_refused(lines: str, keys: tuple[str | int, ...]) -> None:
    refused_once(with_container(lines), Code.REFERENCE_FORM, *CONTAINER_KEYS, *keys)


@pytest.mark.rule("A4")
def test_an_escaped_form_is_text() -> None:
    text = with_container("command: [sh, '$${HOME}']\nhealth: {command: [sh, '$${HOME}']}")
    value, _ = read("m", text.encode())
    module, refusals = read_module("m", value, {})
    assert refusals == []
    assert module.containers["app"].command[1] == ("${HOME}",)
    assert module.containers["app"].health == {"command": ["sh", "${HOME}"]}


@pytest.mark.rule("A11")
def test_no_module_reads_a_seat() -> None:
    module = with_container("env: {X: '${seat:mesh-store}'}")
    refused_once(module, Code.REFERENCE_UNKNOWN, *CONTAINER_KEYS, "env", "X")


@pytest.mark.parametrize(
    ("lines", "keys"),
    [
        ("env: {X: '${key:value}'}", ("env", "X")),
        ("env: {X: 'db://${db:password}@x'}", ("env", "X")),
        ("env: {X: '${db:url}'}", ("env", "X")),
        ("command: [app, '${key:value}']", ("command", 1)),
        ("entrypoint: ['${key:value}']", ("entrypoint", 0)),
        ("hostname: '${key:value}'", ("hostname",)),
        ("when: {mail: {env: {X: '${mail:token}'}}}", ("when", "mail", "env", "X")),
    ],
)
@pytest.mark.rule("A5")
def test_exposed_secret_is_refused(lines: str, keys: tuple[str | int, ...]) -> None:
    refusal = refused_once(with_container(lines), Code.SECRET_EXPOSED, *CONTAINER_KEYS, *keys)
    assert "{file: " in refusal_text(refusal)


@pytest.mark.rule("A5")
def test_secret_in_requirement_parameter_is_refused() -> None:
    text = with_container("env: {X: x}").replace("'${http:address}'", "'${key:value}'")
    refused_once(text, Code.SECRET_EXPOSED, "requires", "web", "upstream")


@pytest.mark.rule("A5")
def test_multiline_secret_in_env_file_is_refused() -> None:
    text = with_container("env-file: {reason: r, env: {X: '${key:value}'}}")
    many = text.replace("key:   {module: secret}", "key: {module: secret, source: operator, lines: many}")
    refused_once(many, Code.REFERENCE_FORM, *CONTAINER_KEYS, "env-file", "env", "X")
    refused_once(
        with_container('env-file: {reason: r, env: {X: "a\\nb"}}'),
        Code.SCHEMA,
        *CONTAINER_KEYS,
        "env-file",
        "env",
        "X",
    )


@pytest.mark.parametrize(
    ("lines", "keys"),
    [
        ("env: {X: '${data:location}'}", ("env", "X")),
        ("command: ['${data:location}/x']", ("command", 0)),
        ("files: {/etc/x: '${data:location}'}", ("files", "/etc/x")),
        ("env: {X: {file: '${data:location}'}}", ("env", "X", "file")),
        ("env: {X: /var/cache/app}", ("env", "X")),
        ("env: {X: 'a=b,c=/cache'}", ("env", "X")),
        ("env: {X: 'file:///cache/x'}", ("env", "X")),
        ("env: {X: 'sqlite:////cache/x.db?mode=ro'}", ("env", "X")),
        ("env: {X: 'sqlite+aiosqlite:////cache/x.db'}", ("env", "X")),
        ("env: {X: 'jdbc:sqlite:/cache/x.db'}", ("env", "X")),
        ("env: {X: '[\"/cache/x\"]'}", ("env", "X")),
        ("env: {X: \"--dir='/cache/x'\"}", ("env", "X")),
        ("env: {X: '/data2/x'}\nmounts: {/data: data}", ("env", "X")),
        ("env: {X: '/certs/${word:value}/x'}", ("env", "X")),
        ("env-file: {reason: r, env: {X: /cache}}", ("env-file", "env", "X")),
        ("env: {X: /extra/x}\nwhen: {extra: {mounts: {/extra: extra}}}", ("env", "X")),
    ],
)
@pytest.mark.rule("A3")
def test_host_path_is_refused(lines: str, keys: tuple[str | int, ...]) -> None:
    refused_once(with_container(lines), Code.HOST_PATH_EXPOSED, *CONTAINER_KEYS, *keys)


@pytest.mark.parametrize(
    "lines",
    [
        "env: {X: /data}\nmounts: {/data: data}",
        "env: {X: 'sqlite:////data/x.db?mode=ro', Y: '[\"/data/a\", \"/data/b\"]'}\nmounts: {/data: data}",
        "env: {X: 'sqlite:///x.db'}",
        "env: {X: /cache/x}\ntmpfs: {/cache: 64m}",
        "env: {X: /opt/app}\nimage-paths: [/opt]",
        "env: {X: '/etc/${word:value}/a'}\nmounts: {/etc: data}",
        "env: {X: /etc/app.conf}\nfiles: {/etc/app.conf: x}",
        "env: {X: 'http://db:80/x', Y: 'a/b', Z: '${web:url}/x.js'}",
    ],
)
@pytest.mark.rule("A3")
def test_container_path_is_accepted(lines: str) -> None:
    assert refusals_of(with_container(lines)) == []


@pytest.mark.rule("A3")
def test_a_host_job_may_read_a_location() -> None:
    job = "jobs:\n  it: {at: daily, host: [gitmesh, deploy], env: {X: '${data:location}', Y: /etc/x}}\n"
    assert refusals_of(HEAD + job) == []
    inside = "jobs:\n  it: {at: daily, in: app, command: [x], env: {X: '${data:location}'}}\n"
    refused_once(with_container("env: {A: b}") + inside, Code.HOST_PATH_EXPOSED, "jobs", "it", "env", "X")


@pytest.mark.rule("A3")
def test_a_provider_serves_no_path_of_its_host() -> None:
    text = HEAD + "provides:\n  token:\n    serves: {name: '${data:location}'}\n    answers: [token]\n"
    refusals = refusals_of(text + "    provisioner: {adapter: postgres, at: http}\n")
    assert [each.code for each in refusals] == [Code.HOST_PATH_EXPOSED]


@pytest.mark.parametrize(
    ("lines", "keys"),
    [
        ("env: {X: '${mail:name}'}", ("env", "X")),
        ("when: {extra: {env: {X: '${mail:name}'}}}", ("when", "extra", "env", "X")),
        ("mounts: {/x: extra}", ("mounts", "/x")),
        ("publish: [side]", ("publish", 0)),
        ("health: {tcp: side}", ("health", "tcp")),
        ("when: {db: {env: {X: y}}}", ("when", "db")),
    ],
)
def test_unguarded_optional_reference_is_refused(lines: str, keys: tuple[str | int, ...]) -> None:
    refused_once(with_container(lines), Code.REFERENCE_OPTIONAL, *CONTAINER_KEYS, *keys)


def test_list_reference_in_text_is_refused() -> None:
    text = with_container("env: {X: '${hosts:names}'}").replace(
        "  mesh:", "  hosts: {host: machines}\n  mesh:"
    )
    refused_once(text, Code.REFERENCE_FORM, *CONTAINER_KEYS, "env", "X")
    whole = with_container("files: {/x: {json: {all: '${hosts:names}'}}}")
    assert refusals_of(whole.replace("  mesh:", "  hosts: {host: machines}\n  mesh:")) == []
