# Sources: https://docs.ntfy.sh/config/ and https://github.com/binwiederhier/ntfy/blob/main/Dockerfile
#
# Every topic needs a login. To add a user and grant a topic:
#   gitmesh exec ntfy -- ntfy user add alice
#   gitmesh exec ntfy -- ntfy access alice alerts read-write
# For instant delivery to iOS, which tells ntfy.sh each message's ID and a hash of its topic:
#   gitmesh set ntfy env.NTFY_UPSTREAM_BASE_URL https://ntfy.sh
# ntfy has no single sign-on, and cannot send mail over the implicit TLS that the `smtp` contract uses.
module: ntfy
about: Push notifications for phones and desktops, sent over HTTP.
admin-user: admin
requires:
  web:     {module: route, upstream: '${http:address}'}
  # Attachments expire after three hours, so adding or removing the bucket needs no migration.
  objects: {module: bucket, optional: true, backup-live: true}
  scraped: {module: scrape, optional: true, address: '${metrics:address}'}
  # The password of the user `admin`. It is applied at every start, so change it with `gitmesh rotate`.
  admin:   {module: secret}
  data:    {host: directory, owner: '1000:1000', mode: '0700'}
  http:    {host: port, listens: 8080}
  metrics: {host: port, listens: 9090}
containers:
  ntfy:
    image: docker.io/binwiederhier/ntfy:v2.41.0
    versions: {from: '2.41', to: '2'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [/opt/mesh/start]
    files:
      /opt/mesh/start: {from: start.sh, mode: '0555'}
      /run/secrets/admin: '${admin:value}'
      /etc/ntfy/server.yml:
        yaml:
          base-url: '${web:url}'
          listen-http: ':8080'
          behind-proxy: true
          cache-file: /var/lib/ntfy/cache.db
          attachment-cache-dir: /var/lib/ntfy/attachments
          auth-file: /var/lib/ntfy/user.db
          auth-default-access: deny-all
          enable-login: true
          require-login: true
    mounts:
      /var/lib/ntfy: data
    publish: [http, metrics]
    health: {http: {port: http, path: /v1/health}, within: 60s}
    when:
      objects:
        files:
          /etc/ntfy/server.yml:
            merge: true
            yaml:
              attachment-cache-dir: 's3://${objects:access-key}:${objects:secret-key}@${objects:bucket}?region=${objects:region}&endpoint=http://${objects:host}:${objects:port}'
      scraped:
        env: {NTFY_METRICS_LISTEN_HTTP: ':9090'}
