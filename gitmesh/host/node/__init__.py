"""A node's local keys, state, policy and mailbox."""
