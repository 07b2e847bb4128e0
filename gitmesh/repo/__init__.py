"""The mesh repository: git access, YAML with source locations, and loading files into the model."""
