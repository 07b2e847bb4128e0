"""Deploy and connect services on plain Linux machines from a git repository."""

__version__ = "0.8.0"
