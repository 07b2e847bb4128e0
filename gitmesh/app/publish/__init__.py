"""Commit a command's changes, and push them to main or open a pull request."""
