"""The data on a node: its recorded state, storage drivers and transfers."""
