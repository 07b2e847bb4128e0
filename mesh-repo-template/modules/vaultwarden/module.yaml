module: vaultwarden
about: A password manager for a team.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  # Every user of the provider can create a vault, and still needs a master password. A pending invitation goes to the
  # first user who signs in with its address. Source: https://github.com/dani-garcia/vaultwarden/blob/1.37.2/.env.template
  sso:      {module: oidc, optional: true, redirects: ['${web:url}/identity/connect/oidc-signin']}
  # The token for the `/admin` page, where you invite users.
  admin:    {module: secret}
  data:     {host: directory, owner: '1000:1000', mode: '0700'}
  http:     {host: port, listens: 8080}
containers:
  vaultwarden:
    # Keep this current: Bitwarden's clients update themselves, and can show an empty vault with an older server.
    image: docker.io/vaultwarden/server:1.38.0@sha256:56a42f2a8c00a9cdc4ba9e4bcbbe752799d2fa602544b380aa487ca1013ff950
    versions: {from: '1.37', to: '1'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    env:
      ROCKET_PORT: '8080'
      DOMAIN: '${web:url}'
      DATABASE_URL_FILE: {file: '${database:url}'}
      ADMIN_TOKEN_FILE: {file: '${admin:value}'}
      # Otherwise, anyone who finds the site could register.
      SIGNUPS_ALLOWED: 'false'
      # Logins are rate-limited by IP address. Caddy sets this header, but a visitor could forge the default, X-Real-IP.
      IP_HEADER: X-Forwarded-For
    files:
      /etc/vaultwarden.sh: {from: before-start.sh, mode: '0444'}
    mounts:
      /data: data
    publish: [http]
    health: {http: {port: http, path: /alive}, within: 60s}
    when:
      sso:
        env:
          SSO_ENABLED: 'true'
          SSO_AUTHORITY: '${sso:issuer}'
          SSO_CLIENT_ID: '${sso:client-id}'
          SSO_CLIENT_SECRET_FILE: {file: '${sso:client-secret}'}
          # A provider may let users choose their address, so do not link existing vaults by it.
          SSO_SIGNUPS_MATCH_EMAIL: 'false'
          # Not every provider issues the refresh tokens that would keep a session alive.
          SSO_AUTH_ONLY_NOT_SESSION: 'true'
      smtp:
        env:
          SMTP_HOST: '${smtp:host}'
          SMTP_PORT: '${smtp:port}'
          SMTP_SECURITY: force_tls
          SMTP_FROM: '${smtp:from}'
          SMTP_USERNAME: '${smtp:user}'
          SMTP_PASSWORD_FILE: {file: '${smtp:password}'}
        files: {/etc/ssl/certs/2162829d.0: '${smtp:certificate}'}
