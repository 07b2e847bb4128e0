"""Continuous backups: saving and replaying PostgreSQL's write-ahead log. Start with `upload`."""
