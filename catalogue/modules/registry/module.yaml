# Sources: docs/content/about/{configuration,garbage-collection}.md in https://github.com/distribution/distribution
#
# Clients need the registry at the root of its name and cannot follow a sign-in page, so leave `web.path` and
# `web.sign-in` unset.
module: registry
about: A private container registry for your own images, which nodes log in to automatically.
admin-user: push
requires:
  web:       {module: route, upstream: '${http:address}'}
  # The password of the user `push`, who can read and add images, but not delete them.
  admin:     {module: secret}
  # The passwords of the read-only users: `read` is for people and workflows, and `node` for the mesh.
  read:      {module: secret}
  node:      {module: secret}
  # Signs the state of uploads, so that they survive a restart.
  uploads:   {module: secret}
  # The days for which an image stays after it was last pushed or deployed.
  keep-days: {operator: {type: integer, minimum: 1, maximum: 36500}, default: 14}
  needed:    {mesh: registry}
  data:      {host: directory, owner: '1000:1000', mode: '0700', backup-live: [docker/registry/v2/blobs]}
  http:      {host: port, listens: 5000}
containers:
  registry:
    image: docker.io/library/registry:3.1.5
    versions: {from: '3.1.5', to: '3.1'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: []
    entrypoint: [sh]
    command: [/opt/mesh/serve]
    env: {OTEL_TRACES_EXPORTER: none}
    files:
      /opt/mesh/serve: {from: serve.sh}
      /opt/mesh/health: {from: health.sh}
      # Neither process has a blob cache, which would still list the layers that the clean-up deletes.
      /etc/distribution/reader.yml:
        yaml:
          version: '0.1'
          log: {level: error, accesslog: {disabled: true}}
          storage:
            filesystem: {rootdirectory: /var/lib/registry}
            maintenance: {readonly: {enabled: true}, uploadpurging: {enabled: false}}
          http: {net: unix, addr: /var/lib/registry/run/reader.sock, draintimeout: 5s}
      /etc/distribution/writer.yml:
        yaml:
          version: '0.1'
          log: {level: error}
          storage:
            filesystem: {rootdirectory: /var/lib/registry}
          http:
            net: unix
            addr: /var/lib/registry/run/writer.sock
            secret: '${uploads:value}'
            relativeurls: true
            draintimeout: 10m
    mounts: {/var/lib/registry: data}
    health: {command: [sh, /opt/mesh/health], within: 60s}
  # The registry listens only on sockets, so the logins also apply on the private port and the container network.
  gateway:
    image: docker.io/library/caddy:2.11.9@sha256:4851e54a46b206517c574821bb5cc67f170d2156041e9fbc4c9193b45e84a75b
    versions: {from: '2.11', to: '2'}
    upgrade: {minor: automatic}
    user: '1000:1000'
    keep-capabilities: [NET_BIND_SERVICE]  # a file capability of the image's caddy
    after: [registry]
    command: [sh, /opt/mesh/gateway]
    files:
      /opt/mesh/gateway: {from: gateway.sh}
      /etc/caddy/Caddyfile: {from: Caddyfile}
      /run/secrets/push: '${admin:value}'
      /run/secrets/read: '${read:value}'
      /run/secrets/node: '${node:value}'
    mounts:
      /run/registry: {from: data/run, read-only: true}
    publish: [http]
    health: {http: {port: http, path: /}, within: 60s}
jobs:
  # Only this job reads the lists of images, so a release restarts no container.
  clean:
    at: '04:30'
    like: registry
    within: 6h
    command: [/opt/mesh/clean, '${keep-days:value}', '${needed:daily}', '${needed:weekly}', '${needed:monthly}']
    files:
      /opt/mesh/clean: {from: clean.sh}
      /opt/mesh/deployed: {yaml: {digests: '${needed:deployed}'}}
      /opt/mesh/backed-up: {yaml: {services: '${needed:backed-up}'}}
