values:
  # web.name (hostname)
  web.name: git.example.org
pins:
  # database (postgres-database)
  # web (route)
  # smtp (smtp)
  # objects (bucket)
  # stats (analytics-site)
  # scraped (scrape-token)
  # sso (oidc)
uses:
  # smtp (optional)
  # objects (optional)
  # stats (optional)
  # scraped (optional)
  # sso (optional)
place:
  # data (directory)
  # config (directory)
  # http (port)
  # ssh (port)
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
