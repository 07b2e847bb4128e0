"""Operate a deployed service: inspect it, run commands in it, stop it, preview it and purge its data."""
