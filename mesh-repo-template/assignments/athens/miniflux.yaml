values:
  # web.name (hostname)
  web.name: news.example.org
pins:
  # database (postgres-database)
  # web (route)
  # sso (oidc)
  # scraped (scrape-password)
place:
  # http (port)
uses:
  # sso (optional)
  # scraped (optional)
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
