"""The temporary configuration that carries a push login."""

import json
import signal

import pytest

from gitmesh.app.release.push_login import private_config
from gitmesh.app.signals import handling_signals
from gitmesh.trust.secret import Secret
from tests.cli.small_mesh import write_mesh


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_login_is_private_and_removed_after_a_signal(tmp_path, monkeypatch, number):
    stored = {"currentContext": "vm", "credsStore": "desktop", "credHelpers": {"docker.io": "pass"}}
    own = write_mesh(tmp_path, {"config.json": json.dumps(stored), "contexts/meta": "vm"})
    monkeypatch.setenv("DOCKER_CONFIG", str(own))
    with (
        pytest.raises(KeyboardInterrupt),
        private_config("docker.io", Secret(b"a:b")) as folder,
    ):
        auths = {"https://index.docker.io/v1/": {"auth": "YTpi"}}
        assert json.loads((folder / "config.json").read_text()) == {"currentContext": "vm", "auths": auths}
        assert (folder / "contexts/meta").read_text() == "vm"
        assert not (folder.stat().st_mode | (folder / "config.json").stat().st_mode) & 0o077
        signal.raise_signal(number)
    assert not folder.exists()
    assert json.loads((own / "config.json").read_text()) == stored and (own / "contexts/meta").exists()


def test_push_under_nohup_survives_a_hangup():
    with handling_signals([signal.SIGHUP], signal.SIG_IGN), private_config("docker.io", None):
        assert signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
