"""The backup tasks that a pull starts, and the worker that runs them."""
