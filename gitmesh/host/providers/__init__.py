"""Provision the consumers of this node's providers, and verify the logins of its own consumers."""
