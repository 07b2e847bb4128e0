"""Set up, reach and inspect nodes: through their reports, over SSH, or on the machine itself."""
