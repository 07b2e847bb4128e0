holds:
  # mesh-controller (seat)
  - mesh-controller
place:
  # home (directory)
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
