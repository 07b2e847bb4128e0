"""A person's clone of the mesh repo, as commands read and edit it."""
