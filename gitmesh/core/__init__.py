"""The data model, and the steps from a mesh's definitions to each node's declaration. No I/O."""
