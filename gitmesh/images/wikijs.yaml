images: [docker.io/requarks/wiki, ghcr.io/requarks/wiki]
source: 'requarks/wiki: dev/build/config.yml, dev/build/Dockerfile, dev/helm/values.yaml'
port: 3000
health: '/healthz'
wants:
  postgres-database: {DB_PORT: '{port}'}
  mariadb-database: {DB_PORT: '{port}'}
open-setup: true
