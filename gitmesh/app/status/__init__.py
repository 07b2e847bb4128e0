"""Read the mesh's status from git, and send notifications about it."""
