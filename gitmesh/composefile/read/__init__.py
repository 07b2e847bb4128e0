"""Stage 1: read Compose files or running containers into a `Project`."""
