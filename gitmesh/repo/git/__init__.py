"""Run git, fetch and push refs, and read and write commits as mappings of files."""
