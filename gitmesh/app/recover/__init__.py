"""Rebuild a lost mesh from its backups."""
