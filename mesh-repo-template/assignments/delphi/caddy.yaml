holds:
  # mesh-edge (seat)
  - mesh-edge
values:
  # acme (email)
  acme: ops@example.org
pins:
  # scraped (scrape)
uses:
  # scraped (optional)
place:
  # data (directory)
  # config (directory)
  # http (port)
  # https (port)
  # metrics (port)
# as (identity to keep after a move)
# moved (data that was copied to its new location)
# fresh (data that starts empty)
