"""The data model of a mesh repository, its record and its declarations, with their basic rules."""
