"""Build edits to the mesh files, and write them to the clone."""
