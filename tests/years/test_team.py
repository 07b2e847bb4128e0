"""Years of approvals in a team whose members merge, take leave, join and quit.

A change must be deployed once enough operators have reviewed it. By default, two busy weeks are simulated.
`GITMESH_YEARS=10` simulates ten years, where each half year has two busy weeks and a quiet period long enough
for an approval to expire.

A second simulation covers a decade of key incidents: the documented commands must fix each, and removed keys
must stop working. `GITMESH_YEARS` also sets the number of decades.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, ROOT_KEY
from gitmesh.deploy.agenda import UnsignableError
from gitmesh.deploy.approve import AlreadyApprovedError
from gitmesh.deploy.pending import WARN_BEFORE
from gitmesh.deploy.remote_state import newest_root
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.canonical import from_base64
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.keys import AgeKey, InvalidKeyError, SealingKey, SigningKey, read_key, write_key
from gitmesh.trust.root import LIFETIME
from gitmesh.trust.ssh_sign import SshSigner
from gitmesh.vault.sops import SopsReadError
from gitmesh.vault.store import Store
from tests.cli.mesh_setup import gitmesh
from tests.deploy.operators import (
    always_confirm,
    appoint_approvers,
    approve,
    create_approved_world,
    deployed_approval,
    operator,
    renew_root,
)
from tests.trust import ssh_operators
from tests.vault.helpers import sealed_files
from tests.world import DAY, NODES, World

pytestmark = [pytest.mark.system, pytest.mark.in_process_git]

YEARS = int(os.environ.get("GITMESH_YEARS", "0"))
THRESHOLD = 2


def member_key(number: int) -> SigningKey:
    return SigningKey(number.to_bytes(4, "big") * 8)


@dataclass(slots=True)
class Team:
    """Three operators. `looked` lists the reviewers of each undeployed commit."""

    world: World
    chance: Random
    members: list[int] = field(default_factory=lambda: [1, 2, 3])
    away: dict[int, int] = field(default_factory=dict)
    """The return time of each absent member."""
    looked: dict[str, set[int]] = field(default_factory=dict)
    joined: int = 3
    names: int = 0

    def day(self) -> None:
        """Simulate a day with two merges and a review by every available operator."""
        self.world.pass_time(DAY)
        acts = [self.merge, self.merge, *(lambda each=each: self.look(each) for each in self.members)]
        self.chance.shuffle(acts)
        if self.chance.random() < 0.1:
            acts.insert(self.chance.randrange(len(acts)), self.change_hands)
        for act in acts:
            act()
            self.world.deploy()
            self.hold()

    def quiet_week(self) -> None:
        """Simulate a week without merges, signing pending changes or renewing the approval."""
        self.world.pass_time(7 * DAY)
        if self.looked:
            for each in self.members:
                self.look(each)
        elif deployed_approval(self.world).expires < self.world.now + WARN_BEFORE:
            approve(self.world, *map(member_key, self.chance.sample(self.members, THRESHOLD)), renew=True)
        self.world.deploy()
        self.hold()

    def merge(self) -> None:
        """Merge a service change or a README edit."""
        self.names += 1
        if self.chance.random() < 0.3:
            (self.world.mesh / "README.md").write_text(f"{self.names} words\n")
            self.world.commit_push("words")
            return
        name = f"name{self.names}.example.org"
        self.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
        self.looked[self.world.commit_push(name)] = set()

    def look(self, member: int) -> None:
        """Let an available operator sign pending changes, and sometimes take leave afterwards."""
        if member not in self.members or self.away.get(member, 0) > self.world.now:
            return
        with contextlib.suppress(AlreadyApprovedError):
            operator(self.world, member_key(member)).approve(always_confirm)
        for each in self.looked.values():
            each.add(member)
        if self.chance.random() < 0.1:
            self.away[member] = self.world.now + self.chance.randrange(2, 15) * DAY

    def change_hands(self) -> None:
        """Replace one operator's key, which requires new reviews from everyone."""
        self.joined += 1
        self.members[self.chance.randrange(3)] = self.joined
        appoint_approvers(self.world, map(member_key, self.members), THRESHOLD)
        for each in self.looked.values():
            each.clear()

    def hold(self) -> None:
        """Assert that every sufficiently reviewed commit is deployed."""
        assert deployed_approval(self.world).expires > self.world.now
        runs = deployed_approval(self.world).source.commit
        for commit, by in list(self.looked.items()):
            if len(by) >= THRESHOLD:
                assert is_ancestor(self.world.bare, commit, runs), f"{commit} waits, and {by} have looked"
                del self.looked[commit]


@pytest.mark.rule("F1", "S35")
def test_no_change_waits_longer_than_its_slowest_signer(tmp_path: Path) -> None:
    team = Team(create_approved_world(tmp_path), Random(YEARS))
    appoint_approvers(team.world, map(member_key, team.members), THRESHOLD)
    for _ in range(2 * YEARS or 1):
        if team.world.trusted_root().expires < team.world.now + 365 * DAY:
            renew_root(team.world)
        for _ in range(14):
            team.day()
        for _ in range(24 if YEARS else 1):
            team.quiet_week()
        assert {each.stale for each in team.world.round().values()} == {""}


# --- A decade of key incidents ---


@dataclass(slots=True)
class Decade:
    """Three operators, any two of whom sign approvals and roots. `made` counts generated keys."""

    world: World
    chance: Random
    members: dict[str, SshSigner] = field(default_factory=dict)
    made: int = 0
    taken: list[SshSigner | SigningKey] = field(default_factory=list)
    """Operator and controller keys removed since the last check."""
    recovery: list[Path] = field(default_factory=list)
    """Every recovery key so far. The last is current."""
    seals: list[SealingKey] = field(default_factory=list)
    """The sealing keys of stolen nodes."""

    def begin(self) -> None:
        """Replace the genesis keys with two-of-three approval."""
        self.world.deploy()
        for name in ("alice", "bob", "carol"):
            self.run("trust", "join", name, self.key_of(name))
        self.add_recovery_key()
        self.run("trust", "approvers", "--threshold", "2", "--key", self.world.root("delphi") / ROOT_KEY)
        self.sign(*self.members)
        self.well()

    def key_of(self, name: str) -> Path:
        """Generate a new key for the operator, and return its public key file."""
        folder = self.world.folder / "people"
        folder.mkdir(mode=0o700, exist_ok=True)
        self.made += 1
        self.members[name] = ssh_operators.operator(folder, f"{name}-{self.made}")
        return self.members[name].file.with_suffix(".pub")

    def add_recovery_key(self) -> None:
        """Add a new recovery key to the pending root."""
        key, file = AgeKey.generate(), self.world.folder / f"people/recovery-{len(self.recovery)}"
        write_key(file, key)
        self.recovery.append(file)
        self.run("trust", "join", file.name, key.public_text)

    def run(self, *arguments: str | Path) -> str:
        """Run gitmesh in the clone, assert success, and return its output."""
        result = gitmesh(*arguments, "--repo", self.world.mesh)
        assert result.exit_code == 0, f"{arguments}: {result.output}"
        return result.output

    def sign(self, *among: str) -> None:
        """Have two of these operators sign the pending root, and push it."""
        waits = self.world.mesh / "trust/next.root.json"
        for name in self.chance.sample(among, 2):
            if waits.exists():
                self.run("trust", "sign", "--key", self.members[name].file)
        assert not waits.exists()
        self.world.commit_push("who is trusted")

    def well(self) -> None:
        """Approve and deploy main. Assert that all nodes accept it and that removed keys fail."""
        if self.world.trusted_root().expires <= self.world.now:
            self.renew()
        with contextlib.suppress(AlreadyApprovedError):
            approve(self.world, *self.chance.sample(list(self.members.values()), 2))
        result = self.world.deploy()
        assert result.held is None, result.held
        assert {node: each.stale for node, each in self.world.round().items()} == dict.fromkeys(NODES, "")
        while self.taken:
            self.counts_for_nothing(self.taken.pop())
        self.opens_nothing()

    def opens_nothing(self) -> None:
        """Assert that old keys decrypt nothing. Logins need a server, so `year.py` tests them."""
        world = self.world
        assert Store(world.store(), self.recovery[-1], ()).read("athens")
        for old, node in product(self.recovery[:-1], ("athens", "sparta")):
            with pytest.raises(SopsReadError):
                Store(world.store(), old, ()).read(node)
        assert not [each for key in self.seals for each in self.opened_by(key)]
        assert self.opened_by(world.installed("athens").seal())

    def opened_by(self, key: SealingKey) -> set[str]:
        """Return the secrets in the mailbox that `key` decrypts."""
        found = set()
        for files in sealed_files(self.world).values():
            for path in files.keys() - {"index.json"}:
                payload = read_unverified(files[path], DocumentKind.SEALED).payload
                with contextlib.suppress(InvalidKeyError):
                    key.open(from_base64(payload["ct"]))
                    found.add(payload["secret"])
        return found

    def counts_for_nothing(self, key: SshSigner | SigningKey) -> None:
        """Assert that the key cannot approve or deploy, and is absent from the deployed root."""
        with pytest.raises((UnsignableError, RepoError), match="does not list"):
            if isinstance(key, SshSigner):
                approve(self.world, key, renew=True)
            else:
                replace(self.world.controller(), key=key).deploy()
        roles = newest_root(self.world.deployed()).root.roles
        assert key.public_text not in (*roles.root.keys, *roles.approver.keys, *roles.deployer.keys)

    # --- Events ---

    def renew(self) -> None:
        """Renew the root."""
        self.run("trust", "renew")
        self.sign(*self.members)

    def renew_approval(self) -> None:
        """Renew the approval, unless a signer's key was added after it."""
        try:
            approve(self.world, *self.chance.sample(list(self.members.values()), 2), renew=True)
        except UnsignableError as refused:
            assert "before your key became an approver" in str(refused)

    def leave(self) -> None:
        """Replace an operator with a new one."""
        gone = self.chance.choice(list(self.members))
        self.run("trust", "leave", gone)
        self.taken.append(self.members.pop(gone))
        staying, name = list(self.members), f"person{self.made}"
        self.run("trust", "join", name, self.key_of(name))
        self.sign(*staying)

    def lose_a_laptop(self) -> None:
        """Replace an operator's key, signed by the other two."""
        whose = self.chance.choice(list(self.members))
        self.taken.append(self.members[whose])
        self.run("trust", "join", whose, self.key_of(whose))
        self.sign(*self.members.keys() - {whose})

    def lose_the_controllers_key(self) -> None:
        """Generate and trust a new controller key."""
        key = self.world.root("delphi") / CONTROLLER_KEY
        self.taken.append(read_key(key, SigningKey))
        key.unlink()
        assert gitmesh("trust", "key", key).exit_code == 0
        self.run("trust", "deployer", "--set", read_key(key, SigningKey).public_text)
        self.sign(*self.members)

    def lose_a_recovery_key(self) -> None:
        """Replace the recovery key."""
        self.add_recovery_key()
        self.run("trust", "leave", self.recovery[-2].name)
        self.sign(*self.members)

    def lose_a_machine(self) -> None:
        """Revoke a stolen node, then replace it and restore its data."""
        node, token = self.chance.choice(("athens", "sparta")), self.world.folder / "token"
        root, old = self.world.root(node), self.world.folder / f"stolen-{self.made}-{self.world.now}"
        self.seals.append(self.world.installed(node).seal())
        self.run("node", "revoke", node)
        self.world.commit_push(f"{node} was stolen")
        if self.chance.random() < 0.5:
            self.world.deploy(self.world.pass_time(DAY))
        token.unlink(missing_ok=True)
        given = self.run("node", "replace", node, "--token-file", token)
        self.world.commit_push(f"{node} is another machine")
        root.rename(old)
        if (old / "var/lib/mesh").exists():
            shutil.copytree(old / "var/lib/mesh", root / "var/lib/mesh", symlinks=True)
        (line,) = re.findall(r"gitmesh (enrol .*) --token -$", given, re.MULTILINE)
        result = gitmesh(*line.split(), "--token-file", token, "--no-pull", "--root", root)
        assert result.exit_code == 0, result.output
        (fingerprint,) = re.findall(r"^\s+([a-z]{5}(?:-[a-z]{5}){4})$", result.output, re.MULTILINE)
        self.run("node", "accept", node, "--fingerprint", fingerprint)
        self.world.commit_push(f"{node} is back")


@pytest.mark.rule("S14", "S15", "G14")
@pytest.mark.parametrize("seed", range(max(1, YEARS)))
def test_team_recovers_from_a_decade_of_key_incidents(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    decade = Decade(World.begin(tmp_path), Random(seed))
    world, rng = decade.world, decade.chance
    monkeypatch.setattr("time.time", lambda: float(world.now))
    decade.begin()
    until = world.now + 3650 * DAY
    acts = [
        decade.renew, decade.renew_approval, decade.leave, decade.lose_a_laptop,
        decade.lose_the_controllers_key, decade.lose_a_machine, decade.lose_a_recovery_key,
    ]  # fmt: skip
    # Days without maintenance. One gap exceeds the lifetime of a root.
    away = [85, 200, 400, 800, LIFETIME // DAY + 30]
    rng.shuffle(away)
    rng.shuffle(acts)
    untried = set(acts)
    while world.now < until or untried:
        world.pass_time(away[0] * DAY)
        world.deploy()
        for act in acts[:2]:
            act()
            untried.discard(act)
            if rng.random() < 0.5:
                world.deploy()
        decade.well()
        away, acts = [*away[1:], away[0]], [*acts[2:], *acts[:2]]
