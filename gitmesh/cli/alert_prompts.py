"""The questions of `gitmesh add alerts`."""

from __future__ import annotations

import re

import click

from gitmesh.app.add.alerts import AlertChoices
from gitmesh.app.status.webhook import is_web_url
from gitmesh.trust.secret import Secret


class TerminalAlertPrompter:
    """An `AlertPrompter` that asks in the terminal. URLs are hidden, because they grant access."""

    def ask_alerts(self, *, is_set_up: bool, has_failed: bool, has_relay: bool) -> AlertChoices:
        state = "The last test failed" if has_failed else "Alerts are set up"
        if is_set_up and not click.confirm(
            f"{state}. Change where alerts go, instead of only testing?", default=has_failed
        ):
            return AlertChoices()
        values, secrets, without = dict[str, str](), dict[str, Secret](), list[str]()
        if click.prompt("Send alerts by", "webhook", type=click.Choice(["webhook", "email"])) == "webhook":
            secrets["webhook"] = Secret(_ask_url("URL of the Slack, Mattermost, Discord or ntfy webhook"))
            values |= {"email": ""} if is_set_up else {}
        else:
            values["email"] = click.prompt("Email address", value_proc=_check_address)
            without += ["webhook"] if is_set_up else []
            if has_relay and click.confirm("Send through the mesh's mail relay?", default=True):
                values |= {"server": ""} if is_set_up else {}
            else:
                values["server"] = click.prompt("SMTP server of your mail account")
                values["port"] = str(click.prompt("Port", 587, type=click.IntRange(1, 65535)))
                values["user"] = click.prompt("Login", values["email"])
                secrets["password"] = Secret(click.prompt("Password", hide_input=True))
        click.echo(
            "An outside monitor can report the loss of the alerting node, if it is called every minute."
        )
        if heartbeat := _ask_url(
            f"Its heartbeat URL (Enter to {'keep' if is_set_up else 'skip'})", default=""
        ):
            secrets["heartbeat"] = Secret(heartbeat)
        return AlertChoices(values, secrets, tuple(without))


def _ask_url(question: str, default: str | None = None) -> str:
    while True:
        url = str(click.prompt(f"{question}, hidden", default, hide_input=True, show_default=False)).strip()
        if url == default or is_web_url(url):
            return url
        click.echo("Enter one URL that starts with https:// or http://.")


def _check_address(typed: str) -> str:
    if not re.fullmatch(r"[^@\s]+@[^@\s]+", typed.strip()):
        raise click.BadParameter("enter one address, such as ops@example.org")
    return typed.strip()
