"""Stage 2: find a project's secrets and decide whether the vault can generate each one."""
