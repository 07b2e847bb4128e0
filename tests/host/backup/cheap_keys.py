"""Make test repositories quick to open, by encrypting their keys again with weak scrypt parameters.

restic tunes scrypt to take about half a second for every command, and has no option to change that. The
format of a key file is described in restic's design document, under "Keys, Encryption and MAC".
"""

import hashlib
import json
from base64 import b64decode, b64encode

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.poly1305 import Poly1305

from gitmesh.host.backup.restic import Repository

_CHEAP_SCRYPT = {"N": 16, "r": 1, "p": 1}


def use_cheap_keys(monkeypatch, folder):
    """Replace the key of each repository that this process creates in `folder`."""
    run = Repository.run

    def run_and_replace_key(repository, command, *arguments, **options):
        output = run(repository, command, *arguments, **options)
        if command == "init":
            for file in sorted((folder / repository.name).glob("keys/*")):
                _replace_key(file, repository.password.reveal())
        return output

    monkeypatch.setattr(Repository, "run", run_and_replace_key)


def _replace_key(file, password):
    key = json.loads(file.read_bytes())
    sealed = b64decode(key["data"])
    nonce, ciphertext = sealed[:16], sealed[16:-16]
    cipher_key, _, _ = _derive_keys(key, password)
    master_key = _aes_ctr(cipher_key, nonce, ciphertext)

    key |= _CHEAP_SCRYPT
    cipher_key, mac_k, mac_r = _derive_keys(key, password)
    ciphertext = _aes_ctr(cipher_key, nonce, master_key)
    encrypted_nonce = _aes_ctr(mac_k, nonce, bytes(16))
    mac = Poly1305.generate_tag(mac_r + encrypted_nonce, ciphertext)
    key["data"] = b64encode(nonce + ciphertext + mac).decode()

    content = json.dumps(key).encode()
    file.unlink()
    file.with_name(hashlib.sha256(content).hexdigest()).write_bytes(content)


def _derive_keys(key, password):
    derived = Scrypt(b64decode(key["salt"]), 64, key["N"], key["r"], key["p"]).derive(password)
    return derived[:32], derived[32:48], derived[48:]


def _aes_ctr(key, nonce, data):
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(data)
