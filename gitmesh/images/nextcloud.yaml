images: [docker.io/library/nextcloud]
source: 'nextcloud/docker: docker-entrypoint.sh; nextcloud/server: lib/private/Setup/AbstractDatabase.php'
port: 80
wants:
  route: {NEXTCLOUD_TRUSTED_DOMAINS: '{name}', OVERWRITEPROTOCOL: https}
owner: '33:33'
takes-file:
  [NEXTCLOUD_ADMIN_USER, NEXTCLOUD_ADMIN_PASSWORD, MYSQL_DATABASE, MYSQL_USER, MYSQL_PASSWORD,
   POSTGRES_DB, POSTGRES_USER, POSTGRES_PASSWORD]
content: [/var/www/html]
open-setup: true
setup-variables: [NEXTCLOUD_ADMIN_USER, NEXTCLOUD_ADMIN_PASSWORD]
needs-each-major: true
