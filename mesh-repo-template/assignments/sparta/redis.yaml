place:
  # data (directory)
  # tcp (port)
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
