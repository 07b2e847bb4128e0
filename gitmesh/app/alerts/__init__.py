"""The alerts job, which `gitmesh status --as-node` runs on a node every minute."""
