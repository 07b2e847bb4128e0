"""Load a commit's files into the mesh model, with one module per kind of file."""
