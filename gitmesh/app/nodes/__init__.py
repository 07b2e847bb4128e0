"""Nodes as commands reach them: by their reports, over ssh, or on the machine itself."""
