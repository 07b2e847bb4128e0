"""Run programs on a node, through the operator's SSH login or on the node itself."""
