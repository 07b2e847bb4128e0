"""Resolve a commit and its record into bindings or refusals. Start with `resolver`."""
