images: [docker.io/requarks/wiki, ghcr.io/requarks/wiki]
source: 'requarks/wiki: dev/build/config.yml, dev/build/Dockerfile'
port: 3000
wants:
  postgres-database: {DB_PORT: '{port}'}
  mariadb-database: {DB_PORT: '{port}'}
