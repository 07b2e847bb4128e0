# Sources: Dockerfile, cmd/syncthing/generate and lib/api in https://github.com/syncthing/syncthing/tree/v2.0.15
#
# Create folders below `~` (/var/syncthing); other paths are not persistent. Local discovery does not leave the
# container's network, so on a LAN give your other devices the address tcp://NODE:22000.
# After a restore, connected devices send their newer changes again, including deletions. Pause them first.
# Syncthing has no OpenID Connect and sends no mail.
module: syncthing
about: Continuous file synchronisation between your devices.
admin-user: admin
requires:
  web:     {module: route, upstream: '${http:address}'}
  # Syncthing has no read-only API key, so this token gives the monitoring server full access.
  # To opt out, add `without: [scraped]` to the assignment.
  scraped: {module: scrape-token, optional: true, address: '${http:address}'}
  # The password of the user `admin`. It is applied at every start, so change it with `gitmesh rotate`.
  admin:   {module: secret}
  data:    {host: directory, owner: '1000:1000', mode: '0700'}
  http:    {host: port, listens: 8384}
  # Syncthing announces the port that it listens on, so the node must use the same number.
  sync:    {host: port, number: 22000, listens: 22000, protocol: tcp+udp, reach: public}
containers:
  syncthing:
    image: docker.io/syncthing/syncthing:2.2.0
    versions: {from: '2', to: '2'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [/opt/mesh/start]
    files:
      /opt/mesh/start: {from: start.sh, mode: '0555'}
      /run/secrets/admin: '${admin:value}'
    mounts:
      /var/syncthing: data
    publish: [http, sync]
    health: {http: {port: http, path: /rest/noauth/health}}
    when:
      scraped:
        files: {/run/secrets/api-key: '${scraped:token}'}
