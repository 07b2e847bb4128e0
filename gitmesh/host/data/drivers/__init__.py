"""One driver per kind of storage. `base` defines what the executor expects of them."""
