"""Turn verified documents into files and containers with their secrets filled in."""
