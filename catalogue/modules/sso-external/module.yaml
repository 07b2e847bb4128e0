module: sso-external
about: Single sign-on through your existing OpenID Connect provider, for applications and protected routes.
requires:
  # The provider's discovery document lists the other URLs.
  discovery-url:     {operator: {type: string, format: uri, description: The URL of .well-known/openid-configuration.}}
  issuer:            {operator: {type: string, format: uri, description: The value of issuer.}}
  authorization-url: {operator: {type: string, format: uri, description: The value of authorization_endpoint.}}
  token-url:         {operator: {type: string, format: uri, description: The value of token_endpoint.}}
  userinfo-url:      {operator: {type: string, format: uri, description: The value of userinfo_endpoint.}}
  jwks-url:          {operator: {type: string, format: uri, description: The value of jwks_uri.}}
  scopes:            {operator: {type: string}, default: openid profile email}
  # How protected routes read the provider's claims.
  email-claim:       {operator: {type: string}, default: email}
  groups-claim:      {operator: {type: string}, default: groups}
  unverified-email:  {operator: {type: boolean, description: Admit users whose email_verified is false.}, default: false}
  # The client of protected routes, and of each application that sets no `sso.client-id` of its own.
  client-id:         {operator: {type: string}}
  client-secret:     {module: secret, source: operator}
  # Rotate this to end all sessions on protected routes.
  cookie:            {module: secret, length: 32}
  sessions-key:      {module: secret}
  auth:              {host: port, listens: 4180}
containers:
  forward-auth:
    image: quay.io/oauth2-proxy/oauth2-proxy:v7.15.6-alpine
    versions: {from: '7.15', to: '7'}
    user: '65532:65532'
    keep-capabilities: []
    after: [sessions]
    # The job's wget leaves a zombie process after each HTTPS request. A shell reaps them, and oauth2-proxy does not.
    entrypoint: [sh, -c]
    command:
      - |
        trap 'kill $!; wait' TERM
        oauth2-proxy --config=/etc/oauth2-proxy.toml &
        wait $!
    files:
      /etc/oauth2-proxy.toml:
        toml:
          provider: oidc
          oidc_issuer_url: '${issuer:value}'
          # With discovery, the container could not start while the provider is down.
          skip_oidc_discovery: true
          login_url: '${authorization-url:value}'
          redeem_url: '${token-url:value}'
          profile_url: '${userinfo-url:value}'
          oidc_jwks_url: '${jwks-url:value}'
          scope: '${scopes:value}'
          client_id: '${client-id:value}'
          client_secret: '${client-secret:value}'
          approval_prompt: auto
          code_challenge_method: S256
          oidc_email_claim: '${email-claim:value}'
          oidc_groups_claim: '${groups-claim:value}'
          insecure_oidc_allow_unverified_email: '${unverified-email:value}'
          session_store_type: redis
          redis_connection_url: redis://sessions:6379
          redis_password: '${sessions-key:value}'
          email_domains: ['*']
          http_address: 0.0.0.0:4180
          proxy_prefix: /.gitmesh/sign-in
          set_xauthrequest: true
          skip_provider_button: true
          request_logging: false
          cookie_name: __Host-gitmesh
          cookie_secret: '${cookie:value}'
          cookie_samesite: lax
          cookie_refresh: 1m
          # Lets several tabs sign in at once.
          cookie_csrf_per_request: true
          cookie_csrf_per_request_limit: 10
    publish: [auth]
    health: {http: {port: auth, path: /ping}, within: 30s}
  # Many providers accept a refresh token only once. Unlike a cookie, Redis lets parallel requests share one renewal.
  sessions:
    image: docker.io/library/redis:8.12.2
    versions: {from: '8.2.13', to: '8'}
    user: '999:999'
    keep-capabilities: []
    command: [redis-server, /etc/redis.conf]
    files:
      /etc/redis.conf: |
        requirepass ${sessions-key:value}
        save ""
        maxmemory 128mb
        maxmemory-policy allkeys-lru
    health: {tcp: 6379}
jobs:
  # Makes an outage of the provider visible in `gitmesh status`.
  reach-provider:
    at: every 1m
    in: forward-auth
    command: [wget, -q, -T, '20', -O, /dev/null, '${discovery-url:value}']
provides:
  oidc:
    serves:
      issuer: '${issuer:value}'
      discovery-url: '${discovery-url:value}'
      authorization-url: '${authorization-url:value}'
      token-url: '${token-url:value}'
      userinfo-url: '${userinfo-url:value}'
      jwks-url: '${jwks-url:value}'
      scopes: '${scopes:value}'
      client-id: '${client-id:value}'
      client-secret: '${client-secret:value}'
  forward-auth:
    serves: {address: '${auth:address}'}
