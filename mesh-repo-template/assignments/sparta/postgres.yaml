# The seat makes this server the one that `gitmesh assign` offers first, once there is a second.
holds:
  # mesh-store (seat)
  - mesh-store
values:
  # cluster (string)
place:
  # data (directory)
  # sql (port)
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
