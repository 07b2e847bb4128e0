"""Create test repositories that are quick to open, because their keys have weak scrypt parameters.

restic tunes scrypt for a second in `init`, to take about half a second for every command, and has no option
to change that. Its design document describes the files, under "Repository Format" and "Keys, Encryption and
MAC".
"""

import hashlib
import json
import os
import re
from base64 import b64decode, b64encode

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from gitmesh.host.backup.restic import Repository

_CHEAP_SCRYPT = {"N": 16, "r": 1, "p": 1}
_CHUNKER_POLYNOMIAL = "3da3358b4dc173"


def use_cheap_keys(monkeypatch, folder):
    """Replace `restic init` in this process for the storage `folder`, or the REST server that serves it."""
    run = Repository.run

    def run_or_create(repository, command, *arguments, **options):
        url = repository.storage.url
        if command != "init" or not (url == str(folder) or re.fullmatch(r"rest:http://[^/]+/?", url)):
            return run(repository, command, *arguments, **options)
        _create_repository(folder / repository.name, repository.password.reveal())
        return b""

    monkeypatch.setattr(Repository, "run", run_or_create)


def cheapen_existing_keys(monkeypatch, folder):
    """Replace the key file of each repository in the storage `folder` when this process first opens it."""
    start = Repository._start

    def cheapen_and_start(repository, *arguments, **options):
        for file in list((folder / repository.name).glob("keys/*")):
            if json.loads(key_file := file.read_bytes())["N"] != _CHEAP_SCRYPT["N"]:
                cheap = cheapen_key_file(key_file, repository.password.reveal())
                file.with_name(hashlib.sha256(cheap).hexdigest()).write_bytes(cheap)
                file.unlink()
        return start(repository, *arguments, **options)

    monkeypatch.setattr(Repository, "_start", cheapen_and_start)


def cheapen_key_file(key_file, password):
    """Return a key file with the same master key as one that restic wrote."""
    key = json.loads(key_file)
    cost = {"n": key["N"], "r": key["r"], "p": key["p"], "maxmem": 1 << 30}
    user_key = hashlib.scrypt(password, salt=b64decode(key["salt"]), dklen=64, **cost)
    sealed = b64decode(key["data"])
    master = json.loads(_aes_ctr(user_key[:32], sealed[:16], sealed[16:-16]))
    parts = master["encrypt"], master["mac"]["k"], master["mac"]["r"]
    return _key_file(b"".join(map(b64decode, parts)), password)


def _create_repository(folder, password):
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    master_key = os.urandom(64)
    key_file = _key_file(master_key, password)
    (folder / "keys" / hashlib.sha256(key_file).hexdigest()).write_bytes(key_file)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": _CHUNKER_POLYNOMIAL}
    (folder / "config").write_bytes(_encrypt(master_key, config))


def _key_file(master_key, password):
    salt = os.urandom(64)
    n, r, p = _CHEAP_SCRYPT.values()
    user_key = hashlib.scrypt(password, salt=salt, n=n, r=r, p=p, dklen=64)
    cipher_key, mac_k, mac_r = map(_base64, _split(master_key))
    sealed = _encrypt(user_key, {"encrypt": cipher_key, "mac": {"k": mac_k, "r": mac_r}})
    key = {"kdf": "scrypt", **_CHEAP_SCRYPT, "salt": _base64(salt), "data": _base64(sealed)}
    return json.dumps(key).encode()


def _encrypt(key, document):
    cipher_key, mac_k, mac_r = _split(key)
    nonce = os.urandom(16)
    ciphertext = _aes_ctr(cipher_key, nonce, json.dumps(document).encode())
    encrypted_nonce = _aes_ctr(mac_k, nonce, bytes(16))
    return nonce + ciphertext + Poly1305.generate_tag(mac_r + encrypted_nonce, ciphertext)


def _split(key):
    return key[:32], key[32:48], key[48:]


def _base64(data):
    return b64encode(data).decode()


def _aes_ctr(key, nonce, data):
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(data)
