"""Give real snapshots a twin with the same short ID.

An ID is the SHA-256 of the encrypted file, so about 80,000 variants of each of two snapshots contain a pair.
"""

import hashlib
import itertools
import json
import os
from base64 import b64decode
from contextlib import contextmanager
from pathlib import Path

from cryptography.hazmat.primitives.poly1305 import Poly1305
from msgspec.structs import replace

from gitmesh.host.backup.restic import Repository, Saved
from tests.host.backup.cheap_keys import _aes_ctr

_TWINS = "twins"


@contextmanager
def colliding(*, model=0, at_once=False, **models):
    """Give each new snapshot of a kind a twin: a copy of an earlier snapshot of the kind in `models`.

    A kind is the name of the first tag, and `model` the position among the earlier snapshots of that kind.
    `reveal_twins` must add the twins, unless `at_once` is given.
    """
    original = Repository._past_stale_locks

    def collide_after_saving(repository, command):
        saved = original(repository, command)
        if not isinstance(saved, Saved):
            return saved
        snapshots = sorted(repository.snapshots(), key=lambda each: each["time"])
        new = snapshots.pop()
        if _kind(new) not in models:
            return saved
        candidates = [each for each in snapshots if _kind(each) == models[_kind(new)]]
        id_ = _collide(repository, new, candidates[model])
        if at_once:
            reveal_twins(repository)
        return replace(saved, id=id_[: len(saved.id)])

    Repository._past_stale_locks = collide_after_saving
    try:
        yield
    finally:
        Repository._past_stale_locks = original


def reveal_twins(repository):
    folder = _folder(repository)
    for each in (folder / _TWINS).iterdir():
        each.rename(folder / "snapshots" / each.name)


def shared_short_ids(repository):
    ids = [each["short_id"] for each in repository.snapshots()]
    return {each for each in ids if ids.count(each) > 1}


def _kind(snapshot):
    return snapshot["tags"][0].partition("=")[0]


def _folder(repository):
    return Path(repository.storage.url) / repository.name


def _collide(repository, snapshot, model):
    """Encrypt `snapshot` again, set its twin aside, and return its new ID."""
    key, folder = json.loads(repository.run("cat", "masterkey", "--no-lock")), _folder(repository)
    own, twin = _variants(key, snapshot), _variants(key, model)
    own_numbers, twin_numbers = {}, {}
    for number in itertools.count():
        own_numbers[first := hashlib.sha256(own(number)).digest()[:4]] = number
        twin_numbers[second := hashlib.sha256(twin(number)).digest()[:4]] = number
        if first in twin_numbers or second in own_numbers:
            break
    prefix = first if first in twin_numbers else second
    (folder / "snapshots" / snapshot["id"]).unlink()
    _write(folder / _TWINS, twin(twin_numbers[prefix]))
    return _write(folder / "snapshots", own(own_numbers[prefix]))


def _variants(key, snapshot):
    """Return a function from a number to a valid snapshot file, in which only an unknown field varies."""
    fields = {name: each for name, each in snapshot.items() if name not in ("id", "short_id")}
    head, nonce = json.dumps(fields).encode()[:-1] + b', "variant": "', os.urandom(16)
    encrypted = _aes_ctr(b64decode(key["encrypt"]), nonce, head + bytes(10))
    head, keystream = encrypted[:-10], int.from_bytes(encrypted[-10:])
    mac_key = b64decode(key["mac"]["r"]) + _aes_ctr(b64decode(key["mac"]["k"]), nonce, bytes(16))

    def variant(number):
        ciphertext = head + (int.from_bytes(b'%08d"}' % number) ^ keystream).to_bytes(10)
        return nonce + ciphertext + Poly1305.generate_tag(mac_key, ciphertext)

    return variant


def _write(folder, content):
    folder.mkdir(exist_ok=True)
    file = folder / hashlib.sha256(content).hexdigest()
    file.write_bytes(content)
    return file.name
