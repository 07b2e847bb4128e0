"""Read, check and edit an operator's clone of the mesh repository."""
