"""Generate each forge's CI files."""
