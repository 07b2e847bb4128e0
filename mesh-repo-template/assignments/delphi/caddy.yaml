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
# as (its identity, after a move)
# moved (data that has arrived)
# fresh (data that begins anew)
