"""The node agent, which pulls, verifies and applies a declaration that the controller resolved."""
