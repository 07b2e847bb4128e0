"""`gitmesh demo`: a mesh in one folder, whose containers run as local processes."""
