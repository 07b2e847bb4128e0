module: mariadb
about: A MariaDB server that gives each consumer its own database and login.
requires:
  # The image reads this password only at first start. With `takes: apply`, the adapter sets rotated passwords.
  root: {module: secret, takes: apply}
  data: {host: directory, owner: '999:999', mode: '0750'}
  sql:  {host: port, listens: 3306}
containers:
  mariadb:
    image: docker.io/library/mariadb:11.8.10@sha256:73c35e8483b56390cc98f8d6d9840244bd03c929aea7109490641b9389a18088
    versions: {from: '11.8.10', to: '11.8'}
    maintained: {'11.8': '2028-06-04'}
    # `MARIADB_AUTO_UPGRADE` migrates the system tables before the server listens. Older versions cannot read them afterwards.
    upgrade: {minor: confirmed}
    user: '999:999'
    keep-capabilities: []
    stop: {within: 120s}
    env:
      MARIADB_ROOT_PASSWORD_FILE: {file: '${root:value}'}
      MARIADB_AUTO_UPGRADE: '1'
    files:
      # The image runs this command to upgrade only the system tables. This wrapper also upgrades consumers' tables before any
      # write: since 11.5, an older table WITH SYSTEM VERSIONING appears empty until it is rebuilt. `--force` skips directories
      # that are not databases. If such a table is not rebuilt, startup fails and the next start tries again.
      /usr/local/bin/mariadb-upgrade:
        mode: '0555'
        text: |
          #!/bin/sh
          /usr/bin/mariadb-check --all-databases --check-upgrade --auto-repair --force --silent
          /usr/bin/mariadb -Ne "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'SYSTEM VERSIONED'" |
            while IFS=$(printf '\t') read -r database table; do
              /usr/bin/mariadb-check --check-upgrade --silent -- "$database" "$table" |
                grep -Eiq 'needs upgrade|^error' || continue
              echo "Error: $database.$table was not rebuilt, and would look empty. The cause is above; a rebuild needs room for a copy."
              exit 1
            done || exit 1
          exec /usr/bin/mariadb-upgrade "$@"
    mounts:
      /var/lib/mysql: data
    publish: [sql]
    health: {tcp: sql, within: 5m}
provides:
  mariadb-database:
    serves:
      host: '${sql:host}'
      port: '${sql:port}'
      database: '${consumer:as}'
    provisioner: {adapter: mariadb, at: sql, login: root, admin: root}
