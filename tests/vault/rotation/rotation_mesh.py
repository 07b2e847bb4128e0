"""A mesh with fake PostgreSQL servers, for running rotations through real pulls."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from gitmesh.core.model.rotation import Phase, Slot
from gitmesh.host import adapters
from gitmesh.host.adapters.base import (
    Adapter,
    Backend,
    BackendDownError,
    Consumer,
    Credential,
    EnsureResult,
    Inventory,
    Rotation,
)
from gitmesh.host.providers import backends, sign_in
from gitmesh.trust.secret import Secret
from gitmesh.vault.state import SecretState, VaultState
from gitmesh.vault.store import Store
from tests.host.fake_adapter import FakeAdapter, FakeServer
from tests.world import DATABASE, World

OWNER = "gitea_athens"
SPARTA = "127.0.0.12"
DELPHI = "127.0.0.13"


class Servers(dict[str, FakeServer]):
    """Fake servers by address, created on first use with the adapter's administrator password."""

    def of(self, address: str | None, admin: Secret | None = None) -> FakeServer:
        """Return the server at `address`, creating it if necessary."""
        assert address is not None
        if address not in self:
            assert admin is not None, "nobody has started that server"
            self[address] = FakeServer(admin)
        return self[address]

    def copied(self) -> Servers:
        """Return an independent copy."""
        return Servers(
            {
                address: dataclasses.replace(
                    each,
                    refuse=set(),
                    resources={name: list(rows) for name, rows in each.resources.items()},
                    logins=dict(each.logins),
                )
                for address, each in self.items()
            }
        )


@dataclass
class MultiServerAdapter:
    """An adapter that reaches each server at its address."""

    servers: Servers
    rotation: Rotation = "two"

    def _at(self, backend: Backend) -> FakeAdapter:
        return FakeAdapter(self.servers.of(backend.address, backend.admin))

    def inventory(self, backend: Backend) -> Inventory | None:
        return self._at(backend).inventory(backend)

    def ensure(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> EnsureResult:
        return self._at(backend).ensure(backend, consumer, credential)

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        self._at(backend).confirm(backend, consumer, credential)

    def retire(self, backend: Backend, consumer: Consumer, slot: Slot, *, at_once: bool = True) -> None:
        self._at(backend).retire(backend, consumer, slot, at_once=at_once)

    def remove(self, backend: Backend, consumer: Consumer) -> None:
        self._at(backend).remove(backend, consumer)

    def purge(self, backend: Backend, consumer: Consumer) -> None:
        self._at(backend).purge(backend, consumer)

    def apply(self, backend: Backend, value: Secret) -> None:
        self._at(backend).apply(backend, value)


@dataclass
class RotationMesh:
    """A mesh and its fake PostgreSQL servers."""

    world: World
    servers: Servers

    @property
    def server(self) -> FakeServer:
        """The server on sparta."""
        return self.servers[SPARTA]

    def ask(self, generation: int, **other: object) -> None:
        """Ask for a rotation of gitea's database login in git, and deploy."""
        self.world.write("rotations.yaml", f"{DATABASE}: {generation}\n" + "".join(
            f"{key}: {value}\n" for key, value in other.items()
        ))  # fmt: skip
        self.world.commit_push(f"generation {generation}")
        self.deploy()

    def deploy(self) -> None:
        """Deploy main, which must resolve."""
        result = self.world.deploy(self.world.pass_time(60))
        assert not result.refusals, result.refusals

    def pull(self, *nodes: str) -> None:
        """Pull on each node in order, checking gitea's login after every pull."""
        for node in nodes:
            pulled = self.world.pull(node, self.world.pass_time(60))
            refused = [each for each in pulled.failed if "login" in each.message or "sign in" in each.message]
            assert not refused, refused
            self.held()

    def phase(self) -> Phase:
        """Return the rotation phase of gitea's login."""
        return self.state().phase

    def state(self, secret: str = DATABASE) -> SecretState:
        """Return the vault's metadata for the secret."""
        store = Store(self.world.store(), Path(), ())
        return VaultState.from_json(store.read_state()).secrets[secret]

    def copied(self, world: World) -> RotationMesh:
        """Return `world` with copies of these servers."""
        return RotationMesh(world, self.servers.copied())

    def held(self, node: str = "athens") -> str:
        """Return the login that gitea's current password opens, asserting that exactly one does."""
        folder = self.world.root(node) / f"run/gitmesh/secrets/gitea@{node}/gitea/run/secrets"
        password = Secret((folder / "gitea__database__passwd__file").read_bytes())
        found = [
            login if address == SPARTA else f"{login} at {address}"
            for address, server in self.servers.items()
            for login, each in server.logins.items()
            if each == (OWNER, password)
        ]
        assert len(found) == 1, f"gitea has no login that works: {found}"
        return found[0]


@contextmanager
def use_fake_servers(servers: Servers) -> Iterator[None]:
    """Route PostgreSQL access in this process to `servers`."""

    def authenticate(
        check: str,
        fields: Mapping[str, str],
        secret: Secret,
        login: str | None = None,
        *,
        hosts: Mapping[str, str],
        **_: object,
    ) -> None:
        if check == "postgres":
            if hosts[fields["host"]] not in servers:
                raise BackendDownError("nobody has started that server")
            servers.of(hosts[fields["host"]]).sign_in(login or "", secret, fields["database"])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(backends, "adapter", partial(_adapter, servers))
        patch.setattr(sign_in, "authenticate", authenticate)
        yield


def _adapter(servers: Servers, name: str) -> Adapter:
    return MultiServerAdapter(servers) if name == "postgres" else adapters.adapter(name)


def create_rotation_mesh(folder: Path) -> RotationMesh:
    """Create a mesh in which gitea's first login works."""
    found = RotationMesh(World.begin(folder), Servers())
    found.world.deploy()
    with use_fake_servers(found.servers):
        for _ in range(4):
            found.world.round(found.world.pass_time(60))
    found.held()
    return found
