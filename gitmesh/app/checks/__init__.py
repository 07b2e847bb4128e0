"""Validate a mesh, and plan and explain its changes."""
