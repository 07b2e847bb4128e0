"""Turn a pull's findings into the node's report and metrics, and send the report."""
