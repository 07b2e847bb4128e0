module: postgres
about: A PostgreSQL server; gives every consumer a database and a login of its own.
seats: [mesh-store]
requires:
  # The image reads it at its first start only. A later one is set by the adapter, which is what `apply` says.
  superuser: {module: secret, takes: apply}
  data:      {host: directory, owner: '999:999', mode: '0700'}
  sql:       {host: port, listens: 5432}
  # Where the cluster is in the container; a server that was there before gitmesh may have it elsewhere.
  cluster:   {operator: {type: string}, default: /var/lib/postgresql/data/pgdata}
containers:
  postgres:
    image: docker.io/library/postgres:17.6@sha256:00bc86618629af00d2937fdc5a5d63db3ff8450acf52f0636ec813c7f4902929
    # A server reads the data of its own major version alone.
    upgrade: {major: manual}
    user: '999:999'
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
    health: {command: [pg_isready, -h, 127.0.0.1, -U, postgres], within: 60s}
provides:
  postgres-database:
    # What the image brings along. A consumer that asks for another extension is told so.
    accepts:
      extensions:
        items: {enum: [citext, cube, earthdistance, hstore, pg_trgm, unaccent, uuid-ossp]}
    serves:
      host: '${sql:host}'
      port: '${sql:port}'
      tls: disable
      database: '${consumer:as}'
    provisioner: {adapter: postgres, at: sql, login: postgres, admin: superuser}
