"""Plans: the changes that a commit causes on each node, with their reasons."""
