"""Approve commits, publish them as signed documents in git, and read published deploys."""
