"""Read, validate and edit strict YAML."""
