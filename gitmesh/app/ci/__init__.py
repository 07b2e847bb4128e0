"""Report plans and deployment statuses to a forge."""

STATUS_TOKEN_VARIABLE = "GITMESH_FORGE_LOGIN_FILE"  # noqa: S105 - not a secret
"""Set in the controller's job by `gitmesh forge token`. Without it, a deploy loads no forge client."""
