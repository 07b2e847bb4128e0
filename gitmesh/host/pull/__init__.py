"""The pull pipeline, which applies the declaration of a node."""
