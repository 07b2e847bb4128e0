images: [ghcr.io/paperless-ngx/paperless-ngx, docker.io/paperlessngx/paperless-ngx]
source: 'paperless-ngx/paperless-ngx: docs/configuration.md, Dockerfile'
port: 8000
owner: '1000:1000'
takes-file:
  [PAPERLESS_DBPASS, PAPERLESS_SECRET_KEY, PAPERLESS_ADMIN_PASSWORD, PAPERLESS_EMAIL_HOST_PASSWORD,
   PAPERLESS_REDIS]
wants:
  route: {PAPERLESS_URL: '{url}'}
  postgres-database: {PAPERLESS_DBPORT: '{port}', PAPERLESS_DBNAME: '{database}', PAPERLESS_DBUSER: '{user}', PAPERLESS_DBPASS: '{password}'}
  mariadb-database: {PAPERLESS_DBPORT: '{port}', PAPERLESS_DBNAME: '{database}', PAPERLESS_DBUSER: '{user}', PAPERLESS_DBPASS: '{password}'}
content: [/usr/src/paperless/data, /usr/src/paperless/media]
own-redis: Celery subscribes to channels by pattern, which the mesh's Redis does not allow
open-setup: true
setup-variables: [PAPERLESS_ADMIN_USER, PAPERLESS_ADMIN_PASSWORD]
