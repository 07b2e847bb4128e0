"""Adopt containers and servers that already run on a node."""
