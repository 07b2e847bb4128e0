"""The seven steps of a pull, a module each; `host.pull.pipeline` has their order."""
