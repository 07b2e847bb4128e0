"""Every command that changes the mesh. `test_shared_options.py` checks that none is missing."""

from gitmesh.trust.keys import AgeKey, SigningKey

KEY, RECIPIENT = SigningKey.generate().public_text, AgeKey.generate().public_text
PLANNED = {
    "add": "wiki@athens",
    "assign": "wiki athens",
    "backup enable": "rest:http://127.0.0.9:1 --storage-key {folder}/login",
    "hand": "later --new --file {folder}/login",
    "image pin": "shop",
    "image set": "shop 2",
    "image update": "shop",
    "move": "shop sparta",
    "node add": "thebes --address 10.7.0.99 --token-file {folder}/token",
    "node pause": "sparta --reason repair --until 2099-01-01",
    "node rename": "sparta corinth",
    "node replace": "sparta --on 127.0.0.1",
    "node resume": "sparta",
    "node revoke": "athens",
    "place": "notes data /srv/notes",
    "preview": "--prune",
    "release": "shop {folder}/source --arch=amd64",
    "remove": "notes",
    "restore": "notes --at=latest --keep-images",
    "resume": "athens",
    "set": "notes env.A=b",
    "stop": "notes",
    "sync": "--commit",
    "trust client": "0.4.0 --key {key}",
    "trust deployer": f"--set {KEY} --key {{key}}",
    "trust join": f"carol {RECIPIENT} --key {{key}}",
    "trust recovery": f"--add {RECIPIENT} --key {{key}}",
    "trust renew": "--key {key}",
    "trust roots": "--add {folder}/new.pub --key {key}",
    "trust approvers": "--add {folder}/new.pub --key {key}",
}
"""The arguments with which each command has something to plan in the mesh of `commands.py`."""
PLANNED_WITH_A_PAST = {
    "catalogue remove": "extra",
    "catalogue update": "extra",
    "catalogue vendor": "more {folder}/extra",
    "choose": "postgres-database postgres@sparta",
    "forge token": "",
    "node accept": "sparta --fingerprint same",
    "node adopt": "sparta --from {folder}/running.json --match old=legacy",
    "pin": "app db postgres@sparta",
    "purge": "o1",
    "reveal": f"app.key --to {RECIPIENT}",
    "rollback": "notes --to HEAD~2",
    "rotate": "app.key",
    "trust leave": "carol --key {key}",
    "trust sign": "--key {key}",
    "trust vault": "--node delphi --public {folder}/vault.json --key {key}",
}
"""The same for the commands that need the mesh of `add_a_past`."""
OWN_DRY_RUN = {"forge setup", "import compose", "node remove", "upgrade", "recover"}
