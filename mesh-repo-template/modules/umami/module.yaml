# Self-hosted Umami 2 has no single sign-on, mail, metrics endpoint or file storage to connect.
module: umami
about: Web analytics without cookies.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  app:      {module: secret}
  # The password of the user `admin`.
  admin:    {module: secret, takes: apply}
  http:     {host: port, listens: 3000}
containers:
  umami:
    image: ghcr.io/umami-software/umami:postgresql-v2.20.2@sha256:950133e4158949061b84fa29ce1a87f734655dca5a49a08e727eb23c4e3582cd
    versions: {from: '2.20', to: '2'}
    upgrade: {minor: automatic, version: '2.20'}
    user: '1001:1001'
    keep-capabilities: []
    env:
      # Migrating an empty database creates `admin` with a default password, and init jobs do not run after a crash.
      # Only the first-start job, which replaces that password, may therefore run migrations.
      SKIP_DB_MIGRATION: '1'
    env-file:
      reason: Umami has no option that reads either value from a file.
      env:
        DATABASE_URL: '${database:url}'
        # By default Umami derives this from DATABASE_URL, so rotating the database password would log everyone out.
        APP_SECRET: '${app:value}'
    files:
      /opt/mesh/provision.mjs: {from: provision.mjs}
    publish: [http]
    health: {http: {port: http, path: /api/heartbeat}, within: 120s}
jobs:
  # Umami creates `admin` with a default password. This job replaces it before Umami is reachable.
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
        HOSTNAME=127.0.0.1 pnpm start-docker &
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
