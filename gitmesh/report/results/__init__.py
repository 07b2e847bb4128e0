"""Renders the results of commands that edit a mesh."""
