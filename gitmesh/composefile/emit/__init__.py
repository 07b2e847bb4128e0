"""Stage 4: build the module from the analysis, and record the outcome of every Compose setting."""
