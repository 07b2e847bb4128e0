contract: edge-certificate
about: A TLS certificate that its provider renews. The reverse proxy on the same node serves it, without a requirement.
fields:
  # The name of the provider's directory requirement that holds the chain and its key as `current.pem`.
  directory: {type: string}
  # The host names and wildcards that the certificate is issued for, separated by commas.
  names:     {type: string}
