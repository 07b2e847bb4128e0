"""Mailpit as the operator's mail account."""

from __future__ import annotations

import json
from email import message_from_string, policy
from email.message import EmailMessage
from pathlib import Path

from tests.lab.enclosure import Enclosure
from tests.real import PROJECT, require

MAILPIT = PROJECT / ".venv/forge/bin/mailpit"
USER, PASSWORD = "mesh@example.org", 'GMCANARY"\\$x#1'


class Mailpit:
    """An account that requires a login, after implicit TLS on port 465 and STARTTLS on other ports."""

    def __init__(self, around: Enclosure, folder: Path, host: str) -> None:
        self._around, self._host = around, host
        self.certificate = folder / "certificate"

    def start(self, name: str, port: int) -> None:
        """Start the server with a certificate for `name`. It stops with the enclosure."""
        require(MAILPIT.exists(), "Mailpit is not installed (conda-forge: mailpit)")
        around, folder = self._around, self.certificate.parent
        folder.mkdir()
        (folder / "users").write_text(f"{USER}:{PASSWORD}")
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {folder}/key"
        subject = f"-subj /CN={name} -addext subjectAltName=DNS:{name}"
        around.run(*f"openssl req -x509 {key} {subject} -out {self.certificate}".split())
        around.start(
            str(MAILPIT), "--disable-version-check", "--smtp-disable-rdns", "--enable-chaos",
            f"--database={folder}/mail.db", f"--listen={self._host}:8025", f"--smtp={self._host}:{port}",
            f"--smtp-auth-file={folder}/users", f"--smtp-tls-cert={self.certificate}",
            f"--smtp-tls-key={folder}/key",
            "--smtp-require-tls" if port == 465 else "--smtp-require-starttls",
            log=folder / "log",
        )  # fmt: skip
        self._call("messages", "--retry", "60", "--retry-delay", "1", "--retry-all-errors")

    def messages(self) -> list[EmailMessage]:
        """Return the received messages, newest first."""
        ids = [each["ID"] for each in json.loads(self._call("messages"))["messages"]]
        return [message_from_string(self._call(f"message/{id_}/raw"), policy=policy.default) for id_ in ids]

    def reject_senders(self, percent: int) -> None:
        """Reject this share of `MAIL FROM` commands with a permanent error."""
        rule = {"Sender": {"ErrorCode": 553, "Probability": percent}}
        self._call("chaos", "-XPUT", "--json", json.dumps(rule))

    def _call(self, path: str, *options: str) -> str:
        return self._around.run("curl", "-sf", *options, f"http://{self._host}:8025/api/v1/{path}").said
