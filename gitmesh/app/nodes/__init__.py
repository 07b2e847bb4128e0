"""Make a machine a node, and manage the node until it leaves the mesh."""
