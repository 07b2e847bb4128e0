contract: route
about: A public host name with TLS that routes to a port of its consumer.
# Two consumers cannot share a name. The comparison ignores case, a trailing dot and the default port.
unique: [name]
asks:
  upstream: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}
  scheme:   {enum: [http, https, h2c], default: http}
  # Set the name in the assignment: `values: {web.name: git.example.org}`.
  name:     {type: string, format: hostname, from: operator}
fields:
  url:   {type: string, format: uri, derived: 'https://{name}'}
  proxy: {type: string}
