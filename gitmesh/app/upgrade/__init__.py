"""`gitmesh upgrade`: bring the nodes, CI and the mesh's format to this version."""
