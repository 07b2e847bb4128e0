"""A mesh that follows docs/how-to/manual-setup.md, with a Gitea stand-in and its visitor."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

from tests.lab.image import Image
from tests.lab.lab import lab
from tests.lab.mesh import FIRST_NODE, LabMesh, manual_setup_commands
from tests.lab.network import MESH
from tests.lab.registry import Registry
from tests.lab.software import images

NO_AUTHORITY = f"acme_ca https://{MESH}.1:14000/directory"
"""An ACME server address at which nothing listens."""
SITE = "git.example.org"
GITEA, POSTGRES = "hellas.gitea.gitea", "hellas.postgres.postgres"


@contextmanager
def deployed_lab(folder: Path) -> Iterator[LabMesh]:
    """Deploy a mesh whose Caddy gets no certificate. The file ~/busybox names a spare image."""
    with lab(folder, {"sparta": 12, FIRST_NODE: 13}, public=FIRST_NODE, quadlet=["sparta"]) as booted:
        house, lines = LabMesh(booted), manual_setup_commands()
        house.prepare()
        with ThreadPoolExecutor() as pool:
            wanted = images() | {"example/busybox:1": Image(changes=("ENV PATH=/usr/bin",))}
            published = pool.submit(Registry(booted).publish_all, wanted)
            house.sh("\n".join(lines[:-1]), folder="~")
            for name, reference in published.result().items():
                house.use_image(name, reference)
        house.file("../busybox").write_text(published.result()["example/busybox:1"])
        house.fit_caddy()
        house.edit("modules/caddy/module.yaml", "local_certs", NO_AUTHORITY)
        house.sh(lines[-1])
        yield house


def wait_for_causes(house: LabMesh, reasons: dict[str, str]) -> dict[str, str]:
    """Wait until status reports exactly these reasons, none merely waiting, and return their messages."""
    found = {}

    def holds() -> bool:
        found.clear()
        found.update(house.causes())
        told = {subject: each["reason"] for subject, each in found.items()}
        return told == reasons and all(each["severity"] != "waiting" for each in found.values())

    house.until(f"status blames {reasons or 'nobody'}", holds)
    return {subject: each["text"] for subject, each in found.items()}


class Site:
    """An external client of the Gitea stand-in."""

    def __init__(self, house: LabMesh) -> None:
        self._house = house
        self._tries = 0
        self.visits: list[str] = []
        """The paths of successful visits."""
        self.wrong = ""
        """The body of the last response if it was an error. Empty if the service was not running."""

    def answers(self, path: str) -> bool:
        """Visit the site and return whether it responded. A response must list all earlier visits."""
        self._tries += 1
        path = f"{path}-{self._tries}"
        output = self._house.lab.outside(
            *("curl", "--silent", "--fail-with-body", "--location", "--insecure", "--max-time", "5"),
            *("--resolve", f"{SITE}:80:203.0.113.13", "--resolve", f"{SITE}:443:203.0.113.13"),
            f"http://{SITE}/{path}",
            check=False,
        )
        self.wrong = output.said if output.status else ""
        if output.status:
            return False
        self.visits.append(path)
        self.shows_all(output.said)
        return True

    def shows_all(self, said: str) -> None:
        """Assert that all successful visits are listed in order. Interrupted ones may appear too."""
        assert [each for each in said.split() if each in self.visits] == self.visits

    def comes_back(self, path: str, within: float = 400) -> None:
        """Visit the site until it responds."""
        self._house.until(f"{SITE}/{path} answers", lambda: self.answers(path), within)

    @contextmanager
    def visited(self) -> Iterator[None]:
        """Visit continuously in the background, asserting that no database error occurs."""
        over = Event()

        def visit() -> None:
            while not over.wait(0.2):
                self.answers("meanwhile")
                assert not self.wrong

        with ThreadPoolExecutor() as pool:
            visiting = pool.submit(visit)
            try:
                yield
            finally:
                over.set()
            visiting.result()
