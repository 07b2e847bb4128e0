# Sources: Dockerfile, pkg/docker/entrypoint.sh and web/config.py in https://github.com/pgadmin-org/pgadmin4
#
# pgAdmin receives no database logins from the mesh. Each user registers their own servers.
module: pgadmin
about: A web interface for administering PostgreSQL servers.
admin-user: 'admin@${web:name}'
requires:
  web:   {module: route, upstream: '${http:address}'}
  # Every user of the provider gets an ordinary account. To admit fewer, set `web.sign-in` and `web.groups`.
  sso:   {module: oidc, optional: true, redirects: ['${web:url}/oauth2/authorize']}
  smtp:  {module: smtp, optional: true, trusts-certificate: true}
  # The initial password of the user `admin@NAME`, where NAME is the site's host name.
  admin: {module: secret, takes: first-start}
  data:  {host: directory, owner: '5050:0', mode: '0700'}
  http:  {host: port, listens: 8080}
containers:
  pgadmin:
    image: docker.io/dpage/pgadmin4:9.20
    versions: {from: '9.20', to: '9'}
    upgrade: {minor: automatic}
    user: '5050:0'
    keep-capabilities: [NET_BIND_SERVICE]  # a file capability of the image's Python
    env:
      PGADMIN_LISTEN_ADDRESS: 0.0.0.0
      PGADMIN_LISTEN_PORT: '8080'
      PGADMIN_DISABLE_POSTFIX: 'true'
      PGADMIN_DEFAULT_EMAIL: 'admin@${web:name}'
      PGADMIN_DEFAULT_PASSWORD_FILE: {file: '${admin:value}'}
      # Otherwise, pgAdmin rejects the administrator's address in a private domain such as home.arpa.
      PGADMIN_CONFIG_ALLOW_SPECIAL_EMAIL_DOMAINS: '["arpa","local","localhost","test"]'
    files:
      /etc/pgadmin/config_system.py: {from: config_system.py}
      /etc/pgadmin/settings.json:
        json:
          SESSION_COOKIE_SECURE: true
          UPGRADE_CHECK_ENABLED: false
          # Caddy does not set X-Forwarded-Port, so a visitor could forge it.
          PROXY_X_PORT_COUNT: 0
    mounts:
      /var/lib/pgadmin: data
    publish: [http]
    health: {http: {port: http, path: /misc/ping}, within: 5m}
    when:
      sso:
        files:
          /etc/pgadmin/settings.json:
            merge: true
            json:
              AUTHENTICATION_SOURCES: [oauth2, internal]
              OAUTH2_CONFIG:
                - OAUTH2_NAME: sso
                  OAUTH2_DISPLAY_NAME: single sign-on
                  OAUTH2_CLIENT_ID: '${sso:client-id}'
                  OAUTH2_CLIENT_SECRET: '${sso:client-secret}'
                  OAUTH2_SERVER_METADATA_URL: '${sso:discovery-url}'
                  OAUTH2_USERINFO_ENDPOINT: '${sso:userinfo-url}'
                  OAUTH2_SCOPE: '${sso:scopes}'
                  # pgAdmin identifies accounts by this claim, so users must not be able to change it.
                  OAUTH2_USERNAME_CLAIM: sub
      smtp:
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
          /etc/pgadmin/settings.json:
            merge: true
            json:
              MAIL_SERVER: '${smtp:host}'
              MAIL_PORT: '${smtp:port}'
              MAIL_USE_SSL: true
              MAIL_USERNAME: '${smtp:user}'
              MAIL_PASSWORD: '${smtp:password}'
              SECURITY_EMAIL_SENDER: '${smtp:from}'
