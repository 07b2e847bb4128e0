"""The podman runtime, and the code that queries or drives podman and its units. Start with `runtime`."""
