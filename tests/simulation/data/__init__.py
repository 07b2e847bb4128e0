"""Histories of services with data, on real PostgreSQL and restic. See docs/development/simulation.md."""
