"""The location of the vault's keys, which an idle pull reads without importing the rest of the vault."""

KEYS = "etc/gitmesh/vault"
