# Source, not at this tag: https://github.com/louislam/uptime-kuma/tree/2.5.3 (docker/dockerfile, server/server.js,
# server/auth.js, server/notification-providers/smtp.js).
#
# Uptime Kuma has one user and no single sign-on.
module: uptime-kuma
about: Uptime monitoring with status pages.
requires:
  web:     {module: route, upstream: '${http:address}'}
  # Maintains the notification "Mesh mail". Enter its recipient under Settings > Notifications, and keep its name.
  smtp:    {module: smtp, optional: true, trusts-certificate: true}
  # An API key starts with its ID. Uptime Kuma never assigns 0.
  scraped: {module: scrape-password, optional: true, address: '${http:address}', prefix: uk0_}
  # The initial password of the user `admin`.
  admin:   {module: secret, takes: first-start}
  data:    {host: directory, owner: '1000:1000', mode: '0700'}
  http:    {host: port, listens: 3001}
containers:
  uptime-kuma:
    image: docker.io/louislam/uptime-kuma:2.5.14-rootless
    versions: {from: '2.5.12', to: '2.5'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: [SETGID, SETUID]  # it starts its DNS cache with sudo
    command: [/opt/mesh/start]
    files:
      /opt/mesh/start: {from: start.sh, mode: '0555'}
      /app/mesh-prepare.js: {from: prepare.js}
      /run/secrets/mesh.json:
        json: {url: '${web:url}', password: '${admin:value}'}
    mounts:
      /app/data: data
    publish: [http]
    health: {http: {port: http, path: /api/entry-page}, within: 5m}
    when:
      smtp:
        env:
          NODE_EXTRA_CA_CERTS: /etc/ssl/certs/2162829d.0
        files:
          /etc/ssl/certs/2162829d.0: '${smtp:certificate}'
          /run/secrets/mesh.json:
            merge: true
            json:
              mail:
                smtpHost: '${smtp:host}'
                smtpPort: '${smtp:port}'
                smtpSecure: true
                smtpFrom: '${smtp:from}'
                smtpUsername: '${smtp:user}'
                smtpPassword: '${smtp:password}'
      scraped:
        files:
          /run/secrets/mesh.json:
            merge: true
            json: {metricsKey: '${scraped:password}'}
