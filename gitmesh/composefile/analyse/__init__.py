"""Stage 3: decide which services become requirements, get routes or run as jobs."""
