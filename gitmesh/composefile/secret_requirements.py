"""The requirement for each secret that a drafted module reads, and what a person is asked about it."""

from __future__ import annotations

from gitmesh.composefile.choices import entry_of
from gitmesh.composefile.ledger import DraftedAs, ImportAnswer
from gitmesh.composefile.readers import contents
from gitmesh.composefile.reuse import admin_and_server, mail_settings
from gitmesh.composefile.scene import ImportContext
from gitmesh.composefile.secret import ComposeSecret
from gitmesh.composefile.untold import untold_logins
from gitmesh.composefile.value import scalars
from gitmesh.composefile.words import (
    SecretOrigin,
    secret_origin,
)

_SHARED = (
    "they had one value, so both are `{}`, and whoever signs in knows the server's password; "
    "unless that is meant, require another secret for `{}` in the module"
)
_UNTOLD = "`{}` is not told it, and may ask for the old one"


def put_secrets(context: ImportContext) -> None:
    """Require the secrets that are used. It comes last: any text may show that one has to keep its value."""
    for part, value in context.project.parts.items():
        files = list(contents(context, part))
        texts = (" ".join(each.text for each in scalars(value)), *(text for _, text in files))
        context.secrets.keep(mail_settings("\n".join(texts)))
        # Nothing rewrites a file that is not copied, so its passwords have to stay.
        context.handed += [text for path, text in files if context.is_mounted(part, path)]
    context.secrets.keep("\n".join(context.handed))
    untold = untold_logins(context)
    for secret in context.secrets.by_value.values():
        if secret.name not in context.secrets.used or secret.name in context.requires:
            continue
        was = entry_of(context.before, "requires", secret.name)
        if secret.kind is secret_origin(secret.variable) is SecretOrigin.HANDED:
            untold.pop(secret.name, None)  # its name says better whose it is
        if secret.name in untold:
            context.secrets.hand_over(secret, _UNTOLD.format(untold[secret.name]))
        context.requires[secret.name] = secret.requirement
        if both := admin_and_server(secret.aliases):
            context.account.ask(secret.at, " and ".join(both), _SHARED.format(secret.name, both[0]))
        if secret.is_unset and was.get("module") == "secret" and not was.get("optional"):
            context.account.take(
                secret.at,
                secret.variable,
                f"no file has its value; `{secret.name}` stays",
                DraftedAs(reads=(secret.name,)),
            )
        elif secret.kind is SecretOrigin.HANDED:
            how = ImportAnswer("use" if secret.optional else "hand", secret.name)
            context.account.ask_for(
                secret.at, secret.variable, _why_handed(secret, untold.get(secret.name)), how
            )
        elif secret.is_unset:
            answers = [ImportAnswer("use", secret.name)] if secret.optional else []
            context.account.ask_for(secret.at, secret.variable, _why_unset(secret), *answers)
        else:
            is_handed = secret.name in context.secrets.handed_since
            why = (
                "the module says that you hand it over"
                if is_handed
                else _why_made(secret, untold.get(secret.name))
            )
            context.account.ask_for(secret.at, secret.variable, why, ImportAnswer("hand", secret.name))


def _why_handed(secret: ComposeSecret, server: str | None) -> str:
    if secret.optional:
        return "nobody gave it a value: use it once there is one"
    if secret.in_doubt:
        return (
            f"it may be a secret: hand over what `${{{secret.name}:value}}` stands for in the module; "
            "if it is none, write it there, and remove the requirement"
        )
    why = _UNTOLD.format(server) if server else secret.why_handed or "others made this one"
    if secret.is_unset:
        why = "nobody gave it a value, and it can't stay unset"
    if secret.has_two_forms:
        why = "this password stands both plain and percent-encoded, and each place keeps its form"
    return f"{why}: hand over what `${{{secret.name}:value}}` stands for in the module"


def _why_made(secret: ComposeSecret, server: str | None) -> str:
    usual = (
        "if you go on with data that you have, or anything else knows the old one, "
        "or only the application can make one"
    )
    when = f"{_UNTOLD.format(server)}: if the login fails" if server else usual
    how = f"say `source: operator` for `{secret.name}` in the module, as adopt does, and hand it over"
    return f"the vault makes its own; {when}, {how}"


def _why_unset(secret: ComposeSecret) -> str:
    what = "it stays unset until you use it, and then" if secret.optional else "it can't stay unset, so"
    return (
        f"nobody gave it a value: {what} the vault makes one; if your shell had one that is still needed, "
        f"say `source: operator` for `{secret.name}` in the module, and hand it over"
    )
