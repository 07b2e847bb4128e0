"""Open an operator's clone of the mesh repository, and reach its origin."""
