"""Contract files, their subset of JSON Schema, and value validation."""
