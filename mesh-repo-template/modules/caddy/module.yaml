module: caddy
about: A reverse proxy for public traffic, with automatic TLS certificates.
seats: [mesh-edge]
requires:
  data:    {host: directory, owner: '0:0', mode: '0700'}
  config:  {host: directory, owner: '0:0', mode: '0700'}
  http:    {host: port, number: 80, listens: 80, reach: public}
  https:   {host: port, number: 443, listens: 443, protocol: tcp+udp, reach: public}
  metrics: {host: port, listens: 2020}
  machine: {host: machine}
  # The email address for certificate authority accounts. Without one, Caddy uses only Let's Encrypt.
  acme:    {operator: {type: string, format: email}}
  scraped: {module: scrape, optional: true, address: '${metrics:address}'}
containers:
  caddy:
    image: docker.io/library/caddy:2.11.9@sha256:4851e54a46b206517c574821bb5cc67f170d2156041e9fbc4c9193b45e84a75b
    versions: {from: '2.11', to: '2'}
    # Start with the routes that Caddy saved in /config. A full disk or a power cut can truncate that file or a certificate,
    # which prevents all sites from starting. The saved configuration is therefore tried only once. If it fails,
    # Caddy starts from the Caddyfile, and the next pull restores every working route.
    command:
      - sh
      - -c
      - |
        saved=/config/caddy/autosave.json
        test -s $saved && caddy validate --config $saved && mv $saved /config/tried.json &&
          exec caddy run --config /config/tried.json
        exec caddy run --config /etc/caddy/Caddyfile
    # The admin API has no password, so it listens on a socket. A port would be open to the node's other containers.
    files:
      /etc/caddy/Caddyfile: |
        {
          email ${acme:value}
          admin unix//config/admin.sock
          metrics
        }
        :2020 {
          metrics /metrics
        }
    mounts:
      /data: data
      /config: config
    publish: [http, https, metrics]
    health: {http: {port: metrics, path: /metrics}, within: 30s}
jobs:
  # The saved configuration derives from the Caddyfile, so discard it when the Caddyfile changes.
  begin:
    at: init
    like: caddy
    command:
      - sh
      - -c
      - |
        set -e
        cmp -s /etc/caddy/Caddyfile /config/Caddyfile && exit
        rm -f /config/caddy/autosave.json
        cp /etc/caddy/Caddyfile /config/Caddyfile
provides:
  route:
    serves: {proxy: '${machine:address}'}
    provisioner: {adapter: edge, at: config}
