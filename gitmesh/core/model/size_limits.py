"""Size limits of a deploy's documents, in bytes. Readers enforce them, and `deploy` checks them first.

Released versions enforce the same values, so raising one is a format change.
"""

HEAD = 64 << 10
"""An approval, a deploy document or a shard."""
DECLARATION = 4 << 20
"""A node's declaration, without its parts."""
PART = 4 << 20
"""One part of a declaration or slice, or the network."""
FILE = 8 << 20
"""Any file that a node or `status` reads from git. A small pack can hold hundreds of megabytes."""
COMMIT = 512 << 20
"""All files of one commit, which are in memory together."""

# Earlier releases published files above FILE. The controller and the vault must be able to read such a
# deploy, or no smaller one could follow it.
SLICE = 16 << 20
"""A slice that is already published."""
RECORD = 256 << 20
"""The record, or any other file of the deploy branch, that is already published."""
