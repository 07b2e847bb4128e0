module: sso
about: Single sign-on with users, groups and second factors, for applications and protected routes.
requires:
  web:      {module: route, upstream: '${http:address}', strip-path: true}
  # For password resets. Without mail, only administrators can change a user's address.
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  # The initial password of the user `admin`.
  admin:    {module: secret, takes: first-start}
  # Gitea encrypts second factors with this key, so it cannot be rotated.
  key:      {module: secret, takes: never}
  # Rotate this to end all sessions on protected routes.
  cookie:   {module: secret, length: 32}
  internal: {module: secret}
  jwt:      {module: secret, form: base64url, length: 43}
  data:     {host: directory, owner: '1000:1000', mode: '0700'}
  http:     {host: port, listens: 3000}
  auth:     {host: port, listens: 4180}
containers:
  # Gitea without repositories. Unlike the rootless image, this one includes sqlite3.
  provider:
    image: docker.io/gitea/gitea:29.0.0
    versions: {from: '29', to: '29'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [/opt/mesh/start]
    files:
      /opt/mesh/start: {from: start.sh, mode: '0555'}
      /usr/local/bin/gitea: {from: gitea.sh, mode: '0555'}
      /usr/local/bin/recover-admin: {from: recover-admin.sh, mode: '0555'}
      /opt/mesh/clients.sql: {from: clients.sql}
      /opt/mesh/custom/templates/user/dashboard/dashboard.tmpl: {from: dashboard.tmpl}
      /run/secrets/admin.json:
        json: {source_id: 0, login_name: admin, password: '${admin:value}'}
      /opt/mesh/clients/${consumer:as}.json:
        each: oidc
        json:
          id: '${consumer:client-id}'
          hash: '${consumer:client-secret-hash}'
          redirects: '${consumer:redirects}'
      /opt/mesh/routes/${consumer:as}.json:
        each: forward-auth
        json: {names: '${consumer:names}'}
      /opt/mesh/app.ini:
        ini:
          server: {ROOT_URL: '${web:url}', LANDING_PAGE: login, DISABLE_SSH: 'true'}
          database: {DB_TYPE: sqlite3, SQLITE_TIMEOUT: '10000'}
          # Users stay signed in when the container restarts.
          session: {PROVIDER: db}
          security:
            INSTALL_LOCK: 'true'
            SECRET_KEY: '${key:value}'
            INTERNAL_TOKEN: '${internal:value}'
            DISABLE_QUERY_AUTH_TOKEN: 'true'
            DISABLE_WEBHOOKS: 'true'
          oauth2:
            JWT_SECRET: '${jwt:value}'
            DEFAULT_APPLICATIONS: ''
            # The longest time for which a protected route admits a session that Gitea no longer confirms.
            ACCESS_TOKEN_EXPIRATION_TIME: '120'
          # Applications trust a user's name, address and organisations, so users cannot choose them.
          admin:
            DISABLE_REGULAR_ORG_CREATION: 'true'
            USER_DISABLED_FEATURES: change_username,deletion,manage_ssh_keys,manage_gpg_keys
          service:
            DISABLE_REGISTRATION: 'true'
            DEFAULT_ALLOW_CREATE_ORGANIZATION: 'false'
            REGISTER_EMAIL_CONFIRM: 'true'
            REQUIRE_SIGNIN_VIEW: 'true'
            ENABLE_BASIC_AUTHENTICATION: 'false'
          # Without a mailer, Gitea would accept new addresses unconfirmed.
          mailer: {ENABLED: 'true', PROTOCOL: dummy, FROM: sso@noreply.localhost}
          openid: {ENABLE_OPENID_SIGNIN: 'false', ENABLE_OPENID_SIGNUP: 'false'}
          repository: {MAX_CREATION_LIMIT: '0', DISABLE_HTTP_GIT: 'true', DISABLE_MIGRATIONS: 'true'}
          ui.notification: {MIN_TIMEOUT: -1s}
          indexer: {ISSUE_INDEXER_TYPE: db}
          packages: {ENABLED: 'false'}
          actions: {ENABLED: 'false'}
          cron.update_checker: {ENABLED: 'false'}
    mounts: {/data: data}
    reload: {only: consumers, command: [sh, -c, 'test ! -e /data/sso.db || sqlite3 -bail /data/sso.db < /opt/mesh/clients.sql']}
    health:
      command: [curl, -fsS, --unix-socket, /data/socket/http.sock, 'http://localhost/api/healthz']
      within: 10m
    when:
      smtp:
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
          /opt/mesh/app.ini:
            merge: true
            ini:
              mailer:
                PROTOCOL: smtps
                SMTP_ADDR: '${smtp:host}'
                SMTP_PORT: '${smtp:port}'
                FROM: '${smtp:from}'
                USER: '${smtp:user}'
                PASSWD: '${smtp:password}'
  # Gitea listens only on a socket, so the allow-list also applies on the private port and the container network.
  gateway:
    image: docker.io/library/caddy:2.11.9@sha256:4851e54a46b206517c574821bb5cc67f170d2156041e9fbc4c9193b45e84a75b
    versions: {from: '2.11', to: '2'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: [NET_BIND_SERVICE]  # a file capability of the image's caddy
    after: [provider]
    command: [caddy, run, --config, /etc/caddy/Caddyfile]
    files:
      /etc/caddy/Caddyfile: {from: Caddyfile}
    mounts:
      /run/gitea: {from: data/socket, read-only: true}
    publish: [http]
    health: {http: {port: http, path: /api/healthz}, within: 10m}
  forward-auth:
    image: quay.io/oauth2-proxy/oauth2-proxy:v7.15.6-alpine
    versions: {from: '7.15', to: '7'}
    user: '65532:65532'
    keep-capabilities: []
    command: [--config=/etc/oauth2-proxy.toml]
    files:
      /etc/oauth2-proxy.toml:
        toml:
          provider: oidc
          oidc_issuer_url: '${web:url}'
          # Direct connections work with any certificate, including those of Caddy's own authority.
          skip_oidc_discovery: true
          login_url: '${web:url}/login/oauth/authorize'
          redeem_url: http://gateway:3000/login/oauth/access_token
          oidc_jwks_url: http://gateway:3000/login/oauth/keys
          scope: openid profile email groups read:user
          # A public client, protected by PKCE. Gitea ignores the secret, but oauth2-proxy requires one.
          client_id: gitmesh-routes
          client_secret: unused
          code_challenge_method: S256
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
provides:
  oidc:
    serves:
      issuer: '${web:url}'
      discovery-url: '${web:url}/.well-known/openid-configuration'
      authorization-url: '${web:url}/login/oauth/authorize'
      token-url: '${web:url}/login/oauth/access_token'
      userinfo-url: '${web:url}/login/oauth/userinfo'
      jwks-url: '${web:url}/login/oauth/keys'
      # Gitea gives all rights to a token without an API scope, and its userinfo endpoint requires read:user.
      scopes: openid profile email groups read:user
      client-id: 'gitmesh-app-${consumer:as}'
  forward-auth:
    # Gitea names a team ORGANISATION:TEAM.
    serves: {address: '${auth:address}', group-prefix: 'group:'}
