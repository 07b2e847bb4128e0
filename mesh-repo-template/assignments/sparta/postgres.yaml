# If there are several PostgreSQL servers, `gitmesh assign` suggests the holder of this seat first.
holds:
  # mesh-store (seat)
  - mesh-store
values:
  # cluster (string)
place:
  # data (directory)
  # sql (port)
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
