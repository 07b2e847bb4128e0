contract: scrape-token
about: Like `scrape`, with a token that the monitoring server sends and the consumer verifies.
automatic: true
asks:
  address: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}
  path:    {type: string, default: /metrics}
fields:
  token: {type: string, secret: true, minLength: 32, pattern: '[A-Za-z0-9]+'}
credential: {secret: token, by: vault, rotation: in-place, check: none}
