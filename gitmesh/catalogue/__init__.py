"""Lint and vendor collections of modules and contracts."""
