"""`gitmesh forge setup`: put a new or running mesh on a forge."""
