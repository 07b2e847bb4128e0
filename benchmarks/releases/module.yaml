module: NAME
about: The application of the release benchmark.
requires:
  database: {module: postgres-database}
  http:     {host: port, listens: 8000}
  web:      {module: route, upstream: '${http:address}'}
containers:
  web:
    image: IMAGE
    user: '1000:1000'
    env:
      DATABASE_URL_FILE: {file: '${database:url}'}
    publish: [http]
    health: {http: {port: http, path: /health}, within: 60s}
    update: start-first
jobs:
  migrate: {at: release, like: web, command: [/app.sh, migrate]}
