"""Move, upgrade and restore data outside the pull."""
