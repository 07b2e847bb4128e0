"""The steps of a pull, one per module. `host.pull.pipeline` runs them in order."""
