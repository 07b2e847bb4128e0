contract: scrape
about: A monitoring server collects metrics from an address of its consumer.
automatic: true
asks:
  address: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}
  path:    {type: string, default: /metrics}
fields: {}
