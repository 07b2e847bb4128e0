"""Renders bindings, the dependency graph and pages of the manual."""
