"""Report plans and the results of deployments to a forge."""

COMMENTS_VARIABLE = "GITMESH_FORGE_COMMENTS"
"""Set beside the login since 0.6.0, so that an earlier token with broad access does not start to comment."""
