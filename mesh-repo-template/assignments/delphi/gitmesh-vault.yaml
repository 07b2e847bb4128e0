holds:
  # mesh-vault (seat)
  - mesh-vault
place:
  # store (directory)
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
