images: [ghcr.io/zammad/zammad]
source: 'zammad/zammad-docker-compose: docker-compose.yml'
port: 8080
wants:
  postgres-database: {POSTGRESQL_PORT: '{port}'}
