module: zammad
about: A help desk.
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  storage:  {host: directory, owner: '1000:1000', mode: '0750'}
  http:     {host: port, listens: 8080}
containers:
  # The pages and the interface; the others run the same image with another word.
  railsserver:
    image: ghcr.io/zammad/zammad:6.5.0@sha256:0000000000000000000000000000000000000000000000000000000000000000
    user: '1000:1000'
    command: [zammad-railsserver]
    env:
      POSTGRESQL_HOST: '${database:host}'
      POSTGRESQL_PORT: '${database:port}'
      POSTGRESQL_DB: '${database:database}'
      POSTGRESQL_USER: '${database:user}'
      POSTGRESQL_OPTIONS: '?sslmode=${database:tls}'
      POSTGRESQL_DB_CREATE: 'false'
      MEMCACHE_SERVERS: 'memcached:11211'
      REDIS_URL: redis://redis:6379
      ELASTICSEARCH_ENABLED: 'false'
      ZAMMAD_FQDN: '${web:name}'
      ZAMMAD_HTTP_TYPE: https
    env-file:
      reason: Zammad reads the password from the environment only.
      env:
        POSTGRESQL_PASS: '${database:password}'
    mounts: {/opt/zammad/storage: storage}
    after:  [memcached, redis]
  scheduler:
    like: railsserver
    command: [zammad-scheduler]
  websocket:
    like: railsserver
    command: [zammad-websocket]
  nginx:
    like: railsserver
    command: [zammad-nginx]
    env:
      ZAMMAD_RAILSSERVER_HOST: railsserver
      ZAMMAD_WEBSOCKET_HOST: websocket
    after:   [railsserver, websocket]
    publish: [http]
    health:  {http: {port: http, path: /}, within: 300s}
  memcached:
    image: docker.io/library/memcached:1.6.39-alpine@sha256:0000000000000000000000000000000000000000000000000000000000000000
    command: [memcached, -m, '256']
  # Zammad puts no prefix before its keys, so that it can't share the mesh's.
  redis:
    image: docker.io/library/redis:8.2.3@sha256:0000000000000000000000000000000000000000000000000000000000000000
jobs:
  # Makes and migrates the tables; it does nothing where that is done.
  tables: {at: init, like: railsserver, command: [zammad-init]}
