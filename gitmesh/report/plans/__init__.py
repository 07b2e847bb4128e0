"""Renders plans for terminals, pull requests and scripts."""
