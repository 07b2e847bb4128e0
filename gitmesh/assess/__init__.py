"""Judges services, causes and incidents from the nodes' reports. Everything here is pure."""
