"""Build each node's declaration from a resolution."""
