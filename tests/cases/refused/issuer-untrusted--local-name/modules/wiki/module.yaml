module: wiki
requires:
  sso: {module: oidc, optional: true}
containers:
  wiki:
    image: docker.io/example/wiki:1.0.0@sha256:0000000000000000000000000000000000000000000000000000000000000001
    when:
      sso: {env: {ISSUER: '${sso:issuer}'}}
