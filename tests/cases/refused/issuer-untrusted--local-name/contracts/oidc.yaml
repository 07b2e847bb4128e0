contract: oidc
about: An OpenID Connect client.
automatic: true
fields:
  issuer: {type: string}
