"""Renders the state of a running mesh: `status`, `list`, `history`, `top` and `what-if`."""
