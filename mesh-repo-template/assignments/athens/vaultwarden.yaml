values:
  # web.name (hostname)
  web.name: vault.example.org
pins:
  # database (postgres-database)
  # web (route)
  # smtp (smtp)
uses:
  # smtp (optional)
place:
  # data (directory)
  # http (port)
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
