"""The postfix module's scripts, with Debian's Postfix in a chroot and Mailpit as the mail account."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import pytest

from tests.apps.images.postfix import IMAGES
from tests.apps.layers import LAYERS
from tests.apps.mailpit import PASSWORD, USER, Mailpit
from tests.apps.wait import wait_until
from tests.lab.enclosure import CommandResult, Enclosure, child_pids, enclosure
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real]
MODULE = PROJECT / "catalogue/modules/postfix"
SERVER, RELAY = "smtp.example.org", "athens.hellas.internal"
MESSAGE = 'From: "Ada L." <ada@example.net>\nReply-To: ada@example.net\nSubject: Hello\n\nText\n'
LOGIN_DENIED = 67
"""An exit status of curl."""


class Relay:
    """Like a container, the relay keeps only /data between runs."""

    def __init__(self, around: Enclosure, folder: Path, port: int) -> None:
        self.around, self.folder, self.port = around, folder, port
        self.account = Mailpit(around, folder / "account", "127.0.0.2")
        self.account.start(SERVER, port)
        self.certificate = ""
        (folder / "data").mkdir(0o711)

    @contextmanager
    def running(self, password: str = PASSWORD, server: str = SERVER, trusted: bool = True) -> Iterator[None]:
        """Run the relay with these account settings."""
        top = Path(mkdtemp(dir=self.folder))
        lower = ":".join(f"{each}/files" for each in reversed(IMAGES["docker.io/boky/postfix"].build()))
        mount = f"""cd {top}; mkdir -m 755 root upper work upper/data upper/opt upper/opt/mesh
            mount -t overlay overlay -o lowerdir={lower},upperdir=upper,workdir=work root
            mount --bind ../data root/data; mount --rbind /dev root/dev; mount -t proc proc root/proc"""
        self.around.run("sh", "-ec", mount)
        self.root = Path(f"/proc/{self.around.first}/root{top}/root")
        settings = f"SERVER={server} PORT={self.port} TLS=auto SENDER={USER} MESH=hellas"
        self.enter = ("chroot", f"{top}/root", "env", *settings.split())
        for each in MODULE.iterdir():
            shutil.copy(each, self.root / "opt/mesh" / each.name.removesuffix(".sh")).chmod(0o555)
        # Mailpit shares this network and may need port 465 too.
        self.write("opt/mesh/main.cf", f"{(MODULE / 'main.cf').read_text()}inet_interfaces = 127.0.0.1\n")
        self.write("etc/hosts", f"127.0.0.1 {RELAY}\n127.0.0.2 {server}\n")
        self.write("run/secrets/account", f"[{server}]:{self.port} {USER}:{password}\n", 0o400)
        if trusted:
            self.write("run/secrets/authority", self.account.certificate.read_text(), 0o400)
        process = self.around.start(*self.enter, "tini", "-s", "/opt/mesh/start", log=top / "log")
        try:
            wait_until(lambda: process.poll() is not None or self.provision("remove") == 0)
            assert process.poll() is None
            yield
            os.kill(child_pids(process.pid)[0], signal.SIGTERM)
            assert process.wait(60) == 0
            assert password not in (top / "log").read_text()
        finally:
            print((top / "log").read_text())

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)
        (self.root / path).chmod(mode)

    def run(self, *command: str) -> CommandResult:
        result = self.around.run(*self.enter, *command, check=False)
        print(result.said, end="")
        return result

    def provision(self, verb: str, login: str = "app_a", secret: str = "first") -> int:
        """Call the provisioner as the `exec` adapter does. Clients keep the first certificate."""
        for name, value in {"login": login, "secret": secret, "answer/certificate": ""}.items():
            self.write(f"call/{name}", value)
        status = self.run("/opt/mesh/provision", verb, "/call").status
        self.certificate = self.certificate or (self.root / "call/answer/certificate").read_text()
        return status

    def send(self, credential: str = "app_a:first") -> int:
        """Send a message, trusting the relay as the contract describes."""
        self.write("etc/ssl/certs/2162829d.0", self.certificate)
        self.write("message", MESSAGE)
        command = "curl -sS --crlf -T /message --mail-from ada@example.net --mail-rcpt grace@example.com"
        login = ("--user", credential) if credential else ()
        return self.run(*command.split(), *login, f"smtps://{RELAY}").status

    def has_deferred_mail(self) -> bool:
        return any(each.is_file() for each in (self.folder / "data/queue/deferred").rglob("*"))


@pytest.fixture(params=[465, 587], ids=["implicit", "starttls"])
def relay(request: pytest.FixtureRequest) -> Iterator[Relay]:
    LAYERS.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=LAYERS.resolve()) as folder, enclosure() as around:
        yield Relay(around, Path(folder), request.param)


def test_only_current_logins_can_send_as_the_account(relay: Relay) -> None:
    with relay.running():
        assert relay.provision("retire") == 0
        assert relay.provision("ensure") == relay.provision("ensure", "app_b", "second") == 0
        assert relay.provision("confirm") == relay.send() == 0
        assert relay.send("") != 0 and relay.send("app_a:second") == LOGIN_DENIED
        assert relay.provision("retire") == relay.provision("retire") == 0
        assert relay.provision("confirm") == relay.send() == LOGIN_DENIED
        assert relay.send("app_b:second") == 0
        wait_until(lambda: len(relay.account.messages()) == 2)
    message = relay.account.messages()[0]
    assert message["Return-Path"] == f"<{USER}>" and message["From"] == f'"Ada L." <{USER}>'
    assert message["Reply-To"] == "ada@example.net"


@pytest.mark.parametrize(
    "fault",
    [{"password": "GMCANARY-wrong"}, {"trusted": False}, {"server": "other.example.org"}, {}],
    ids=["password", "authority", "name", "sender"],
)
def test_account_fault_is_reported_and_loses_no_mail(relay: Relay, fault: dict) -> None:
    relay.account.reject_senders(0 if fault else 100)
    with relay.running(**fault):
        assert relay.run("/opt/mesh/check-account", "--new-settings").status == bool(fault)
        assert relay.run("/opt/mesh/check-account").status == bool(fault)
        assert relay.provision("ensure") == relay.send() == 0
        wait_until(relay.has_deferred_mail)
        check = relay.run("/opt/mesh/check-account")
        assert check.status == 1 and "GMCANARY" not in check.said and "grace" not in check.said
    assert not relay.account.messages()
    relay.account.reject_senders(0)
    with relay.running():
        assert relay.send() == 0
        wait_until(lambda: len(relay.account.messages()) == 2)
        assert relay.run("/opt/mesh/check-account").status == 0
        (relay.root / "tmp/account-works").unlink()
        relay.write("etc/hosts", "")  # an outage
        assert relay.run("/opt/mesh/check-account", "--new-settings").status == 0
        assert relay.run("/opt/mesh/check-account").status == 1
