contract: route
about: A public name that reaches a port of the consumer.
unique: [name]
asks:
  upstream: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}
  name:     {type: string, format: hostname, from: operator}
fields:
  url: {type: string, format: uri, derived: 'http://{name}'}
