module: miniflux
about: A feed reader.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  sso:      {module: oidc, optional: true, redirects: ['${web:url}/oauth2/oidc/callback']}
  # Read only when the user `admin` is created, so gitmesh refuses to rotate it. Miniflux recreates a missing `admin` at
  # every start. Remove CREATE_ADMIN before you rename or delete that user.
  admin:    {module: secret, takes: first-start}
  scraped:  {module: scrape-password, optional: true, address: '${http:address}'}
  http:     {host: port, listens: 8080}
containers:
  miniflux:
    image: docker.io/miniflux/miniflux:2.3.7@sha256:7dee4a95e5b8a954f95568d5ac9dac4571e7ff41a4432cbe9d59d5f8e4b0a58a
    versions: {from: '2.3', to: '2'}
    upgrade: {minor: automatic}
    user: '65534:65534'
    keep-capabilities: []
    env:
      LISTEN_ADDR: 0.0.0.0:8080
      BASE_URL: '${web:url}'
      # Restricts session cookies to HTTPS. Miniflux does not infer this from BASE_URL.
      HTTPS: '1'
      RUN_MIGRATIONS: '1'
      CREATE_ADMIN: '1'
      ADMIN_USERNAME: admin
      ADMIN_PASSWORD_FILE: {file: '${admin:value}'}
      DATABASE_URL_FILE: {file: '${database:url}'}
    publish: [http]
    health: {http: {port: http, path: /healthcheck}, within: 60s}
    when:
      sso:
        env:
          OAUTH2_PROVIDER: oidc
          # Miniflux appends the path of the discovery document.
          OAUTH2_OIDC_DISCOVERY_ENDPOINT: '${sso:issuer}'
          OAUTH2_CLIENT_ID: '${sso:client-id}'
          OAUTH2_CLIENT_SECRET_FILE: {file: '${sso:client-secret}'}
          OAUTH2_REDIRECT_URL: '${web:url}/oauth2/oidc/callback'
          OAUTH2_USER_CREATION: '1'
      scraped:
        env:
          METRICS_COLLECTOR: '1'
          # Public requests also arrive from a private address, the proxy's, so only the password protects /metrics.
          METRICS_ALLOWED_NETWORKS: 0.0.0.0/0
          METRICS_USERNAME: '${scraped:user}'
          METRICS_PASSWORD_FILE: {file: '${scraped:password}'}
