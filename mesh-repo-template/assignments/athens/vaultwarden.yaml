values:
  # web.name (hostname)
  web.name: vault.example.org
pins:
  # database (postgres-database)
  # web (route)
  # smtp (smtp)
  # sso (oidc)
uses:
  # smtp (optional)
  # sso (optional)
place:
  # data (directory)
  # http (port)
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
