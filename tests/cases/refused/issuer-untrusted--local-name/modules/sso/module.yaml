module: sso
containers:
  sso:
    image: docker.io/example/sso:1.0.0@sha256:0000000000000000000000000000000000000000000000000000000000000001
    http: 3000
provides:
  oidc:
    serves: {issuer: '${web:url}'}
