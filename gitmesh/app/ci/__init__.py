"""CI files for each forge, plan comments and deployment statuses."""
