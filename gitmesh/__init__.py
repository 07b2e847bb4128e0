"""A module requires, and the mesh resolves."""

__version__ = "0.3.0"
