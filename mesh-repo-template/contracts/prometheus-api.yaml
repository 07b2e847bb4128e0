contract: prometheus-api
about: The read-only query API of a Prometheus server, on the private network.
automatic: true
fields:
  url: {type: string, format: uri}
