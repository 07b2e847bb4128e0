"""Renders refusals for terminals, pull requests, editors and scripts."""
