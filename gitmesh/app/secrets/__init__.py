"""Operate the vault's secrets: rotate them, read them on its node, and recover its store."""
