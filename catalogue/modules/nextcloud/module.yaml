# Sources: https://github.com/nextcloud/docker/tree/4de1eed6/34/apache (Dockerfile, entrypoint.sh, config/),
# https://github.com/nextcloud/user_oidc (lib/Command/UpsertProvider.php) and, not at this tag,
# https://github.com/nextcloud/server (lib/private/Config.php, core/Command/Maintenance/Install.php).
module: nextcloud
about: File sync and sharing, calendars and contacts.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  # Installs `user_oidc` from Nextcloud's app store. Unless DNS has a reachable public address for the provider, set
  # `env.NC_allow_local_remote_servers` to 1, which also lets users make Nextcloud contact other private addresses.
  sso:
    module: oidc
    optional: true
    redirects: ['${web:url}/apps/user_oidc/code', '${web:url}/index.php/apps/user_oidc/code']
  smtp:     {module: smtp, optional: true, trusts-certificate: true}
  # Decide before the first start: Nextcloud cannot move existing files into or out of a bucket.
  objects:  {module: bucket, optional: true, backup-live: true}
  scraped:  {module: scrape, optional: true, address: '${http:address}', path: /index.php/metrics}
  # The initial password of the user `admin`.
  admin:    {module: secret, takes: first-start}
  data:     {host: directory, owner: '33:33', mode: '0750', backup-live: [data]}
  http:     {host: port, listens: 80}
containers:
  nextcloud:
    # Upgrade one major version at a time. The image refuses every downgrade.
    image: docker.io/library/nextcloud:34.0.7-apache
    versions: {from: '34', to: '34'}
    maintained: {'34': '2027-06-30'}
    upgrade: {patch: automatic}
    user: '33:33'
    keep-capabilities: []
    env:
      # The image reads POSTGRES_* only at installation. NC_* overrides config.php, so rotated logins take effect.
      NC_dbhost: '${database:host}:${database:port}'
      NC_dbname: '${database:database}'
      NC_dbuser: '${database:user}'
      PGSSLMODE: '${database:tls}'
      OVERWRITEHOST: '${web:name}'
      OVERWRITEPROTOCOL: https
      OVERWRITECLIURL: '${web:url}'
      # A proxy on the same node connects from a container network.
      TRUSTED_PROXIES: '${web:proxy} 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16'
    env-file:
      reason: Nextcloud cannot read an NC_ variable from a file.
      env:
        NC_dbpassword: '${database:password}'
    files:
      /docker-entrypoint-hooks.d/before-starting/mesh.sh: {from: before-start.sh, mode: '0555'}
      /opt/mesh/install.php: {from: install.php}
      /opt/mesh/mesh.config.php: {from: mesh.config.php}
      /run/secrets/admin: '${admin:value}'
      # Installations and upgrades delete all other files. This is the image's list, plus gitmesh's directory marker.
      /upgrade.exclude: |
        /.gitmesh
        /config/
        /data/
        /custom_apps/
        /themes/
        /version.php
        /nextcloud-init-sync.lock
      /etc/apache2/conf-available/remoteip.conf: |
        # The image's version of this file trusts X-Real-IP, which a visitor could forge.
    mounts:
      /var/www/html: data
    publish: [http]
    stop: {within: 60s}
    # Unlike /status.php, this path fails in maintenance mode and after a failed upgrade, which the image never retries.
    # To finish one, run `php occ upgrade` and `php occ maintenance:mode --off` in the container.
    health: {http: {port: http, path: /index.php/204}, within: 15m}
    when:
      sso:
        env:
          MESH_SSO_CLIENT_ID: '${sso:client-id}'
          MESH_SSO_CLIENT_SECRET_FILE: {file: '${sso:client-secret}'}
          MESH_SSO_DISCOVERY_URL: '${sso:discovery-url}'
          MESH_SSO_SCOPES: '${sso:scopes}'
      smtp:
        # The image's SMTP_* variables would be saved in config.php, and outlive the provider.
        env:
          NC_mail_smtpmode: smtp
          NC_mail_smtphost: '${smtp:host}'
          NC_mail_smtpport: '${smtp:port}'
          NC_mail_smtpsecure: ssl
          NC_mail_smtpauth: '1'
          NC_mail_smtpname: '${smtp:user}'
          NC_mail_from_address: '${smtp:sender}'
          NC_mail_domain: '${smtp:domain}'
        env-file:
          reason: Nextcloud cannot read an NC_ variable from a file.
          env:
            NC_mail_smtppassword: '${smtp:password}'
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
      objects:
        env:
          OBJECTSTORE_S3_HOST: '${objects:host}'
          OBJECTSTORE_S3_PORT: '${objects:port}'
          OBJECTSTORE_S3_REGION: '${objects:region}'
          OBJECTSTORE_S3_BUCKET: '${objects:bucket}'
          OBJECTSTORE_S3_KEY: '${objects:access-key}'
          OBJECTSTORE_S3_SECRET_FILE: {file: '${objects:secret-key}'}
          OBJECTSTORE_S3_SSL: 'false'
          OBJECTSTORE_S3_USEPATH_STYLE: 'true'
          OBJECTSTORE_S3_AUTOCREATE: 'false'
      scraped:
        env:
          MESH_METRICS_HOST: '${http:host}'
jobs:
  cron: {at: every 5m, within: 1h, in: nextcloud, command: [php, -f, /var/www/html/cron.php]}
