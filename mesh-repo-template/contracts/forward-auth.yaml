contract: forward-auth
about: A server that signs in the visitors of a route. Every route with `sign-in` requires it implicitly.
asks:
  names: {type: array, items: {type: string}}
fields:
  # The server speaks oauth2-proxy's protocol over plain HTTP, below /.gitmesh/sign-in.
  address: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}
  # If this is set, the server knows each of a route's `groups` as this prefix followed by the name in lower case.
  group-prefix: {type: string, default: ''}
