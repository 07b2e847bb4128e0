images: [docker.io/library/wordpress]
source: 'docker-library/wordpress: wp-config-docker.php, Dockerfile.template'
port: 80
owner: '33:33'
takes-file:
  [WORDPRESS_DB_NAME, WORDPRESS_DB_USER, WORDPRESS_DB_PASSWORD, WORDPRESS_DB_HOST, WORDPRESS_CONFIG_EXTRA,
   WORDPRESS_AUTH_KEY, WORDPRESS_SECURE_AUTH_KEY, WORDPRESS_LOGGED_IN_KEY, WORDPRESS_NONCE_KEY,
   WORDPRESS_AUTH_SALT, WORDPRESS_SECURE_AUTH_SALT, WORDPRESS_LOGGED_IN_SALT, WORDPRESS_NONCE_SALT]
wants:
  mariadb-database: {WORDPRESS_DB_HOST: '{host}:{port}', WORDPRESS_DB_NAME: '{database}', WORDPRESS_DB_USER: '{user}', WORDPRESS_DB_PASSWORD: '{password}'}
rereads-login: true
content: [/var/www/html]
open-setup: true
