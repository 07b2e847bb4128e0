module: vaultwarden
about: A password manager for a team.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  # The token for the `/admin` page, where you invite users.
  admin:    {module: secret}
  data:     {host: directory, owner: '1000:1000', mode: '0700'}
  http:     {host: port, listens: 8080}
containers:
  vaultwarden:
    image: docker.io/vaultwarden/server:1.36.0@sha256:d626d04934cd1192ad8ced1adb975099fca78cec33ab467d2d3c923cde7f3b0c
    upgrade: {minor: automatic}
    user: '1000:1000'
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
      smtp:
        env:
          SMTP_HOST: '${smtp:host}'
          SMTP_PORT: '${smtp:port}'
          SMTP_SECURITY: force_tls
          SMTP_FROM: '${smtp:from}'
          SMTP_USERNAME: '${smtp:user}'
          SMTP_PASSWORD_FILE: {file: '${smtp:password}'}
        files: {/etc/ssl/certs/2162829d.0: '${smtp:certificate}'}
