"""A team that approves for years: others merge all the time, somebody is always away, people join and leave.

No change waits longer than its slowest signer: it runs once as many operators as it takes have looked since
it was merged. Two busy weeks pass in each run; `GITMESH_YEARS=10` lets so many years pass, in each half of
which two such weeks are followed by quiet ones, long enough for an approval to expire.

And whatever goes wrong with keys in ten years, the commands of the guides fix it, and no key that was
taken from somebody counts any more. `GITMESH_YEARS` is how many such decades there are too.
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
from tests.cli.begun import gitmesh
from tests.deploy.operators import appoint, approve, governed, operator, renew_root, standing, yes
from tests.trust import people
from tests.vault.vaulted import sealed
from tests.world import DAY, NODES, World

pytestmark = pytest.mark.system

YEARS = int(os.environ.get("GITMESH_YEARS", "0"))
NEEDED = 2
"""So many operators have to sign."""


def person(number: int) -> SigningKey:
    """The key of somebody who joined as the `number`th."""
    return SigningKey(number.to_bytes(4, "big") * 8)


@dataclass(slots=True)
class Team:
    """Three operators, and by commit who has looked since it was merged."""

    world: World
    chance: Random
    members: list[int] = field(default_factory=lambda: [1, 2, 3])
    away: dict[int, int] = field(default_factory=dict)
    """by member, until when"""
    looked: dict[str, set[int]] = field(default_factory=dict)
    joined: int = 3
    names: int = 0

    def day(self) -> None:
        """A day with two merges, which may change nothing that runs, and a look of whoever is there."""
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
        """Nobody merges. Whoever is there signs what still waits, and the approval is renewed in time."""
        self.world.pass_time(7 * DAY)
        if self.looked:
            for each in self.members:
                self.look(each)
        elif standing(self.world).expires < self.world.now + WARN_BEFORE:
            approve(self.world, *map(person, self.chance.sample(self.members, NEEDED)), renew=True)
        self.world.deploy()
        self.hold()

    def merge(self) -> None:
        """Somebody merges a change, or words."""
        self.names += 1
        if self.chance.random() < 0.3:
            (self.world.mesh / "README.md").write_text(f"{self.names} words\n")
            self.world.commit_push("words")
            return
        name = f"name{self.names}.example.org"
        self.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
        self.looked[self.world.commit_push(name)] = set()

    def look(self, member: int) -> None:
        """An operator looks at what waits, unless they are away, and signs it; some go away then."""
        if member not in self.members or self.away.get(member, 0) > self.world.now:
            return
        with contextlib.suppress(AlreadyApprovedError):
            operator(self.world, person(member)).approve(yes)
        for each in self.looked.values():
            each.add(member)
        if self.chance.random() < 0.1:
            self.away[member] = self.world.now + self.chance.randrange(2, 15) * DAY

    def change_hands(self) -> None:
        """Somebody leaves, or lost their key, and another takes the place; all look anew."""
        self.joined += 1
        self.members[self.chance.randrange(3)] = self.joined
        appoint(self.world, map(person, self.members), NEEDED)
        for each in self.looked.values():
            each.clear()

    def hold(self) -> None:
        """What enough have looked at runs."""
        assert standing(self.world).expires > self.world.now
        runs = standing(self.world).source.commit
        for commit, by in list(self.looked.items()):
            if len(by) >= NEEDED:
                assert is_ancestor(self.world.bare, commit, runs), f"{commit} waits, and {by} have looked"
                del self.looked[commit]


@pytest.mark.rule("F1", "S35")
def test_no_change_waits_longer_than_its_slowest_signer(tmp_path: Path) -> None:
    team = Team(governed(tmp_path), Random(YEARS))
    appoint(team.world, map(person, team.members), NEEDED)
    for _ in range(2 * YEARS or 1):
        if team.world.trusted_root().expires < team.world.now + 365 * DAY:
            renew_root(team.world)
        for _ in range(14):
            team.day()
        for _ in range(24 if YEARS else 1):
            team.quiet_week()
        assert {each.stale for each in team.world.round().values()} == {""}


# --- ten years ---------------------------------------------------------------------------------------------


@dataclass(slots=True)
class Decade:
    """Three operators, by name, of whom two approve and sign roots; `made` counts their keys."""

    world: World
    chance: Random
    members: dict[str, SshSigner] = field(default_factory=dict)
    made: int = 0
    taken: list[SshSigner | SigningKey] = field(default_factory=list)
    """the keys of people and controllers that were taken out since all was well last"""
    recovery: list[Path] = field(default_factory=list)
    """all recovery keys that people had; the last one counts"""
    seals: list[SealingKey] = field(default_factory=list)
    """of stolen machines"""

    def begin(self) -> None:
        """From genesis's keys to two of three."""
        self.world.deploy()
        for name in ("alice", "bob", "carol"):
            self.run("trust", "join", name, self.key_of(name))
        self.add_recovery_key()
        self.run("trust", "approvers", "--threshold", "2", "--key", self.world.root("delphi") / ROOT_KEY)
        self.sign(*self.members)
        self.well()

    def key_of(self, name: str) -> Path:
        """Another key of a person; the public half's file."""
        folder = self.world.folder / "people"
        folder.mkdir(mode=0o700, exist_ok=True)
        self.made += 1
        self.members[name] = people.operator(folder, f"{name}-{self.made}")
        return self.members[name].file.with_suffix(".pub")

    def add_recovery_key(self) -> None:
        """Another one, in the root that waits."""
        key, file = AgeKey.generate(), self.world.folder / f"people/recovery-{len(self.recovery)}"
        write_key(file, key)
        self.recovery.append(file)
        self.run("trust", "join", file.name, key.public_text)

    def run(self, *arguments: str | Path) -> str:
        """A command in the clone, which has to work."""
        done = gitmesh(*arguments, "--repo", self.world.mesh)
        assert done.exit_code == 0, f"{arguments}: {done.output}"
        return done.output

    def sign(self, *among: str) -> None:
        """Two of these people sign the root that waits, and it is merged."""
        waits = self.world.mesh / "trust/next.root.json"
        for name in self.chance.sample(among, 2):
            if waits.exists():
                self.run("trust", "sign", "--key", self.members[name].file)
        assert not waits.exists()
        self.world.commit_push("who is trusted")

    def well(self) -> None:
        """Two approve what main says, and every node takes it."""
        if self.world.trusted_root().expires <= self.world.now:
            self.renew()
        with contextlib.suppress(AlreadyApprovedError):
            approve(self.world, *self.chance.sample(list(self.members.values()), 2))
        done = self.world.deploy()
        assert done.held is None, done.held
        assert {node: each.stale for node, each in self.world.round().items()} == dict.fromkeys(NODES, "")
        while self.taken:
            self.counts_for_nothing(self.taken.pop())
        self.opens_nothing()

    def opens_nothing(self) -> None:
        """No old key reads what the vault keeps or gives out. Logins need a server: `year.py` tries those."""
        world = self.world
        assert Store(world.store(), self.recovery[-1], ()).read("athens")
        for old, node in product(self.recovery[:-1], ("athens", "sparta")):
            with pytest.raises(SopsReadError):
                Store(world.store(), old, ()).read(node)
        assert not [each for key in self.seals for each in self.opened_by(key)]
        assert self.opened_by(world.installed("athens").seal())

    def opened_by(self, key: SealingKey) -> set[str]:
        """The secrets in the mailbox that a key opens."""
        found = set()
        for files in sealed(self.world).values():
            for path in files.keys() - {"index.json"}:
                said = read_unverified(files[path], DocumentKind.SEALED).payload
                with contextlib.suppress(InvalidKeyError):
                    key.open(from_base64(said["ct"]))
                    found.add(said["secret"])
        return found

    def counts_for_nothing(self, key: SshSigner | SigningKey) -> None:
        """Whoever has the key neither approves nor deploys with it, and no root that nodes go by names it."""
        with pytest.raises((UnsignableError, RepoError), match="does not list"):
            if isinstance(key, SshSigner):
                approve(self.world, key, renew=True)
            else:
                replace(self.world.controller(), key=key).deploy()
        roles = newest_root(self.world.deployed()).root.roles
        assert key.public_text not in (*roles.root.keys, *roles.approver.keys, *roles.deployer.keys)

    # --- what happens -------------------------------------------------------------------------------------

    def renew(self) -> None:
        """The root lives on."""
        self.run("trust", "renew")
        self.sign(*self.members)

    def renew_approval(self) -> None:
        """Two let what stands live on, where they may: a key that came since signs main instead."""
        try:
            approve(self.world, *self.chance.sample(list(self.members.values()), 2), renew=True)
        except UnsignableError as refused:
            assert "before your key became an approver" in str(refused)

    def leave(self) -> None:
        """Somebody leaves, and another joins."""
        gone = self.chance.choice(list(self.members))
        self.run("trust", "leave", gone)
        self.taken.append(self.members.pop(gone))
        staying, name = list(self.members), f"person{self.made}"
        self.run("trust", "join", name, self.key_of(name))
        self.sign(*staying)

    def lose_a_laptop(self) -> None:
        """Somebody's key is gone; the others let the new one in."""
        whose = self.chance.choice(list(self.members))
        self.taken.append(self.members[whose])
        self.run("trust", "join", whose, self.key_of(whose))
        self.sign(*self.members.keys() - {whose})

    def lose_the_controllers_key(self) -> None:
        """Another is made where it lay."""
        key = self.world.root("delphi") / CONTROLLER_KEY
        self.taken.append(read_key(key, SigningKey))
        key.unlink()
        assert gitmesh("trust", "key", key).exit_code == 0
        self.run("trust", "deployer", "--set", read_key(key, SigningKey).public_text)
        self.sign(*self.members)

    def lose_a_recovery_key(self) -> None:
        """Its holder leaves with it."""
        self.add_recovery_key()
        self.run("trust", "leave", self.recovery[-2].name)
        self.sign(*self.members)

    def lose_a_machine(self) -> None:
        """It is stolen; later another takes its place, with the data from a backup."""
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
        done = gitmesh(*line.split(), "--token-file", token, "--no-pull", "--root", root)
        assert done.exit_code == 0, done.output
        (fingerprint,) = re.findall(r"^\s+([a-z]{5}(?:-[a-z]{5}){4})$", done.output, re.MULTILINE)
        self.run("node", "accept", node, "--fingerprint", fingerprint)
        self.world.commit_push(f"{node} is back")


@pytest.mark.rule("S14", "S15", "G14")
@pytest.mark.parametrize("seed", range(max(1, YEARS)))
def test_ten_years_of_three_end_nowhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    decade = Decade(World.begin(tmp_path), Random(seed))
    world, chance = decade.world, decade.chance
    monkeypatch.setattr("time.time", lambda: float(world.now))
    decade.begin()
    until = world.now + 3650 * DAY
    acts = [
        decade.renew, decade.renew_approval, decade.leave, decade.lose_a_laptop,
        decade.lose_the_controllers_key, decade.lose_a_machine, decade.lose_a_recovery_key,
    ]  # fmt: skip
    # For a while nobody looks, and once for longer than a root lives.
    away = [85, 200, 400, 800, LIFETIME // DAY + 30]
    chance.shuffle(away)
    chance.shuffle(acts)
    untried = set(acts)
    while world.now < until or untried:
        world.pass_time(away[0] * DAY)
        world.deploy()
        for act in acts[:2]:
            act()
            untried.discard(act)
            if chance.random() < 0.5:
                world.deploy()
        decade.well()
        away, acts = [*away[1:], away[0]], [*acts[2:], *acts[:2]]
