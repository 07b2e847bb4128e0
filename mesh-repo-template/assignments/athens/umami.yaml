values:
  # web.name (hostname)
  web.name: stats.example.org
pins:
  # database (postgres-database)
  # web (route)
place:
  # http (port)
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
