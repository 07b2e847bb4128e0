"""Environment variables must be defined once and have representable values."""

from __future__ import annotations

import pytest

from gitmesh.core.model.refusal import Code
from tests.core.definitions import CONTAINER_KEYS, refusal_text, refusals_of, refused_once, with_container


@pytest.mark.rule("A5")
@pytest.mark.parametrize(
    ("lines", "keys", "first"),
    [
        ("env: {A: x}\nenv-file: {reason: r, env: {A: y}}", ("env-file", "env", "A"), ("env", "A")),
        (
            "env: {A: x}\nwhen: {mail: {env-file: {reason: r, env: {A: y}}}}",
            ("when", "mail", "env-file", "env", "A"),
            ("env", "A"),
        ),
        (
            "env-file: {reason: r, env: {A: y}}\nwhen: {mail: {env: {A: x}}}",
            ("when", "mail", "env", "A"),
            ("env-file", "env", "A"),
        ),
        (
            "when: {mail: {env: {A: x}}, extra: {env: {A: y}}}",
            ("when", "extra", "env", "A"),
            ("when", "mail", "env", "A"),
        ),
    ],
)
def test_c122_duplicate_variable_reports_both_locations(
    lines: str, keys: tuple[str, ...], first: tuple[str, ...]
) -> None:
    refusal = refused_once(with_container(lines), Code.SCHEMA, *CONTAINER_KEYS, *keys)
    assert [each.at.keys for each in refusal.related] == [(*CONTAINER_KEYS, *first)]
    assert "`A` is defined twice" in refusal.message


@pytest.mark.rule("A5")
@pytest.mark.parametrize(
    "lines",
    [
        "env: {A: x}\nwhen: {mail: {env: {A: y}}}",
        "env-file: {reason: r, env: {A: x}}\nwhen: {mail: {env-file: {reason: r, env: {A: y}}}}",
        "env: {A: x}\nenv-file: {reason: r, env: {B: x}}",
    ],
)
def test_when_block_may_override_variable(lines: str) -> None:
    assert refusals_of(with_container(lines)) == []


@pytest.mark.rule("S21")
@pytest.mark.parametrize(
    "value", ["a\\nb", "a\\tb", '\\"q\\"', "it's", "back\\\\slash", "$HOME", "a #b", "# b", " a", "a ", "`x`"]
)
def test_row_21_unsafe_env_file_value_is_refused(value: str) -> None:
    text = with_container(f'env-file: {{reason: r, env: {{X: "{value}"}}}}')
    refusal = refused_once(text, Code.SCHEMA, *CONTAINER_KEYS, "env-file", "env", "X")
    assert refusal.at.value
    assert "under `files`" in refusal_text(refusal)


@pytest.mark.rule("S21")
@pytest.mark.parametrize("value", ["a b", "a#b", "a=b=c", "", "é", "50%", "a;b", "{x: [1]}", "17", "true"])
def test_row_21_safe_env_file_value_is_accepted(value: str) -> None:
    assert refusals_of(with_container(f"env-file: {{reason: r, env: {{X: '{value}'}}}}")) == []


@pytest.mark.rule("S21")
def test_c29_newline_or_nul_in_variable_is_refused() -> None:
    refused_once(with_container('env: {X: "a\\nb"}'), Code.SCHEMA, *CONTAINER_KEYS, "env", "X")
    refused_once(
        with_container('env-file: {reason: r, env: {X: "a\\nb"}}'),
        Code.SCHEMA,
        *CONTAINER_KEYS,
        "env-file",
        "env",
        "X",
    )
    assert refusals_of(with_container('env: {X: {file: "a\\nb"}}')) == []
    assert refusals_of(with_container("env: {X: \"'q' $5 #c\"}")) == [], "an environment is literal otherwise"


@pytest.mark.parametrize(
    ("lines", "keys"),
    [
        ("env: {A: {file: x}, a: {file: y}}", ("env", "a")),
        ("env: {A: {file: x}}\nfiles: {/run/secrets/a: y}", ("env", "A")),
        ("env: {A: {file: x}}\nwhen: {mail: {env: {a: {file: y}}}}", ("when", "mail", "env", "a")),
    ],
)
def test_variable_file_path_must_be_unique(lines: str, keys: tuple[str, ...]) -> None:
    refused_once(with_container(lines), Code.SCHEMA, *CONTAINER_KEYS, *keys)


def test_inherited_mistake_is_located_at_its_source() -> None:
    """The mistake is reported once, even if the inheriting container comes first."""
    text = with_container("env: {A: '${db:nothing}', B: /nowhere}\nmounts: {/x: http}")
    worker = "  worker: {like: app, command: [work], env: {C: '${db:no}'}}\n"
    head, tail = text.split("  app:\n")
    found = refusals_of(f"{head}{worker}  other: {{like: worker}}\n  app:\n{tail}")
    assert sorted((each.code, each.at.keys) for each in found) == [
        (Code.HOST_PATH_EXPOSED, (*CONTAINER_KEYS, "env", "B")),
        (Code.REFERENCE_UNKNOWN, (*CONTAINER_KEYS, "env", "A")),
        (Code.REFERENCE_UNKNOWN, (*CONTAINER_KEYS, "mounts", "/x")),
        (Code.REFERENCE_UNKNOWN, ("containers", "worker", "env", "C")),
    ]


def test_mistake_in_job_override_is_located_in_job() -> None:
    job = "jobs:\n  it: {at: daily, like: app, command: [x], env: {A: '${db:no}', B: '${db:no}'}}\n"
    text = with_container("env: {A: a, C: '${db:no}'}") + job
    assert sorted(each.at.keys for each in refusals_of(text)) == [
        (*CONTAINER_KEYS, "env", "C"),
        ("jobs", "it", "env", "A"),
        ("jobs", "it", "env", "B"),
    ]
