module: wordpress
about: A website and blog.
requires:
  database: {module: mariadb-database}
  web:      {module: route, upstream: '${http:address}'}
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  # The initial password of the user `admin`. Sign in at /wp-admin, and replace the placeholder email address
  # under Settings > General and in your profile.
  admin:    {module: secret, takes: first-start}
  data:     {host: directory, owner: '33:33', mode: '0750', backup-live: [wp-content/uploads]}
  http:     {host: port, listens: 80}
containers:
  wordpress:
    # WordPress runs from `data`, where it updates itself. The job `install` also updates it if the image is newer.
    # Single sign-on, object storage and metrics need plugins, which the image does not include.
    image: docker.io/library/wordpress:7.2.0-php8.3-apache
    versions: {from: '7.1', to: '7'}
    upgrade: {minor: automatic}
    user: '33:33'
    keep-capabilities: []
    env:
      WORDPRESS_DB_HOST: '${database:host}:${database:port}'
      WORDPRESS_DB_NAME: '${database:database}'
      WORDPRESS_DB_USER: '${database:user}'
      WORDPRESS_DB_PASSWORD_FILE: {file: '${database:password}'}
      WORDPRESS_CONFIG_EXTRA: require '/opt/mesh/config.php';
      SITE_URL: '${web:url}'
    files:
      /opt/mesh/config.php: {from: config.php}
      /etc/apache2/conf-enabled/mesh.conf: |
        php_value upload_max_filesize 64M
        php_value post_max_size 64M
        # If the database were ever empty, the next visitor could use these pages to become administrator.
        <LocationMatch "/wp-admin/+(install|setup-config)\.php">
          Require all denied
        </LocationMatch>
    mounts:
      /var/www/html: data
    publish: [http]
    # Ordinary pages return 503 while WordPress updates itself.
    health: {http: {port: http, path: /wp-includes/version.php}, within: 60s}
    when:
      smtp:
        env:
          SMTP_HOST: '${smtp:host}'
          SMTP_PORT: '${smtp:port}'
          SMTP_FROM: '${smtp:from}'
          SMTP_USER: '${smtp:user}'
          SMTP_PASSWORD_FILE: {file: '${smtp:password}'}
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
jobs:
  install:
    at: init
    like: wordpress
    command: [docker-ensure-installed.sh, sh, -c, /opt/mesh/update && exec php /opt/mesh/install.php]
    files:
      /opt/mesh/update: {from: update.sh, mode: '0555'}
      /opt/mesh/install.php: {from: install.php}
      /run/secrets/admin: '${admin:value}'
