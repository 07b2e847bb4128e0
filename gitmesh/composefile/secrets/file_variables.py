"""Environment variables that name the file of a Compose secret, such as `DB_PASSWORD_FILE`."""

from __future__ import annotations

import re

from gitmesh.composefile.common.value import ComposeValue, unset_mark

FILE_AFFIX = re.compile(r"(?i)_+FILE$|^FILE_+")
_SECRETS = "/run/secrets/"
FILE_VARIABLES_KEY = "x-filed"
"""The service key that maps each normalised variable `X` to its original name, such as `X_FILE`."""


def normalise_file_variables(service: ComposeValue) -> ComposeValue:
    """Turn `X_FILE: /run/secrets/y` into `X`, to reveal which services share `y`. Emitting reverses this."""
    granted = {
        f"{_SECRETS}{target.removeprefix(_SECRETS)}": each
        for target, each in service.under("secrets").items()
    }
    variables: dict[str, ComposeValue] = {}
    filed: dict[str, ComposeValue] = {}
    for name, value in service.under("environment").items():
        plain = FILE_AFFIX.sub("", name)
        if value.text in granted and plain != name:
            source = granted[value.text].map["source"].text
            variables[plain] = value.with_content(unset_mark(source))
            filed[plain] = value.with_content(name)
        else:
            variables[name] = value
    if not filed:
        return service
    environment = service.map["environment"]
    return service.with_content(
        {
            **service.map,
            "environment": environment.with_content(variables),
            FILE_VARIABLES_KEY: environment.with_content(filed),
        }
    )
