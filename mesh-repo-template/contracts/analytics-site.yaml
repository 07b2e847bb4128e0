contract: analytics-site
about: A site registered with an analytics server.
asks:
  domain: {type: string, format: hostname}
fields:
  script: {type: string, format: uri}
  # The running provider generates this ID. The consumer waits until it is available.
  site:   {type: string, pattern: '[0-9a-f-]{36}'}
