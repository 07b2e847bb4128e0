holds:
  # mesh-controller (seat)
  - mesh-controller
place:
  # home (directory)
grants:
  # host-job (grant)
  - host-job
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
