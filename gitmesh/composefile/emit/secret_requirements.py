"""Emit the requirement and the ledger entry for each secret that the module uses."""

from __future__ import annotations

from gitmesh.composefile.common.ledger import DraftedAs, ImportAnswer, Topic
from gitmesh.composefile.common.previous_import import entry_of
from gitmesh.composefile.common.value import scalars
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.unshared_logins import unshared_logins
from gitmesh.composefile.secrets.reused_values import admin_and_server_passwords, mail_passwords
from gitmesh.composefile.secrets.secret import ComposeSecret
from gitmesh.credentials.words import SecretOrigin, secret_origin

_SHARED = (
    "these variables had the same value and both use `{}`, so anyone who can sign in knows the server's "
    "password; to separate them, require another secret for `{}` in the module"
)
_UNSHARED = "`{}` does not receive this secret and may expect the old value"


def put_secrets(builder: ModuleBuilder) -> None:
    """Require all used secrets. This runs last, since any text may show that a value must not change."""
    analysis = builder.analysis
    for service, value in analysis.project.services.items():
        files = list(analysis.mounted_texts(service))
        texts = (" ".join(each.text for each in scalars(value)), *(text for _, text in files))
        builder.secrets.keep_values_in(mail_passwords("\n".join(texts)))
        # Files that are not copied are not rewritten, so their passwords must not change.
        builder.verbatim_texts += [text for path, text in files if builder.is_mounted(service, path)]
    builder.secrets.keep_values_in("\n".join(builder.verbatim_texts))
    unshared = unshared_logins(builder)
    for secret in builder.secrets.by_value.values():
        if secret.name not in builder.secrets.used or secret.name in builder.requires:
            continue
        was = entry_of(analysis.before, "requires", secret.name)
        if secret.kind is secret_origin(secret.variable) is SecretOrigin.HANDED:
            unshared.pop(secret.name, None)  # its name is better evidence of its issuer
        if secret.name in unshared:
            builder.secrets.mark_supplied(secret, _UNSHARED.format(unshared[secret.name]))
        builder.requires[secret.name] = secret.requirement
        if both := admin_and_server_passwords(secret.aliases):
            builder.ledger.ask(secret.at, " and ".join(both), _SHARED.format(secret.name, both[0]))
        if secret.is_unset and was.get("module") == "secret" and not was.get("optional"):
            builder.ledger.imported(
                secret.at,
                secret.variable,
                f"no file sets this variable; the secret `{secret.name}` is kept",
                DraftedAs(reads=(secret.name,)),
            )
        elif secret.kind is SecretOrigin.HANDED:
            how = ImportAnswer("use" if secret.optional else "hand", secret.name)
            why, topic = _supplied_message(secret, unshared.get(secret.name)), None
            if variables := builder.secrets.likely_settings(secret):
                builder.likely_settings[secret.name] = variables
                why, topic = "this value may be a secret; if it is, supply it", Topic.LIKELY_SETTING
            builder.ledger.ask_for(secret.at, secret.variable, why, how, topic=topic)
        elif secret.is_unset:
            answers = [ImportAnswer("use", secret.name)] if secret.optional else []
            builder.ledger.ask_for(secret.at, secret.variable, _unset_message(secret), *answers)
        else:
            is_handed = secret.name in builder.secrets.now_supplied
            why = (
                "the module expects you to supply this secret"
                if is_handed
                else _generated_message(secret, unshared.get(secret.name))
            )
            topic = None if is_handed or secret.name in unshared else Topic.GENERATED_SECRET
            builder.ledger.ask_for(
                secret.at, secret.variable, why, ImportAnswer("hand", secret.name), topic=topic
            )


def _supplied_message(secret: ComposeSecret, server: str | None) -> str:
    """Explain why the user must supply `secret`. `server` is a service that may expect its old value."""
    if secret.optional:
        return "this optional secret has no value; enable it once you have one"
    if secret.is_suspected:
        return (
            f"this value may be a secret; supply the text that `${{{secret.name}:value}}` replaces in the "
            "module, or, if it is not secret, write it in the module and remove the requirement"
        )
    why = (
        _UNSHARED.format(server)
        if server
        else secret.why_supplied or "this secret was issued outside the mesh"
    )
    if secret.is_unset:
        why = "this secret has no value and cannot stay unset"
    if secret.has_two_forms:
        why = "this password appears both plain and percent-encoded, and each use keeps its encoding"
    return f"{why}; supply the text that `${{{secret.name}:value}}` replaces in the module"


def _generated_message(secret: ComposeSecret, server: str | None) -> str:
    """Explain that the vault generates `secret`. `server` is a service that may expect its old value."""
    usual = (
        "if you keep existing data, another system uses the old value, or only the application can "
        "generate a valid one"
    )
    when = f"{_UNSHARED.format(server)}, so if the login fails" if server else usual
    how = f"set `source: operator` for `{secret.name}` in the module (as adopt does) and supply the value"
    return f"the vault generates a new value; {when}, {how}"


def _unset_message(secret: ComposeSecret) -> str:
    what = "stays unset until you enable it, and then" if secret.optional else "cannot stay unset, so"
    return (
        f"this secret has no value and {what} the vault generates one; to keep a value from your shell, set "
        f"`source: operator` for `{secret.name}` in the module and supply the value"
    )
