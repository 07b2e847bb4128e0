module: app
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  key:      {module: secret}
  data:     {host: directory, owner: '1000:1000', mode: '0750'}
  http:     {host: port, listens: 3000}
  workers:  {operator: {type: integer, minimum: 1}, default: 2}
containers:
  app:
    image: docker.io/library/app:1.0@sha256:0000000000000000000000000000000000000000000000000000000000000000
    user: '1000:1000'
    env:
      DATABASE_HOST: '${database:host}:${database:port}'
      DATABASE_USER: '${database:user}'
      DATABASE_URL_FILE: {file: '${database:url}'}
      KEY_FILE: {file: '${key:value}'}
      URL: '${web:url}'
      WORKERS: '${workers:value}'
    mounts:  {/data: /srv/app}
    publish: [http]
