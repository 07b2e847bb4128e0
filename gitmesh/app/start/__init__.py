"""`gitmesh start`: plan a new mesh and its first node."""
