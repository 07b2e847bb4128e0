"""Convert Docker Compose projects into modules.

Each subpackage is one stage and imports only earlier ones: `common`, `read`, `secrets`, `analyse`, `emit`,
`reconcile`. `draft.draft_module` runs the stages from `secrets` to `emit`.
"""
