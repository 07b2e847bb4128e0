module: mediawiki
about: The wiki that runs Wikipedia.
requires:
  database: {module: mariadb-database}
  web:      {module: route, upstream: '${http:address}'}
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  key:      {module: secret, form: hex, length: 64}
  # The initial password of the user `admin`, who creates other accounts at Special:CreateAccount.
  admin:    {module: secret, takes: first-start}
  title:    {operator: {type: string}, default: Wiki}
  # Who can read pages. Only users can edit them.
  readers:  {operator: {enum: [users, everyone]}, default: users}
  uploads:  {host: directory, owner: '33:33', mode: '0750', backup-live: true}
  http:     {host: port, listens: 80}
containers:
  mediawiki:
    # 1.43 has long-term support. Single sign-on and object storage need extensions that the image does not include.
    image: docker.io/library/mediawiki:1.43.15
    versions: {from: '1.43.14', to: '1.43'}
    maintained: {'1.43': '2027-12-31'}
    upgrade: {minor: confirmed}
    user: '33:33'
    keep-capabilities: []
    env:
      MW_CONFIG_FILE: /opt/mesh/LocalSettings.php
      SITE_URL: '${web:url}'
      SITE_TITLE: '${title:value}'
      SITE_READERS: '${readers:value}'
      PROXY_ADDRESS: '${web:proxies}'
      SECRET_KEY_FILE: {file: '${key:value}'}
      DB_SERVER: '${database:host}:${database:port}'
      DB_NAME: '${database:database}'
      DB_USER: '${database:user}'
      DB_PASSWORD_FILE: {file: '${database:password}'}
    files:
      /opt/mesh/LocalSettings.php: {from: LocalSettings.php}
      /etc/apache2/conf-enabled/mesh.conf: |
        php_value upload_max_filesize 64M
        php_value post_max_size 64M
        # The image has no php.ini, so PHP would show its errors to visitors instead of logging them.
        php_flag display_errors off
        php_flag log_errors on
        <Location /mw-config>
          Require all denied
        </Location>
    mounts:
      /var/www/uploads: uploads
    publish: [http]
    health: {http: {port: http, path: /load.php}, within: 60s}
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
    like: mediawiki
    command: [sh, /opt/mesh/install.sh]
    files:
      /opt/mesh/install.sh: {from: install.sh}
      /run/secrets/admin: '${admin:value}'
