contract: scrape-password
about: Like `scrape`, with HTTP basic authentication that the consumer verifies.
automatic: true
asks:
  address: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}
  path:    {type: string, default: /metrics}
  # Sent in front of the password, for software whose keys start with an ID.
  prefix:  {type: string, pattern: '[A-Za-z0-9_]*', default: ''}
fields:
  user:     {type: string, minLength: 1}
  password: {type: string, secret: true, minLength: 32, pattern: '[A-Za-z0-9]+'}
credential: {secret: password, by: vault, rotation: in-place, check: none}
