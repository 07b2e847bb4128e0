module: postgres
about: A PostgreSQL server that gives each consumer its own database and login.
seats: [mesh-store]
requires:
  # The image reads this password only at first start. With `takes: apply`, the adapter sets rotated passwords.
  superuser: {module: secret, takes: apply}
  data:      {host: directory, owner: '999:999', mode: '0700'}
  sql:       {host: port, listens: 5432}
  # The data directory inside the container. An adopted server may use a different path.
  cluster:   {operator: {type: string}, default: /var/lib/postgresql/data/pgdata}
containers:
  postgres:
    image: docker.io/library/postgres:18.7@sha256:2ea8630df176ad090ec92136dee850397c5af8781e4bcf2e4162593691c61bbc
    versions: {from: '17', to: '18'}
    maintained: {'17': '2029-11-08', '18': '2030-11-14'}
    # PostgreSQL cannot read data from another major version.
    upgrade: {major: manual}
    user: '999:999'
    keep-capabilities: []
    command: [postgres, -c, max_connections=300]
    shm: 128m
    stop: {within: 120s}
    env:
      POSTGRES_USER: postgres
      POSTGRES_PASSWORD_FILE: {file: '${superuser:value}'}
      PGDATA: '${cluster:value}'
    mounts:
      /var/lib/postgresql/data: data
    publish: [sql]
    # Check over TCP: the image's temporary initialisation server also responds on the socket.
    health: {command: [pg_isready, -h, 127.0.0.1, -U, postgres], within: 5m}
provides:
  postgres-database:
    # Extensions included in the image. gitmesh refuses a consumer that requests any other extension.
    accepts:
      extensions:
        items: {enum: [citext, cube, earthdistance, hstore, pg_trgm, unaccent, uuid-ossp]}
    serves:
      host: '${sql:host}'
      port: '${sql:port}'
      tls: disable
      database: '${consumer:as}'
    provisioner: {adapter: postgres, at: sql, login: postgres, admin: superuser}
