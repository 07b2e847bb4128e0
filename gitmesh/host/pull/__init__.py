"""The pull pipeline, and the other operations that change a running node."""
