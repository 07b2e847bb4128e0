# The bundled module takes ports 80 and 443 and orders public certificates, which a demo must not do.
module: caddy
about: The demo's reverse proxy, with one private port and its own certificate authority.
seats: [mesh-edge]
requires:
  data:    {host: directory, owner: '0:0', mode: '0700'}
  https:   {host: port}
  machine: {host: machine}
containers:
  caddy:
    # A placeholder. The demo pulls no image, and runs this machine's Caddy.
    image: registry.example.org/caddy:2@sha256:0000000000000000000000000000000000000000000000000000000000000000
    command: [caddy, run, --config, /etc/caddy/caddy.json]
    workdir: /data
    env: {XDG_CONFIG_HOME: /data, XDG_DATA_HOME: /data}
    files:
      # The node adds each route through the admin socket.
      /etc/caddy/caddy.json:
        owner: '0:0'
        text: |
          {
            "admin": {"listen": "unix/admin.sock"},
            "apps": {
              "http": {
                "https_port": ${https:port},
                "servers": {
                  "gitmesh": {
                    "listen": ["${machine:address}:${https:port}"],
                    "protocols": ["h1", "h2"],
                    "automatic_https": {"disable_redirects": true}
                  }
                }
              },
              "tls": {"automation": {"policies": [{"issuers": [{"module": "internal"}]}]}},
              "pki": {"certificate_authorities": {"local": {"install_trust": false}}}
            }
          }
    mounts:
      /data: data
    publish: [https]
provides:
  route:
    serves: {proxy: '${machine:address}'}
    provisioner: {adapter: edge, at: data}
