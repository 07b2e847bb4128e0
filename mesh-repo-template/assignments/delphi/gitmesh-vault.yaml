holds:
  # mesh-vault (seat)
  - mesh-vault
place:
  # store (directory)
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
