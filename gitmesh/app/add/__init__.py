"""`gitmesh add`: draft a service, publish it, and wait until it responds."""
