"""Adoption of running containers into assignments."""
