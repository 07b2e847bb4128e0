"""Look up, pin, update and promote the images of a mesh's modules."""
