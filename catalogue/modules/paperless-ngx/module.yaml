# Source, not at this tag: https://github.com/paperless-ngx/paperless-ngx/tree/v3.0.5 (Dockerfile,
# docker/rootfs/etc/s6-overlay, docs/configuration.md, src/paperless/settings).
module: paperless-ngx
about: A searchable archive of scanned documents.
requires:
  database:  {module: postgres-database}
  web:       {module: route, upstream: '${http:address}'}
  # New users have no permissions until `admin` grants some.
  sso:       {module: oidc, optional: true, redirects: ['${web:url}/accounts/oidc/sso/login/callback/']}
  smtp:      {module: smtp, optional: true, trusts-certificate: true}
  # The initial password of the user `admin`.
  admin:     {module: secret, takes: first-start}
  key:       {module: secret}
  queue-key: {module: secret}
  data:      {host: directory, owner: '1000:1000', mode: '0750'}
  # The documents. Paperless-ngx cannot store them in a bucket.
  media:     {host: directory, owner: '1000:1000', mode: '0750', backup-live: true}
  # Files that you put here are imported and then deleted.
  consume:   {host: directory, owner: '1000:1000', mode: '0770'}
  export:    {host: volume}
  queue:     {host: volume}
  http:      {host: port, listens: 8000}
  mesh:      {mesh: facts}
containers:
  paperless:
    # The image starts as root to install PAPERLESS_OCR_LANGUAGES, and runs its services as UID 1000.
    image: ghcr.io/paperless-ngx/paperless-ngx:3.6.3
    versions: {from: '3.6.1', to: '3.6'}
    upgrade: {minor: automatic}
    after: [redis]
    env:
      # Paperless-ngx accepts only this name and localhost. List any others in PAPERLESS_ALLOWED_HOSTS.
      PAPERLESS_URL: '${web:url}'
      PAPERLESS_PROXY_SSL_HEADER: '["HTTP_X_FORWARDED_PROTO", "https"]'
      PAPERLESS_ALLAUTH_TRUSTED_PROXY_COUNT: '1'
      PAPERLESS_DBENGINE: postgresql
      PAPERLESS_DBHOST: '${database:host}'
      PAPERLESS_DBPORT: '${database:port}'
      PAPERLESS_DBNAME: '${database:database}'
      PAPERLESS_DBUSER: '${database:user}'
      PAPERLESS_DBPASS_FILE: {file: '${database:password}'}
      PAPERLESS_DB_OPTIONS: 'sslmode=${database:tls}'
      PAPERLESS_REDIS_FILE: {file: 'redis://:${queue-key:value}@redis:6379'}
      PAPERLESS_SECRET_KEY_FILE: {file: '${key:value}'}
      PAPERLESS_ADMIN_USER: admin
      PAPERLESS_ADMIN_PASSWORD_FILE: {file: '${admin:value}'}
      PAPERLESS_TIME_ZONE: '${mesh:timezone}'
    files:
      # The image's version of this step ignores a failure, after which the first visitor could become administrator.
      /etc/s6-overlay/s6-rc.d/init-superuser/run:
        mode: '0555'
        text: |
          #!/command/with-contenv /usr/bin/bash
          cd "$PAPERLESS_SRC_DIR" && exec s6-setuidgid paperless python3 manage.py manage_superuser
    mounts:
      /usr/src/paperless/data: data
      /usr/src/paperless/media: media
      /usr/src/paperless/consume: consume
      /usr/src/paperless/export: export
    publish: [http]
    health: {http: {port: http, path: /}, within: 10m}
    when:
      sso:
        env:
          PAPERLESS_APPS: allauth.socialaccount.providers.openid_connect
          PAPERLESS_SOCIAL_AUTO_SIGNUP: 'true'
          PAPERLESS_SOCIALACCOUNT_PROVIDERS_FILE: /run/secrets/providers.json
        files:
          /run/secrets/providers.json:
            json:
              openid_connect:
                OAUTH_PKCE_ENABLED: true
                APPS:
                  - provider_id: sso
                    name: Single sign-on
                    client_id: '${sso:client-id}'
                    secret: '${sso:client-secret}'
                    settings: {server_url: '${sso:discovery-url}'}
      smtp:
        env:
          PAPERLESS_EMAIL_HOST: '${smtp:host}'
          PAPERLESS_EMAIL_PORT: '${smtp:port}'
          PAPERLESS_EMAIL_USE_SSL: 'true'
          PAPERLESS_EMAIL_FROM: '${smtp:from}'
          PAPERLESS_EMAIL_HOST_USER: '${smtp:user}'
          PAPERLESS_EMAIL_HOST_PASSWORD_FILE: {file: '${smtp:password}'}
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
  # Celery subscribes to channels by pattern, which the mesh's Redis does not allow.
  redis:
    image: docker.io/library/redis:8.12.2
    versions: {from: '8.2.13', to: '8'}
    user: '999:999'
    keep-capabilities: []
    command: [redis-server, /etc/redis.conf]
    files:
      /etc/redis.conf: |
        requirepass ${queue-key:value}
    mounts:
      /data: queue
    health: {tcp: 6379}
