# Sources, not at this tag: https://github.com/umami-software/umami/tree/v3.1.0 (Dockerfile, scripts/check-db.js,
# src/app/api).
#
# Single sign-on, mail and metrics are not wired.
module: umami
about: Web analytics without cookies.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  app:      {module: secret}
  # The password of the user `admin`. gitmesh signs in with it, so give that user no second factor.
  admin:    {module: secret, takes: apply}
  http:     {host: port, listens: 3000}
containers:
  umami:
    image: ghcr.io/umami-software/umami:3.6.0@sha256:6c97d5c762d554d881027383a507fe1de3817be51d918b8247beac4ad64c6eb6
    versions: {from: '3.6', to: '3.6'}
    upgrade: {minor: automatic}
    user: '1001:1001'
    keep-capabilities: []
    env:
      # Migrating an empty database creates `admin` with a default password, and init jobs do not run after a crash.
      # Only the first-start job, which replaces that password, may therefore run migrations.
      SKIP_DB_MIGRATION: '1'
    env-file:
      reason: Umami has no option that reads either value from a file.
      env:
        # Without this parameter, Umami's driver reads `sslmode=require` as `verify-full`.
        DATABASE_URL: '${database:url}&uselibpqcompat=true'
        # By default Umami derives this from DATABASE_URL, so rotating the database password would log everyone out.
        APP_SECRET: '${app:value}'
    files:
      /opt/mesh/provision.mjs: {from: provision.mjs}
    publish: [http]
    health: {http: {port: http, path: /api/heartbeat}, within: 120s}
jobs:
  # Umami creates `admin` with a default password. This job replaces it before Umami is reachable.
  # It avoids the image's start command, which differs in the Umami 2 of older restore points and may ignore HOSTNAME.
  first-start:
    at: init
    like: umami
    files:
      /run/mesh/admin/login: admin
      /run/mesh/admin/value: '${admin:value}'
      /run/mesh/admin/previous: umami
    command:
      - sh
      - -c
      - |
        unset SKIP_DB_MIGRATION
        PATH=$PWD/node_modules/.bin:$PATH node scripts/check-db.js || exit
        HOSTNAME=127.0.0.1 node server.js &
        while kill -0 $!; do
          node /opt/mesh/provision.mjs begin /run/mesh
          case $? in 0) exit ;; 75) sleep 1 ;; *) exit 1 ;; esac
        done
        exit 1
provides:
  analytics-site:
    serves: {script: '${web:url}/script.js'}
    answers: [site]
    provisioner:
      adapter: exec
      in: umami
      command: [node, /opt/mesh/provision.mjs]
      login: admin
      admin: admin
      first: umami
