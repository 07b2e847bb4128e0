module: overview
about: The mesh's read-only status website, behind sign-in.
requires:
  # The pages show addresses, versions and log lines. To admit only some users, set `web.groups`.
  web:  {module: route, upstream: '${http:address}', sign-in: true}
  http: {host: port, listens: 8080}
  site: {host: directory, owner: '0:0', mode: '0700'}
containers:
  web:
    image: docker.io/library/caddy:2.11.9@sha256:4851e54a46b206517c574821bb5cc67f170d2156041e9fbc4c9193b45e84a75b
    versions: {from: '2.11', to: '2'}
    command: [caddy, run, --config, /etc/caddy/Caddyfile]
    files:
      /etc/caddy/Caddyfile: |
        {
          admin off
        }
        :8080 {
          root * /srv/pages
          header Cache-Control "private, no-cache"
          header Content-Security-Policy "frame-ancestors 'none'"
          header X-Content-Type-Options nosniff
          @unbuilt not file /index.html
          header @unbuilt Refresh 10
          respond @unbuilt "The overview appears within a minute. If it does not, run: gitmesh logs overview" 503
          file_server
        }
    mounts:
      /srv: {from: site, read-only: true}
    publish: [http]
    health: {tcp: http, within: 30s}
jobs:
  # This runs on the host, so that the node's git key stays out of the web server's container.
  build:
    # Every minute. With `every 1m`, each reload of systemd would postpone the first build.
    at: '*-*-* *:*:00'
    host: [gitmesh, overview, --as-node, '${site:location}/pages']
